// `workflows.check`: tests before a deployment whether new workflow code can continue the stored
// runs. It replays each run's history through the new function, and runs none of the steps.

import { byName, type Workflow } from './definition.ts';
import type { Link } from './link.ts';
import { isUndo, noteOf } from './service/entries.ts';
import type { RunName } from './service/state.ts';
import type { RunSummary } from './service/views.ts';
import { addedUndoOf, changedInputOf } from './worker/history-check.ts';
import { checkHeldSignals } from './worker/races/held-signals.ts';
import type { Records } from './worker/records.ts';
import { type Replay, replayOf } from './worker/replay.ts';

/**
 * The runs that do not fit the code, among the unfinished runs and the children that these may
 * undo.
 */
export async function check(link: Link, all: readonly Workflow[]): Promise<RunSummary[]> {
  const workflows = byName(all);
  const found = new Map<string, RunSummary>();
  const incompatibleRunsOf = async (run: RunSummary): Promise<RunSummary[]> => {
    const workflow = workflows.get(run.workflow);
    const replay = workflow && (await replayOf(link, workflow, run));
    const error = workflow
      ? replay && (await problemIn(link, replay, run))
      : `the code has no workflow ${run.workflow}`;
    const incompatible: RunSummary[] = error === undefined ? [] : [{ ...run, error }];
    for (const name of replay === undefined ? [] : undoableChildrenIn(replay.records)) {
      const child = await link.service.inspect(name);
      if (child?.status !== 'completed') continue;
      const { id, status, startedAtMs, sinceMs, cursor } = child;
      const summary = { workflow: child.workflow, id, status, startedAtMs, sinceMs, cursor };
      incompatible.push(...(await incompatibleRunsOf(summary)));
    }
    return incompatible;
  };
  for (const status of ['waiting', 'ready', 'running', 'stuck'] as const) {
    let page = await link.service.list({ status, limit: 1_000 });
    while (page.length > 0) {
      for (const run of (await Promise.all(page.map(incompatibleRunsOf))).flat())
        found.set(run.cursor, run);
      page = await link.service.list({ status, limit: 1_000, before: page.at(-1)?.cursor });
    }
  }
  return [...found.values()];
}

async function problemIn(link: Link, replay: Replay, run: RunSummary): Promise<string | undefined> {
  const { workflow, records, usageError, invocation } = replay;
  // A removed step that is running now will be in the history when the new code takes the run.
  if (run.status === 'running' && workflow.removed?.includes(run.waitsFor ?? ''))
    replay.addEntry(noteOf('lost', run.waitsFor));
  await checkHeldSignals(link, replay);
  // A misuse of `flow` counts only if the run has not already failed or been cancelled.
  const mistake = records.stop === undefined ? usageError : undefined;
  // A completed child would only undo its steps.
  const reason =
    run.status === 'completed' ? invocation.historyMismatch() : invocation.stuckReason();
  return reason ?? mistake?.error.message ?? changedInputOf(invocation) ?? addedUndoOf(invocation);
}

/**
 * The children that have completed and have an undo. They are checked too, because that undo
 * replays their function.
 */
function undoableChildrenIn(records: Records): RunName[] {
  return records.entries
    .filter(({ kind, state, hasUndo }) => kind === 'child' && state === 'waiting' && hasUndo)
    .filter(({ name }) => !isUndo(name) && records.successOf(name) !== undefined)
    .map(({ target = '', key = '' }) => ({ workflow: target, id: key }));
}
