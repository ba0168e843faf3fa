// The errors of calls that need a leader.

import { KommanderError } from '../../../base/errors.ts';
import { formingReason } from '../../peers/index.ts';
import { leaderNode } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { unreachablePeers, unreachableVoters } from './quorum.ts';

export function notLeader(replicas: Replicas, partition: Partition): KommanderError {
  const leader = leaderNode(replicas, partition);
  return new KommanderError(
    `this node does not lead partition ${partition.id}; ${leader === undefined ? 'no leader is known now' : `ask "${leader}"`}`,
    { code: 'NOT_LEADER', details: { partitionId: partition.id, leader } },
  );
}

/** @param advice what follows the reason; the default suits every call */
export function noLeader(
  replicas: Replicas,
  partition: Partition,
  advice = 'try again',
): KommanderError {
  const forming = formingReason(replicas.peers);
  const reason = forming ?? `partition ${partition.id} has no known leader now`;
  const missing = unreachableVoters(replicas, partition.id) ?? unreachablePeers(replicas);
  const cause = forming === undefined && missing !== undefined ? ` (${missing})` : '';
  return new KommanderError(`${reason}; ${advice}${cause}`, {
    code: 'NO_LEADER',
    details: { partitionId: partition.id },
  });
}
