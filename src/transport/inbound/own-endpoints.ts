// The further endpoints that lead to a node's host and port. A name often has an IPv4 and an IPv6
// address for each host, and a node that answers at only one of them is still one node.

import { isIP } from 'node:net';
import { networkInterfaces } from 'node:os';
import {
  formatEndpoint,
  isLoopbackHost,
  isWildcardEndpoint,
  parseEndpoint,
} from '../../base/endpoint.ts';
import { errorCodeOf } from '../../base/thrown.ts';
import type { Endpoint } from '../../ports/transport.ts';

/**
 * Leaves out the host's other addresses of the same family, unless the node listens at all of them:
 * other nodes may have them.
 *
 * @param bound the IP address and port at which the node listens
 */
export function aliasesOf(
  bound: Endpoint,
  interfaces: typeof networkInterfaces = networkInterfaces,
): Endpoint[] {
  const { host, port } = parseEndpoint(bound, { option: 'listen' });
  try {
    return Object.values(interfaces())
      .flatMap((addresses) => addresses ?? [])
      .filter(({ internal }) => internal === isLoopbackHost(host))
      .filter(({ address }) => isWildcardEndpoint(bound) || isIP(address) !== isIP(host))
      .map(({ address }) => formatEndpoint({ host: address, port }));
  } catch (error) {
    // Without a free descriptor, or in a sandbox, the system lists none.
    if (errorCodeOf(error) === undefined) throw error;
    return [];
  }
}
