// Reads what the nodes of a test cluster would answer to gRPC's health service.

import type { NodeCalls } from '../../src/ports/calls.ts';
import type { NodeCluster } from './node-cluster.ts';

/** @returns whether a node that was started after this call is serving */
export function healthProbe(cluster: NodeCluster): (nodeId: string) => boolean {
  const calls = new Map<string, NodeCalls | undefined>();
  const newTransport = cluster.network.transport.bind(cluster.network);
  const capturing = () => {
    const transport = newTransport();
    const open = transport.open.bind(transport);
    transport.open = (context) => {
      calls.set(context.identity.nodeId, context.calls);
      return open(context);
    };
    return transport;
  };
  Object.assign(cluster.network, { transport: capturing });
  return (nodeId) => calls.get(nodeId)?.isReady() === true;
}
