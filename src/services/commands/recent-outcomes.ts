// Remembers which of the latest commands a replica has refused, for the change feeds of typed
// handles. The list is outside the replicated state, so it serves machines whose snapshots cannot
// change. A restart or a snapshot resets it.

import { countBefore } from '../../base/binary-search.ts';
import type { LogIndex } from '../../raft/types.ts';
import { Failure } from './outcome.ts';

/** A replica knows the outcomes back to at least this many refusals. */
export const refusedCountMin = 8_192;

/** Of the commands at `fromIndex … endIndex - 1`, exactly those in `refused` were refused. */
export interface Outcomes {
  fromIndex: LogIndex;
  endIndex: LogIndex;
  /** Ascending. */
  readonly refused: LogIndex[];
}

export function noOutcomes(): Outcomes {
  return { fromIndex: 0, endIndex: 0, refused: [] };
}

export function noteOutcome(outcomes: Outcomes, index: LogIndex, outcome: unknown): void {
  const { refused } = outcomes;
  if (outcomes.endIndex === 0) outcomes.fromIndex = index;
  outcomes.endIndex = index + 1;
  if (typeof outcome !== 'object' || !(outcome instanceof Failure)) return;
  // Not a refusal: the command took effect, and only encoding its result failed.
  if (Reflect.get(outcome.error.details, 'bug') === 'result') return;
  // A store may apply a batch again after a rollback.
  if (index <= (refused.at(-1) ?? 0)) return;
  if (refused.push(index) < 2 * refusedCountMin) return;
  outcomes.fromIndex = (refused.splice(0, refusedCountMin).at(-1) as LogIndex) + 1;
}

/** Undefined if the list does not reach the index. */
export function wasRefused(outcomes: Outcomes, index: LogIndex): boolean | undefined {
  const { fromIndex, endIndex, refused } = outcomes;
  if (index < fromIndex || index >= endIndex) return undefined;
  return refused[countBefore(refused, (each) => each < index)] === index;
}

export function outcomesFrom({ fromIndex, endIndex, refused }: Outcomes, from: LogIndex): Outcomes {
  const rest = refused.slice(countBefore(refused, (each) => each < from));
  return { fromIndex: Math.max(fromIndex, from), endIndex, refused: rest };
}
