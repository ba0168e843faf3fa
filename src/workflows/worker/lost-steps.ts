// Finds the steps that a lost worker may have begun. A step begins without a write, so they follow
// from the history and the code. But `flow.hasPassed` may have led that worker another way: older
// code has begun what follows a guarded step, and a guarded step looks passed once a parallel
// branch has an entry.

import type { Workflow } from '../definition.ts';
import type { Claim, Script } from '../service/views.ts';
import { Replay } from './replay.ts';
import type { Task } from './tasks.ts';

/** How many guards ahead of the history are tried, and how many within it. Each costs a replay. */
export const triedGuardsMax = 16;

/** @param replay has had the whole history */
export async function lostStepsOf(
  workflow: Workflow,
  script: Script,
  replay: Replay,
): Promise<Task[]> {
  const tasks = [...replay.fresh];
  const tryWith = async (assumed: ReadonlyMap<string, boolean>): Promise<Replay> => {
    const other = new Replay(workflow, script, assumed);
    for (const entry of replay.records.entries) other.note(entry);
    await other.advance();
    if (other.mismatch() === undefined) tasks.push(...other.fresh);
    return other;
  };
  for (const name of guardsOf(replay, true).slice(-triedGuardsMax))
    await tryWith(new Map([[name, false]]));
  const skipped = new Map<string, boolean>();
  let [next] = guardsOf(replay, false);
  while (next !== undefined && skipped.size < triedGuardsMax)
    [next] = guardsOf(await tryWith(skipped.set(next, true)), false);
  const steps = tasks.filter(({ work }) => work !== undefined);
  return [...new Map(steps.map((task) => [task.name, task])).values()];
}

/** The code cannot tell where a step was that it has removed, so only the lease can name it. */
export function removedStepsOf(
  { removed }: Workflow,
  { lostSteps = [] }: Claim,
  { records }: Replay,
): string[] {
  // A renewal may have been overtaken by the write with the step's outcome.
  const lacksOutcome = (name: string): boolean =>
    (records.get(name)?.entry.state ?? 'due') === 'due' && !records.lost.has(name);
  return lostSteps.filter((name) => removed?.includes(name) && lacksOutcome(name));
}

function guardsOf({ guards }: Replay, hasPassed: boolean): string[] {
  return [...guards.keys()].filter((name) => guards.get(name) === hasPassed);
}
