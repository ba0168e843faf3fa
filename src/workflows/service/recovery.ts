// After a lost quorum, `kommander recover` rebuilds the cluster from the surviving logs, and the
// last writes may be lost. A workflow run that waits for a call's answer, a child or a signal could
// then wait for ever. The recovery lists the lost messages that it finds in the logs, and those run
// again. But it cannot find a message whose entries survive only as part of a snapshot, and a lost
// signal leaves no trace.
//
// So the command `recovered` then runs in every shard (a hash bucket of runs), and flags each wait
// that may lack its answer. `kommander explain` reports the run as a problem until that wait ends,
// or until an administrator retries the run. The command also frees the concurrency slots of lost
// runs.
//
// The same command runs after a restore, which has lost all that came after its recovery point.

import { hasRule } from './earlier/rules.ts';
import type { Entry } from './entries.ts';
import { type Leaving, sendToWorkflowService } from './messages.ts';
import { statusOf, unpackRun } from './packed-runs.ts';
import { runAt } from './shard-runs.ts';
import { isEnd, limits, lineOf, type Turn } from './state.ts';

/** What a recovery tells a shard. */
export interface Recovered {
  readonly key: string;
  /** Whether any partition of this service may have lost writes. */
  readonly hasLostWrites: boolean;
  /** Before version 5, a restore counts as a recovery that has lost writes. */
  readonly isRestore?: boolean;
}

/**
 * Flags the waits whose answer may be lost. These are all open calls of other services. If this
 * service may have lost writes itself, they are also all other waits, except those with a timer,
 * which end by themselves.
 */
export function recovered(turn: Turn, { hasLostWrites, isRestore }: Recovered): void {
  const { shard } = turn;
  if (isRestore && hasRule(turn.version, 'flagsRestoredRuns')) return flagRestored(turn);
  const isInDoubt = ({ kind, dueMs }: Entry): boolean =>
    kind === 'call' || (hasLostWrites && dueMs === undefined);
  for (const [key, storedRun] of shard.runs) {
    // There may be millions, so the runs stay packed in the shard, and only a copy is unpacked.
    const run = typeof storedRun === 'string' ? unpackRun(key, storedRun) : storedRun;
    const waits = isEnd(run.status) ? [] : (run.waits ?? []).filter(isInDoubt);
    if (waits.length === 0) continue;
    const line = lineOf(shard, run);
    line.doubted ??= new Map();
    line.doubted.set(key, new Set(waits.map(({ name }) => name)));
  }
  if (hasLostWrites) askHolders(turn);
}

/**
 * Flags every run that is under way, because any may have lost a signal or its cancellation. The
 * flag outlasts the run's end, which may be another end than the run has had before.
 */
function flagRestored({ shard }: Turn): void {
  for (const [key, run] of shard.runs) {
    if (isEnd(statusOf(run))) continue;
    const line = lineOf(shard, { key });
    line.restored ??= new Set();
    line.restored.add(key);
  }
}

/**
 * Asks the runs that hold or await a slot to confirm it, by a message to each run's own shard. A
 * run that the recovery has lost would otherwise never release its slot. What one command may send
 * is bounded, so only the first ones are asked.
 */
function askHolders(turn: Turn): void {
  const places = [...turn.shard.places];
  const all = [
    ...places.flatMap(([place, { holders }]) => Array.from(holders, (run) => ({ place, run }))),
    ...places.flatMap(([place, { queue }]) => Array.from(queue.keys(), (run) => ({ place, run }))),
  ];
  for (const holder of all.slice(0, limits.batchCountMax / 2))
    sendToWorkflowService(turn, 'confirmPlace', holder.run, holder);
}

/**
 * Runs in the run's shard. If the run is gone or knows nothing of the slot, has the slot's shard
 * free it.
 */
export function confirmPlace(turn: Turn, holder: Leaving): void {
  if (runAt(turn.shard, holder.run)?.place !== holder.place)
    sendToWorkflowService(turn, 'leave', holder.place, holder);
}
