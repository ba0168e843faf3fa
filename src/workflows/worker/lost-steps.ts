// When a worker takes over a workflow run whose lease has expired, it must record which steps the
// previous worker may have begun, because those "lost" steps may have had an effect. A step begins
// without a write, so they are derived by replaying the workflow's function against the run's
// history: they are the steps that are due next.
//
// Guards complicate that. A deployment adds a step under the guard `if (!flow.hasPassed(name))`,
// which skips the step in runs that are already past it. A guard may have led the previous worker
// another way, in two cases:
//
// - Its code was older and lacked the guarded step, so it may have begun what follows that step.
// - It may have begun a guarded step that now looks passed, only because a parallel branch has an
//   entry.
//
// So the function is also replayed with other answers of the guards. Steps that this code cannot
// reach at all are known only from the expired lease, which lists the steps that were running.

import { crc32 } from 'node:zlib';
import type { Workflow } from '../definition.ts';
import { isUndo, type Losses } from '../service/state.ts';
import type { Script } from '../service/views.ts';
import { Replay, triedGuardsMax } from './replay.ts';
import type { Task } from './tasks.ts';

/** @param replay has had the whole history */
export async function lostStepsOf(
  workflow: Workflow,
  script: Script,
  replay: Replay,
): Promise<Task[]> {
  const tasks = [...replay.tasksToStart];
  const replayWithGuards = async (assumed: ReadonlyMap<string, boolean>): Promise<Replay> => {
    const trialReplay = new Replay(workflow, script, assumed);
    for (const entry of replay.records.entries) trialReplay.addEntry(entry);
    await trialReplay.advance();
    if (trialReplay.historyMismatch() === undefined) tasks.push(...trialReplay.tasksToStart);
    return trialReplay;
  };
  // The previous worker may have run a step that now looks passed: try each such guard with false.
  for (const name of guardsThatAnswered(replay, true).slice(-triedGuardsMax))
    await replayWithGuards(new Map([[name, false]]));
  // Its code may have lacked guarded steps: skip one more of them in each replay.
  const skipped = new Map<string, boolean>();
  let [next] = guardsThatAnswered(replay, false);
  while (next !== undefined && skipped.size < triedGuardsMax)
    [next] = guardsThatAnswered(await replayWithGuards(skipped.set(next, true)), false);
  const steps = tasks.filter(({ work }) => work !== undefined);
  return [...new Map(steps.map((task) => [task.name, task])).values()];
}

/**
 * A hash of the option `removed`, which names the steps that the code has dropped. Each lease has
 * this "code mark" of its worker. It tells two deployments of a workflow apart if one of them has
 * removed a step.
 */
export function codeMarkOf({ removed = [] }: Workflow): number {
  return removed.length === 0 ? 0 : crc32(JSON.stringify(removed.toSorted()));
}

/**
 * What workers with other code may have begun, beyond the steps that the history notes as lost.
 * `Losses` has the steps that the expired leases listed, and the code marks of the workers that may
 * have begun further steps. If such a mark differs from this code's, those steps cannot be named.
 *
 * @returns names; undefined stands for any step
 */
export function otherLostStepsOf(
  workflow: Workflow,
  { steps, codeMarks }: Losses,
  { records }: Replay,
): (string | undefined)[] {
  // A renewal may arrive after the write with a step's outcome, so the lease may list a step that
  // has ended.
  const lacksOutcome = (name: string): boolean =>
    (records.get(name)?.entry.state ?? 'due') === 'due' && !records.interruptedSteps.has(name);
  const listed = steps.filter((name) => !isUndo(name) && lacksOutcome(name));
  const localCodeMark = codeMarkOf(workflow);
  return codeMarks.every((mark) => mark === localCodeMark) ? listed : [...listed, undefined];
}

function guardsThatAnswered({ guards }: Replay, hasPassed: boolean): string[] {
  return [...guards.keys()].filter((name) => guards.get(name) === hasPassed);
}
