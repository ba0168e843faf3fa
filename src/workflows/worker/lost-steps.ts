// A worker that takes over a run whose lease has expired must record which steps the previous
// worker may have begun. A step begins without a write, so they are derived by replaying the
// function: they are the steps that are due next.
//
// A guard (`guards.ts`) may have led the previous worker another way, so the function is also
// replayed with other answers. Steps that this code cannot reach at all are known only from the
// expired lease, which lists the steps that were running.

import { crc32 } from 'node:zlib';
import type { Workflow } from '../definition.ts';
import { hasRule } from '../service/earlier/rules.ts';
import { isUndo } from '../service/entries.ts';
import type { Losses } from '../service/state.ts';
import { triedGuardsMax } from './guards.ts';
import type { Invocation } from './invocation.ts';
import type { Replay } from './replay.ts';
import type { Task } from './tasks.ts';

/** Call it after `replay.advance()`. @param listed the steps of the expired leases */
export async function lostStepsOf(replay: Replay, listed: readonly string[] = []): Promise<Task[]> {
  const { invocation, records, workflow, version } = replay;
  // A guarded step that had begun has a note `reached`, or is listed. Any other must not run, not
  // even for an undo, if the run may have done the step that it replaces.
  const mayReplace =
    hasRule(version, 'notesReached') && (!!workflow.removed?.length || records.begunSteps.size > 0);
  const dueIn = ({ tasksToStart, guards }: Invocation): Task[] =>
    [...tasksToStart].filter(
      ({ name }) => !mayReplace || !guards.unnoted.includes(name) || listed.includes(name),
    );
  const tasks = dueIn(invocation);
  const replayWithGuards = async (...assumed: [string, boolean][]): Promise<Invocation> => {
    const trial = await replay.trial(records.entries, ...assumed);
    if (trial.historyMismatch() === undefined) tasks.push(...dueIn(trial));
    return trial;
  };
  // The previous worker may have run a step that now looks passed: try each such guard with false.
  for (const name of guardsThatAnswered(invocation, true).slice(-triedGuardsMax))
    await replayWithGuards([name, false]);
  // Its code may have lacked guarded steps: skip one more of them in each replay.
  const skipped = new Map<string, boolean>();
  let [next] = guardsThatAnswered(invocation, false);
  while (next !== undefined && skipped.size < triedGuardsMax)
    [next] = guardsThatAnswered(await replayWithGuards(...skipped.set(next, true)), false);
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
  { workflow, records }: Replay,
  { steps, codeMarks }: Losses,
): (string | undefined)[] {
  // A renewal may arrive after the write with a step's outcome, so the lease may list a step that
  // has ended.
  const lacksOutcome = (name: string): boolean =>
    (records.get(name)?.entry.state ?? 'due') === 'due' && !records.interruptedSteps.has(name);
  const listed = steps.filter((name) => !isUndo(name) && lacksOutcome(name));
  const localCodeMark = codeMarkOf(workflow);
  return codeMarks.every((mark) => mark === localCodeMark) ? listed : [...listed, undefined];
}

function guardsThatAnswered({ guards: { answers } }: Invocation, hasPassed: boolean): string[] {
  return [...answers.keys()].filter((name) => answers.get(name) === hasPassed);
}
