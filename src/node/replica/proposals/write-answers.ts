// Answers the callers of committed writes, in a way that pipelines their next writes if the round
// trip to the quorum is long.
//
// Callers that are answered together write again together. Their writes then move as one batch
// through callers, leader, network and follower, with no overlap, so each write takes a round trip
// plus the work for all of them. To avoid that, the callers are answered in portions: small
// batches, one after the other. The writes of one portion are sent while the next is answered, and
// the portions stay staggered from then on. On a short network, larger batches are worth more, and
// everybody is answered at once.
//
// `heldAnswers.portionWrites` is the size of a portion, `leftWrites` is the room left in the
// current one, and `held` has the answers that wait for a later one.

import type { CommitResult, Wait } from '../../shared/index.ts';
import { nowMs } from '../../shared/index.ts';
import { isFar, roundTripMsOf } from '../sending/distance.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { type Answers, portionWritesMin } from '../state/proposals.ts';

/** The target for the time that the callers of one portion run, as a share of a round trip. */
const portionShare = 1 / 12;
/** After this share of a round trip, all callers that still wait are answered. */
const heldShareMax = 1 / 2;

/** Whether answers must go through `answerInTurn`. They keep their order. */
export function isPortioning({ heldAnswers }: Replicas, partition: Partition): boolean {
  return heldAnswers.held.length > 0 || isFar(partition);
}

/** The most writes that should share one answer, because an answer is not divided. */
export function answerWritesMax(replicas: Replicas, partition: Partition): number {
  return isPortioning(replicas, partition) ? replicas.heldAnswers.portionWrites : Infinity;
}

/** Answers a caller now, or with a later portion. */
export function answerInTurn(
  replicas: Replicas,
  partition: Partition,
  answer: {
    readonly wait: Wait<CommitResult>;
    readonly result: CommitResult;
    readonly writeCount: number;
  },
): void {
  const { heldAnswers } = replicas;
  if (heldAnswers.portionAtMs === undefined) {
    heldAnswers.roundTripMs = roundTripMsOf(partition);
    heldAnswers.dueMs = beginPortion(replicas) + heldAnswers.roundTripMs * heldShareMax;
  }
  if (heldAnswers.leftWrites > 0 && heldAnswers.held.length === 0)
    answerCaller(heldAnswers, answer);
  else heldAnswers.held.push(answer);
}

/** Answers all callers that wait for their portion. */
export function answerHeld({ heldAnswers }: Replicas): void {
  for (const answer of heldAnswers.held.splice(0)) answerCaller(heldAnswers, answer);
}

function answerCaller(
  answers: Answers,
  { wait, result, writeCount }: Answers['held'][number],
): void {
  answers.leftWrites -= writeCount;
  wait.succeed(result);
}

/** @returns when the portion began, on the monotonic clock */
function beginPortion(replicas: Replicas): number {
  const { heldAnswers } = replicas;
  heldAnswers.leftWrites = heldAnswers.portionWrites;
  heldAnswers.portionAtMs = nowMs(replicas);
  replicas.settings.clock.defer(() => endPortion(replicas));
  return heldAnswers.portionAtMs;
}

/** The callers of the portion have run. Their time gives the size of the next one. */
function endPortion(replicas: Replicas): void {
  const { heldAnswers } = replicas;
  const tookMs = nowMs(replicas) - (heldAnswers.portionAtMs ?? 0);
  const factor = Math.min(2, Math.max(0.5, (heldAnswers.roundTripMs * portionShare) / tookMs));
  if (heldAnswers.held.length > 0 || factor < 1)
    heldAnswers.portionWrites = Math.max(
      portionWritesMin,
      Math.round(heldAnswers.portionWrites * factor),
    );
  if (heldAnswers.held.length === 0) {
    heldAnswers.portionAtMs = undefined;
    return;
  }
  // The next portion waits for two rounds of the event loop: in the first, the node appends the new
  // writes of this portion's callers, and in the second, the sockets send them.
  replicas.settings.clock.defer(() => replicas.settings.clock.defer(() => nextPortion(replicas)));
}

function nextPortion(replicas: Replicas): void {
  const { heldAnswers } = replicas;
  if (beginPortion(replicas) >= heldAnswers.dueMs) return answerHeld(replicas);
  let count = 0;
  for (const answer of heldAnswers.held) {
    if (heldAnswers.leftWrites <= 0) break;
    answerCaller(heldAnswers, answer);
    count += 1;
  }
  heldAnswers.held.splice(0, count);
}
