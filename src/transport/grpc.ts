// A transport that keeps to standard gRPC on the wire. The stream of frames uses node:http2
// directly, for speed.

import { portable } from '../ports/portable.ts';
import { connectGrpc } from './grpc/grpc-connection.ts';
import { type NetworkTransport, networkTransport } from './network-transport.ts';
import { checkedOptions, type NetworkTransportOptions } from './shared/transport-options.ts';

export type { NetworkTransport } from './network-transport.ts';
export type { TransportStats } from './shared/network-node.ts';
export type { NetworkTransportOptions } from './shared/transport-options.ts';

/**
 * Makes a transport that sends over gRPC, and receives over gRPC and REST. It takes no plain
 * sockets, so its peers send to it over gRPC too.
 *
 * @throws INVALID_OPTION an option is unknown or out of range
 */
export function grpcTransport(options: NetworkTransportOptions = {}): NetworkTransport {
  const settings = checkedOptions(options);
  const transport = networkTransport(settings, { connector: () => connectGrpc });
  return portable(transport, {
    module: import.meta.url,
    factory: 'grpcTransport',
    options: settings,
  });
}
