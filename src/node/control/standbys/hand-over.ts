// A node with the option `voters` that shuts down first gives its votes to a standby. It makes the
// changes itself, because only it can tell when it may exit. Whatever it leaves undone, the other
// nodes finish if they have a quorum without it.

import { waitUnless } from '../../../base/wait-unless.ts';
import { lostAfterTimeouts } from '../../../cluster/placement.ts';
import { awaitsStandby, replacedElections } from '../../../cluster/standbys.ts';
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
const stuckMsMax = 10_000;

/**
 * Resolves when this node has no vote, or no standby can take it. It goes on while votes move,
 * because other voters may be stopping too, and leave no quorum to finish the work. It gives up
 * when none has moved for `replacedElections` or `stuckMsMax`, and after `lostAfterTimeouts` in
 * all. Never rejects.
 */
export async function handVotesOver(control: Control): Promise<void> {
  const { standbys, replicas, settings } = control;
  standbys.isStopping = true;
  standbys.round?.abort();
  standbys.removal?.abort();
  const isHopeless = (): boolean =>
    control.node.state !== 'running' || hasLeft(control) || lacksQuorum(replicas, 0);
  if (isHopeless()) return;
  const voted = [...replicas.partitions.values()].filter(hasVote);
  const stuckMs = Math.min(replacedElections * settings.electionMs, stuckMsMax);
  // Grows with every membership change in these partitions.
  const position = (): number => voted.reduce((sum, { raft }) => sum + raft.confIndex, 0);
  let last = { position: position(), atMs: nowMs(control) };
  const isStuck = (): boolean => {
    if (position() > last.position) last = { position: position(), atMs: nowMs(control) };
    return nowMs(control) - last.atMs >= stuckMs;
  };
  const stop = new AbortController();
  const deadlineMs = nowMs(control) + lostAfterTimeouts * settings.electionMs;
  const operation = {
    ...backgroundOperation(control),
    limits: { deadlineMs, signal: stop.signal },
  };
  const work = giveVotes(operation, voted).catch((error: unknown) => noteProblem(control, error));
  const hasEnded = await waitUnless(settings.clock, work, () => isHopeless() || isStuck());
  stop.abort();
  const keptCount = voted.filter(hasVote).length;
  if (hasEnded || keptCount === 0) return;
  const reason = `this node stops with its vote in ${keptCount} partitions; keep its data until they have a quorum without it`;
  control.observe({ level: 'warn', name: 'voters-wait', fields: { reason } });
}

/**
 * After each survey, the first case that applies decides:
 *
 * | the survey shows                                      | this node                     |
 * |-------------------------------------------------------|-------------------------------|
 * | it has no vote, and no unfinished change involves it  | makes that durable, and ends  |
 * | a vote can move, or a standby is catching up          | surveys again                 |
 * | it has left partition 0, and a change is under way    | surveys again                 |
 * | nobody can take its votes                             | ends, and keeps them          |
 */
async function giveVotes(operation: Operation, voted: readonly Partition[]): Promise<void> {
  const { control } = operation;
  const { nodeId } = control.settings;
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
