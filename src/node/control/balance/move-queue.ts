// Makes the balancer's planned moves side by side (docs/internals/cluster.md#the-balancer). A move
// begins when the earlier moves of its partition have ended, and its sender and its receiver have
// room for it. Later moves count on earlier ones, so after a failure all that wait are planned
// again. Times are in election timeouts.

import { doubled } from '../../../base/backoff.ts';
import { isKommanderError } from '../../../base/errors.ts';
import { messageOf } from '../../../base/thrown.ts';
import { afterMove, type LedPartition, type Move } from '../../../cluster/balance-layout.ts';
import { startableMoves } from '../../../cluster/move-schedule.ts';
import type { BalanceStep } from '../../shared/index.ts';
import { backgroundOperation, pause, systemPartition } from '../operation.ts';
import type { QueuedMove, Watch, WatchedPartition } from '../state/balance.ts';
import type { Control } from '../state/context.ts';
import { isFaultOfReceiver, makeMove } from './moves.ts';
import { nowElections } from './reports.ts';

export const moveLimits = {
  /** Moves that wait or run. */
  queuedMax: 1_024,
  recentMax: 32,
  /**
   * A move whose new replica is still catching up is retried at once this often, and so keeps its
   * place at its nodes.
   */
  patientAttemptsMax: 30,
  /** The maximum of a partition's exponential backoff after failed moves. */
  retryElectionsMax: 64,
  /** A partition does not return for this long to a node that it has left because of load. */
  awayElections: 300,
  /** A node that has failed to take a replica is passed over for this long. */
  passedOverElections: 300,
} as const;

/**
 * The partitions as they will be after the queued moves, so that a plan continues the earlier ones.
 *
 * @param queued the queue before the survey began: a report may be older than the end of a move
 */
export function afterQueued(
  partitions: readonly LedPartition[],
  queued: readonly QueuedMove[],
): LedPartition[] {
  const moves = queued.filter(({ state }) => state !== 'dropped').map(({ move }) => move);
  const lastMoves = new Map(moves.map((move) => [move.partition.partitionId, move]));
  return partitions.map((partition) => {
    const move = lastMoves.get(partition.partitionId);
    if (move === undefined) return partition;
    const { voters, learners, leader } = afterMove(move);
    // Only the end of a move for load forbids the way back (`recentlyLeft`).
    return { ...partition, voters, learners, leader, isFixed: move.cause === 'load' };
  });
}

/** Forgets the moves that have not begun. */
export function dropWaiting({ queue }: Watch): void {
  for (const queued of queue) {
    if (queued.state !== 'waiting') continue;
    queued.state = 'dropped';
    queue.delete(queued);
  }
}

/** Begins the moves that may begin. Each does the same when it ends. */
export function startMoves(control: Control, watch: Watch): void {
  if (!control.cluster.map.policy.isBalancing) dropWaiting(watch);
  for (const queued of startableMoves([...watch.queue])) {
    queued.state = 'running';
    void runMove(control, watch, queued);
  }
}

/** Never rejects. */
async function runMove(control: Control, watch: Watch, queued: QueuedMove): Promise<void> {
  try {
    await makeAndNote(control, watch, queued);
    await pause(backgroundOperation(control), systemPartition(control), 'the balancer rests');
    queued.state = 'made';
  } catch (error) {
    queued.state = 'dropped';
    dropWaiting(watch);
    noteError(control, watch, queued.move, error);
  }
  watch.queue.delete(queued);
  startMoves(control, watch);
}

async function makeAndNote(
  control: Control,
  watch: Watch,
  { move, plannedFingerprint }: QueuedMove,
): Promise<void> {
  try {
    await makeMove(control, move, plannedFingerprint);
  } catch (error) {
    const receiver = move.kind === 'replica' ? watch.nodes.get(move.to ?? '') : undefined;
    if (receiver !== undefined && (await isFaultOfReceiver(control, move, error)))
      receiver.passedOverUntil = nowElections(control) + moveLimits.passedOverElections;
    throw error;
  }
  noteStep(control, watch, stepOf(move));
  const watched = watch.partitions.get(move.partition.partitionId);
  if (watched === undefined) return;
  watched.failure = undefined;
  if (move.cause === 'load' && move.from !== undefined) {
    const until = nowElections(control) + moveLimits.awayElections;
    watched.recentlyLeft = [...watched.recentlyLeft, { kind: move.kind, nodeId: move.from, until }];
  }
}

function noteError(control: Control, watch: Watch, move: Move, error: unknown): void {
  const watched = watch.partitions.get(move.partition.partitionId);
  if (watched === undefined || control.node.state !== 'running') return;
  if (isKommanderError(error, 'PARTITION_BUSY') || isKommanderError(error, 'NOT_LEADER')) return;
  const level = isKommanderError(error) ? 'info' : 'error';
  const fields = { ...stepOf(move), problem: reasonOf(error) };
  if (watched.failure === undefined) control.observe({ level, name: 'balance-step-waits', fields });
  noteFailure(watched, error, nowElections(control));
}

export function noteStep(control: Control, watch: Watch, step: BalanceStep): void {
  watch.recentSteps = [...watch.recentSteps, step].slice(-moveLimits.recentMax);
  control.observe({ level: 'info', name: 'balance-step', fields: { ...step } });
}

function noteFailure(watched: WatchedPartition, error: unknown, now: number): void {
  const count = (watched.failure?.count ?? 0) + 1;
  const retriesAtOnce =
    isKommanderError(error, 'MEMBERSHIP_TIMEOUT') && count < moveLimits.patientAttemptsMax;
  const elections = retriesAtOnce ? 0 : doubled(1, count, moveLimits.retryElectionsMax);
  watched.failure = { count, retryAt: now + elections, reason: reasonOf(error) };
}

/** The message without the advice to call again: the balancer tries again by itself. */
function reasonOf(error: unknown): string {
  return isKommanderError(error, 'MEMBERSHIP_TIMEOUT') ? error.details.reason : messageOf(error);
}

export function stepOf({ kind, partition: { partitionId }, from, to, reason }: Move): BalanceStep {
  return { kind, partitionId, from, to, reason };
}
