// Forms a cluster of listed members. A node may start its Raft groups once the last gossip of every
// first member lists the same data directories as it knows itself. Having heard of each member is
// not enough: the others may have formed the cluster meanwhile, and a member that has lost its disk
// since would then vote with an empty log.
//
// A node repeats to each peer what that peer has listed, unless it knows better. So it suffices
// that one node reaches all others.

import { assert, must } from '../../../base/assert.ts';
import type { GenesisAcceptance, NodeId } from '../../../ports/transport.ts';
import { unconfirmedMembers } from '../../peers/index.ts';
import type { Control } from '../state/context.ts';
import { startParticipating } from './admissions.ts';
import { sendGossip } from './sending.ts';

/** Handles the acceptances in the gossip of a peer, while neither node has formed the cluster. */
export function collectAcceptances(
  control: Control,
  from: NodeId,
  acceptances: readonly GenesisAcceptance[],
): void {
  const { genesis, roster } = control.cluster;
  const { admissions, record } = genesis;
  assert(!genesis.isComplete && roster.version === 0, 'a cluster that exists is not formed again');
  const listed = new Map(acceptances.map(({ nodeId, ...admission }) => [nodeId, admission]));
  const own = must(listed.get(from), 'a sender lists its own directory');
  const isNewDirectory = admissions.get(from)?.nonce !== own.nonce;
  const hasListGrown = listed.size > (genesis.listedBy?.get(from)?.size ?? 0);
  admissions.set(from, own);
  genesis.listedBy ??= new Map();
  genesis.listedBy.set(from, listed);
  if (unconfirmedMembers(control).length === 0) startParticipating(control);
  // A whole list is sent and confirmed at once, ahead of the timer that repeats the gossip.
  if (genesis.isComplete || (isNewDirectory && admissions.size === record.members.length))
    for (const peer of control.peers.table.keys()) sendGossip(control, peer);
  else if (hasListGrown && listed.size === record.members.length) sendGossip(control, from);
}
