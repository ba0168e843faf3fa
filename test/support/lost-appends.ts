// Loses appends on their way. Dropping their frames would also lose whatever happens to share them.

import type { FrameItem, NodeId } from '../../src/ports/transport.ts';
import type { NodeCluster } from './node-cluster.ts';

/**
 * Takes the chosen appends out of all frames that the running nodes send.
 * @returns the function that ends the losses
 */
export function loseAppends(
  cluster: Pick<NodeCluster, 'seats'>,
  isLost: (append: {
    readonly to: NodeId;
    readonly partitionId: number;
    readonly hasEntries: boolean;
  }) => boolean,
): () => void {
  let isOn = true;
  for (const { transport } of cluster.seats.values()) {
    if (transport === undefined) continue;
    const send = transport.send.bind(transport);
    transport.send = (to, lane, frame, onSent) => {
      const passes = (item: FrameItem): boolean =>
        item.kind !== 'raft' ||
        item.message.type !== 'appendEntries' ||
        !isLost({ to, partitionId: item.partitionId, hasEntries: item.message.entries.length > 0 });
      return send(to, lane, isOn ? { ...frame, items: frame.items.filter(passes) } : frame, onSent);
    };
  }
  return () => {
    isOn = false;
  };
}
