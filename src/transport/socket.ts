// The default transport: frames (batches of messages) are sent over a plain socket where both nodes
// and the network between them allow it, and gRPC elsewhere
// (docs/internals/wire-format.md#the-plain-socket).

import { portable } from '../ports/portable.ts';
import { type NetworkTransport, networkTransport } from './network-transport.ts';
import { checkedOptions, type NetworkTransportOptions } from './shared/transport-options.ts';
import { socketOrGrpc } from './socket/socket-or-grpc.ts';
import { takeSocket } from './socket/socket-stream.ts';

export type { NetworkTransport } from './network-transport.ts';
export type { TransportStats } from './shared/network-node.ts';
export type { NetworkTransportOptions } from './shared/transport-options.ts';

/**
 * Makes a transport that sends over plain sockets, and over gRPC to peers that do not take them or
 * are behind an HTTP proxy. It receives over plain sockets, gRPC and REST.
 *
 * @throws INVALID_OPTION an option is unknown or out of range
 */
export function socketTransport(options: NetworkTransportOptions = {}): NetworkTransport {
  const settings = checkedOptions(options);
  const transport = networkTransport(settings, {
    connector: socketOrGrpc,
    takeSocket,
  });
  return portable(transport, {
    module: import.meta.url,
    factory: 'socketTransport',
    options: settings,
  });
}
