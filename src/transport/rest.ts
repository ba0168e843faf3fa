// A transport for debugging, with messages that people can read: JSON over HTTP/2
// (docs/internals/wire-format.md#rest).

import { portable } from '../ports/portable.ts';
import { type NetworkTransport, networkTransport } from './network-transport.ts';
import { restOrGrpc } from './rest/rest-connection.ts';
import { checkedOptions, type NetworkTransportOptions } from './shared/transport-options.ts';

export type { NetworkTransport } from './network-transport.ts';
export type { TransportStats } from './shared/network-node.ts';
export type { NetworkTransportOptions } from './shared/transport-options.ts';

/**
 * Makes a transport that sends over REST, and receives over REST and gRPC. It takes no plain
 * sockets.
 *
 * @throws INVALID_OPTION an option is unknown or out of range
 */
export function restTransport(options: NetworkTransportOptions = {}): NetworkTransport {
  const settings = checkedOptions(options);
  const transport = networkTransport(settings, { connector: restOrGrpc });
  return portable(transport, {
    module: import.meta.url,
    factory: 'restTransport',
    options: settings,
  });
}
