// Finds the steps that a lost worker may have begun. A step begins without a write, so they follow
// from the history and the code. But that worker may have had older code, without the steps that
// `flow.hasPassed` guards, and then it has begun what follows them.

import type { Workflow } from '../definition.ts';
import type { Script } from '../service/views.ts';
import { Replay } from './replay.ts';
import type { Task } from './tasks.ts';

/** The guarded steps in a row behind which it looks. Each costs a replay. */
export const passedGuardsMax = 16;

/** @param replay has had the whole history */
export async function lostStepsOf(
  workflow: Workflow,
  script: Script,
  replay: Replay,
): Promise<Task[]> {
  const tasks = [...replay.fresh];
  let { guardCount } = replay;
  for (let count = 1; count <= Math.min(guardCount, passedGuardsMax); count++) {
    const older = new Replay(workflow, script, count);
    for (const entry of replay.records.entries) older.note(entry);
    await older.advance();
    tasks.push(...older.fresh);
    guardCount = older.guardCount;
  }
  const steps = tasks.filter(({ work }) => work !== undefined);
  return [...new Map(steps.map((task) => [task.name, task])).values()];
}
