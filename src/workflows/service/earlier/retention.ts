// How versions 2 to 5 of the service keep ended runs: they set none aside, but evict the oldest.

import { must } from '../../../base/assert.ts';
import { indexedRun, oldestOf } from '../shard-runs.ts';
import { limits, type RetainedRuns, type Run, type Turn } from '../state.ts';

/**
 * An oversized run (one that alone exceeds the size limit) evicts no others, and stays only
 * until the next run ends.
 */
export function keepAsBefore(
  turn: Turn,
  run: Run,
  list: RetainedRuns,
  evict: (turn: Turn, run: Run) => void,
): void {
  if (list.size > limits.keptSizeMax)
    evict(turn, indexedRun(turn.shard, must([...list.keys].at(-1), 'a run has that size')));
  list.keys.add(run.key);
  list.size += run.size;
  const sizeMax = limits.keptSizeMax + (run.size > limits.keptSizeMax ? run.size : 0);
  while (list.keys.size > limits.keptCountMax || list.size > sizeMax)
    evict(turn, oldestOf(turn.shard, list));
}
