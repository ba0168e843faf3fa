// Decides whether a peer's absence is expected, and so no warning in the log: the peer may still be
// starting, or has announced a graceful stop. A node that closes does not wait for a quorum of
// such peers either. For elections, `explain` and the metrics, a peer that is away is away.

import { extensible, nothing } from '../../base/codec.ts';
import { nextTurn } from '../../base/sleep.ts';
import { thresholds } from '../../base/thresholds.ts';
import { lostAfterTimeouts } from '../../cluster/placement.ts';
import type { NodeId } from '../../ports/transport.ts';
import { notifyPeer, type Topic } from './calls.ts';
import type { Peers } from './context.ts';
import { causeOfFailure } from './refusals.ts';

/** Tells a peer that the caller is shutting down gracefully. */
export const stoppingTopic: Topic<object, void, Peers> = {
  name: 'stopping',
  request: extensible<object>({}, {}),
  response: nothing,
  isReadOnly: true,
  answer({ table }, _request, from) {
    const peer = table.get(from);
    if (peer !== undefined) peer.expectedAbsence = 'stop';
  },
};

/**
 * Waits for no answer. A peer that misses the call, or whose release lacks it, logs a crash.
 *
 * @returns settles after two turns of the event loop: HTTP/2 writes the call in the first, and a
 *   peer in this process reads it in the second. Undefined without peers, and under a virtual
 *   clock, which may stand still while the node closes
 */
export function announceStop(peers: Peers): Promise<void> | undefined {
  for (const nodeId of peers.table.keys()) notifyPeer(peers, nodeId, stoppingTopic, {});
  // A node with nothing to finish closes before its next turn.
  peers.outbox.flush();
  const { clock, storeHome } = peers.settings;
  if (!storeHome.isRealTime || peers.table.size === 0) return undefined;
  return nextTurn(clock).then(() => nextTurn(clock));
}

/**
 * Whether a failed or lost connection to a peer needs no warning. A refusal always needs one.
 *
 * @param failure the transport's reason
 */
export function isAbsenceExpected(peers: Peers, nodeId: NodeId, failure: string): boolean {
  const cause = causeOfFailure(failure);
  if (cause !== undefined && cause !== 'node-down' && cause !== 'connection-dropped') return false;
  if (peers.node.state === 'closing') return true;
  const peer = peers.table.get(nodeId);
  if (peer?.expectedAbsence === undefined) return false;
  const silentElections = peer.silentTicks / peers.settings.electionTicks;
  const isRecent = silentElections < thresholds.silentElections;
  if (peer.expectedAbsence === 'start') return isRecent && cause === 'node-down';
  // Later, connections are dropped by a new process, which may be refusing this node's certificate.
  return cause === 'connection-dropped' ? isRecent : silentElections < lostAfterTimeouts;
}
