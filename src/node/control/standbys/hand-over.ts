// A node with the option `voters` that shuts down first gives its votes to a standby. It makes the
// changes itself, because only it can tell when it may exit. Whatever it leaves undone, the rounds
// of the other nodes finish once it is gone.

import { waitUnless } from '../../../base/wait-unless.ts';
import { awaitsStandby } from '../../../cluster/standbys.ts';
import { votersOf } from '../../../raft/membership.ts';
import { hasReplica, lacksQuorum, type Partition } from '../../replica/index.ts';
import { nowMs } from '../../shared/index.ts';
import { hasLeft } from '../gossip/roster.ts';
import { changePartitions } from '../members/partition-steps.ts';
import { backgroundOperation, type Operation, pause, systemPartition } from '../operation.ts';
import type { Control } from '../state/context.ts';
import { noteProblem } from './rounds.ts';
import { surveyCluster, voterSurvey } from './survey.ts';
import { tryMoveVotes } from './vote-moves.ts';

/** Service managers allow a stop about 30 seconds, whatever the election timeout is. */
const handOverMsMax = 10_000;

/**
 * Resolves when this node has no vote or no standby can take it, and at the latest after the time
 * of a background operation or `handOverMsMax`. Never rejects.
 */
export async function handVotesOver(control: Control): Promise<void> {
  const { standbys, replicas, settings } = control;
  standbys.isStopping = true;
  standbys.round?.abort();
  standbys.removal?.abort();
  const isHopeless = (): boolean =>
    control.node.state !== 'running' || hasLeft(control) || lacksQuorum(replicas, 0);
  if (isHopeless()) return;
  const stop = new AbortController();
  const background = backgroundOperation(control, stop.signal);
  const deadlineMs = Math.min(background.limits.deadlineMs, nowMs(control) + handOverMsMax);
  const work = giveVotes({ ...background, limits: { deadlineMs, signal: stop.signal } }).catch(
    (error: unknown) => noteProblem(control, error),
  );
  await waitUnless(settings.clock, work, () => isHopeless() || nowMs(control) >= deadlineMs);
  stop.abort();
}

async function giveVotes(operation: Operation): Promise<void> {
  const { control } = operation;
  const { nodeId } = control.settings;
  const voted = [...control.replicas.partitions.values()].filter(hasVote);
  // `pause` ends the loop at the deadline.
  for (;;) {
    const survey = await surveyCluster(operation);
    const isSteady = survey.isSteady && !survey.system.isJoint;
    const isVoter = survey.system.voters.includes(nodeId);
    if (!isVoter && !survey.votes.get(nodeId) && (isSteady || !voted.some(hasVote))) break;
    const hasMoved = await tryMoveVotes(operation, survey).catch((error: unknown) => {
      noteProblem(control, error);
      return true;
    });
    const isAwaited = awaitsStandby(voterSurvey(control, survey));
    if (!hasMoved && !isAwaited && (isVoter || isSteady)) return;
    await pause(operation, systemPartition(control), 'a standby must catch up first');
  }
  // As before a removal: a replica that has not stored the change would wait for this node's vote.
  await changePartitions(operation, {
    partitions: voted,
    roles: new Map(),
    isLight: true,
    replicaIds: control.peers.replicaIds,
    leavingVersion: control.cluster.roster.version,
  });
}

function hasVote(partition: Partition): boolean {
  const { raft, stopError } = partition;
  return (
    stopError === undefined && hasReplica(partition) && votersOf(raft.confState).includes(raft.id)
  );
}
