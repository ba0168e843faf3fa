// Refuses misleading addresses in the options of `serve`: `https://` although encryption is off, or
// a bare `:PORT` that other hosts would have to connect to.

import { isLoopbackHost, parseEndpoint } from '../../base/endpoint.ts';
import type { Endpoint } from '../../index.ts';
import type { GivenOption, OptionProblem } from './table.ts';

/** The options of `serve` that matter here. */
interface AddressOptions {
  readonly listen: Endpoint;
  readonly security?: string | undefined;
  readonly httpSecurity?: string | undefined;
  readonly tlsCa?: string | undefined;
  readonly tlsPins?: string | undefined;
}

/** The problem with the first misleading address; undefined when there is none. */
export function addressProblem(
  { listen, security, httpSecurity, tlsCa, tlsPins }: AddressOptions,
  given: ReadonlyMap<string, GivenOption>,
): OptionProblem | undefined {
  // Every kind of TLS between nodes needs one of the two files.
  const areNodesEncrypted = security !== undefined && (tlsCa ?? tlsPins) !== undefined;
  const isLocal = isLoopbackHost(parseEndpoint(listen, { option: 'listen' }).host);
  for (const name of ['http', 'listen', 'advertise', 'members', 'join']) {
    const option = given.get(name);
    if (option === undefined) continue;
    const text = JSON.stringify(option.value);
    const isEncrypted = name === 'http' ? httpSecurity !== undefined : areNodesEncrypted;
    if (/https:\/\//i.test(text) && !isEncrypted) {
      const needed = name === 'http' ? '--http-security tls' : '--security mtls';
      const problem = `${option.origin}: https:// does not turn encryption on: give ${needed} and its files, or leave https:// out`;
      return { name, problem };
    }
    const isForPeers = name === 'advertise' || name === 'members';
    if (isForPeers && !isLocal && /["=/ ]:\d/.test(text)) {
      const problem = `${option.origin}: other hosts cannot reach a node at :PORT: write its host before the port`;
      return { name, problem };
    }
  }
  return undefined;
}
