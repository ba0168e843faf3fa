// Spreads the marks of edits: up to which entry each partition has run under earlier code. A node
// sends a peer nothing of a marked partition until the peer has the mark (`code-gate.ts`).
//
// A replica may start with commands in its log that it has not run, and that a peer has. Its mark
// is then unsettled, and it wins no election until it has the marks of all other replicas. A leader
// that it follows meanwhile has every committed entry, and so a mark that covers them.

import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import {
  callInBackground,
  isConnected,
  nodesOf,
  releaseOf,
  type Topic,
} from '../../peers/index.ts';
import { type EditMark, editMarksCodec, limitsIn } from '../../shared/index.ts';
import { editsOfPeer, isUnsettled } from '../code-gate.ts';
import type { Replicas } from '../state/context.ts';
import type { PeerCode } from '../state/edits.ts';
import { storeEdits } from './record.ts';

/** The peer RPC by which two nodes tell each other their marks. */
export const marksTopic: Topic<readonly EditMark[], readonly EditMark[], Replicas> = {
  name: 'edit-marks',
  callLimit: 'upkeep',
  isReadOnly: true,
  request: editMarksCodec,
  response: editMarksCodec,
  answer(replicas, told, from) {
    learn(replicas, from, told);
    return toldMarks(replicas);
  },
};

/** Called at every tick. */
export function exchangeMarks(replicas: Replicas): void {
  const { marks, marksRevision, peers, isChecking } = replicas.edits;
  if (marks.size === 0 || isChecking) return;
  for (const [peer, code] of peers)
    if (code.toldRevision !== marksRevision && !code.isCalled && isConnected(replicas.peers, peer))
      void exchangeWith(replicas, peer, code);
  for (const { partitionId, unsettledIndex } of marks.values())
    if (unsettledIndex !== undefined && unheardPeers(replicas, partitionId).length === 0)
      settle(replicas, partitionId);
}

async function exchangeWith(replicas: Replicas, peer: NodeId, code: PeerCode): Promise<void> {
  const { edits, settings } = replicas;
  const revision = edits.marksRevision;
  const limits = limitsIn(replicas, settings.electionMs);
  code.isCalled = true;
  const call = { topic: marksTopic, request: toldMarks(replicas), limits };
  const answer = await callInBackground(replicas.peers, peer, call);
  code.isCalled = false;
  if (answer === undefined) return;
  code.toldRevision = revision;
  learn(replicas, peer, answer);
}

function toldMarks({ edits }: Replicas): EditMark[] {
  return Array.from(edits.marks.values(), ({ partitionId, index }) => ({ partitionId, index }));
}

/** To a node that still has the earlier code, a peer's mark means nothing. */
function learn(replicas: Replicas, peer: NodeId, told: readonly EditMark[]): void {
  const { edits, partitions } = replicas;
  const { marksRevision } = edits;
  for (const { partitionId, index } of told) {
    const known = edits.marks.get(partitionId);
    if (index <= (known?.index ?? 0) || differs(replicas, partitionId, peer)) continue;
    const appliedIndex = partitions.get(partitionId)?.applyState.machineIndex ?? 0;
    const ownIndex = Math.max(known?.ownIndex ?? 0, appliedIndex);
    const { unsettledIndex } = known ?? {};
    edits.marks.set(partitionId, { partitionId, index, ownIndex, unsettledIndex });
    edits.marksRevision = marksRevision + 1;
  }
  if (edits.marksRevision > marksRevision) storeEdits(replicas);
}

function differs(replicas: Replicas, partitionId: PartitionId, peer: NodeId): boolean {
  const version = replicas.partitions.get(partitionId)?.versionState?.facts.version;
  return editsOfPeer(replicas, partitionId, peer).some((edit) => edit.version === version);
}

/** The other replicas whose marks are unknown. A peer whose gossip has no fingerprints has none. */
function unheardPeers(replicas: Replicas, partitionId: PartitionId): NodeId[] {
  const { edits, peers, partitions } = replicas;
  const replicaIds = [...(partitions.get(partitionId)?.raft.progress.keys() ?? [])];
  return nodesOf(peers, replicaIds).filter((peer) => {
    const code = edits.peers.get(peer);
    if (code === undefined) return releaseOf(peers, peer) === undefined;
    return code.toldRevision < 0 || differs(replicas, partitionId, peer);
  });
}

/** For `explain`: the peers for which replicas without a leader wait. */
export function awaitedPeers(replicas: Replicas): NodeId[] {
  const waiting = replicas.edits.marks
    .keys()
    .filter(
      (id) => isUnsettled(replicas, id) && replicas.partitions.get(id)?.raft.leader === undefined,
    );
  return [...new Set(waiting.flatMap((id) => unheardPeers(replicas, id)))];
}

/** Also called when the replica applies entries that a leader has committed. */
export function settle(replicas: Replicas, partitionId: PartitionId): void {
  const mark = replicas.edits.marks.get(partitionId);
  if (mark?.unsettledIndex === undefined) return;
  replicas.edits.marks.set(partitionId, { ...mark, unsettledIndex: undefined });
  storeEdits(replicas);
}
