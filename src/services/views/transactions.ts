// Runs a command on a state in memory as a transaction, and a query so that it only reads. The
// application's code gets views (`views.ts`), and nothing that leaves the call has one.
// docs/internals/views.md has the design.

import { arrayHandler } from './arrays.ts';
import { type Call, enter, leave, call as running } from './call.ts';
import { mapHandler, setHandler } from './collections.ts';
import { checkOtherEntries } from './earlier/loops.ts';
import { applyDrafts } from './entries.ts';
import { objectHandler } from './objects.ts';
import { replaceStructuredClone, restoreStructuredClone } from './present.ts';
import { checkNewFields, queryWrites } from './rules.ts';
import { hashSaved, restoreSaved } from './saved-values.ts';
import { placeCopies, stripAdded, withoutViews } from './strip.ts';
import { undoWrites } from './undo-log.ts';
import { checkStoredValues } from './unfit-values.ts';
import { keep, setHandlers, viewOf } from './views.ts';

setHandlers({ Object: objectHandler, Array: arrayHandler, Map: mapHandler, Set: setHandler });

/**
 * Must be followed by `commit` or `rollBack` for a command, and by `endQuery` for a query.
 * @param key the only key that the call may use, if the state is `keyed`
 */
export function begin(
  kind: 'command' | 'query',
  name: string,
  state: object,
  key: string | undefined,
): Call {
  const call = enter(kind, name, state, key);
  replaceStructuredClone();
  return call;
}

/** What the application's code gets as its state. */
export function viewOfState({ state }: Call): object {
  const view = viewOf(state);
  // Every call needs this view.
  if (view !== state) keep(state, view);
  return view;
}

/**
 * @returns the result without views
 * @throws the rule that the command has broken. It must then be rolled back.
 */
export function commit(call: Call, result: unknown): unknown {
  if (call.violation !== undefined) throw call.violation;
  checkNewFields();
  if (call.hasReadAll) checkOtherEntries(call);
  if (call.checksValues) checkStoredValues();
  const copies = call.added.length > 0 ? stripAdded() : undefined;
  // Nothing can fail from here on.
  if (call.drafts !== undefined) applyDrafts(call.drafts);
  if (copies !== undefined) placeCopies(copies);
  hashSaved(call);
  end(call);
  return withoutViews(result, copies);
}

export function rollBack(call: Call): void {
  try {
    undoWrites(call);
    restoreSaved(call);
  } finally {
    end(call);
  }
}

/** @returns the rule that the query has broken */
export function endQuery(call: Call): Error | undefined {
  const write = restoreSaved(call);
  const violation = call.violation ?? (write && queryWrites(write));
  end(call);
  return violation;
}

/** Ends the queries that `work` leaves open, because one that is broken off runs no `finally`. */
export function endingQueries<Result>(work: () => Result): Result {
  const outer = running;
  try {
    return work();
  } finally {
    while (running !== outer) endQuery(running);
  }
}

function end(call: Call): void {
  leave(call);
  restoreStructuredClone();
}
