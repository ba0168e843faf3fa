// Prepares a failed workflow run for a retry, by rules 10 to 12 of
// docs/internals/workflow-rules.md. A worker executes whatever has no outcome in the history, so a
// retry works by dropping entries: `rewind` does that, and `obstacleToRetry` says when it would be
// unsafe. If an undo has failed, the retry only repeats that undo.

import { assert } from '../../base/assert.ts';
import { unlistedReactionsIn } from './earlier/reactions.ts';
import { hasRule } from './earlier/rules.ts';
import {
  type Change,
  type Entry,
  isEffectNote,
  isFinal,
  isStop,
  isUndo,
  lacksResult,
  noteOf,
  stepOf,
  undoPrefix,
} from './entries.ts';
import { type Follower, followersIn } from './followers.ts';
import { accountsOf, reasonOf } from './remaining-effects.ts';
import type { Run } from './state.ts';

/** How many names a refusal lists. */
const listedNamesMax = 3;

/** The circumstances of a retry. */
export interface RetryCircumstances {
  /** The version of the service. Version 2 keeps whatever has followed an undone step. */
  readonly version: number;
  /** A forced retry keeps whatever has followed an undone step, and is never refused. */
  readonly isForced?: boolean | undefined;
  /** The run is a child, and all of it has followed something that its parent has undone. */
  readonly followsUndone?: boolean | undefined;
}

/** Whether a retry would only repeat undos. */
export function hasFailedUndos({ history, isForced, isStopping }: Run): boolean {
  // A forced cancellation may have cut an undo short, which has then left no entry.
  return (isForced === true && isStopping === true) || failedUndosIn(history).size > 0;
}

/** Why going forward again could repeat or forget an effect; undefined if it could not. */
export function obstacleToRetry(run: Run, circumstances: RetryCircumstances): string | undefined {
  const { history } = run;
  const call = run.waits?.find(({ kind }) => kind === 'call');
  if (call !== undefined) return `its call "${call.name}" has not been answered yet`;
  if (hasFailedUndos(run)) return undefined;
  // A retry removes the error, but not what the function did about it, such as a refund.
  const reactions = reactionsToFailureIn(history).slice(0, listedNamesMax);
  if (reactions.length > 0)
    return `on its way to the failure it has done ${reactions.map((name) => `"${name}"`).join(', ')}, which may be a compensation, and which a retry would neither undo nor take into account`;
  const dropped = droppedIn(history);
  const child = history.find(({ name, obstacle }) => obstacle !== undefined && dropped.has(name));
  if (child !== undefined)
    return `its child "${stepOf(child.name)}" cannot be retried: ${child.obstacle}`;
  if (!hasRule(circumstances.version, 'checksFollowers')) return undefined;
  const kept = followersIn(run, dropped, circumstances).find(
    ({ keptEffect }) => keptEffect !== undefined,
  );
  return kept && refusalFor(kept);
}

function undoneBefore({ undoneStep }: Follower): string {
  return undoneStep === undefined ? 'something of its parent' : `"${undoneStep}"`;
}

/** An administrator says that the unread signals are valid, whatever was undone since. */
export function acceptOutdatedSignals({ signals = [] }: Run): void {
  for (const signal of signals) if (signal.outdatedBy !== undefined) signal.outdatedBy = undefined;
}

function refusalFor(follower: Follower): string {
  return `it would keep ${follower.keptEffect}, which came after ${undoneBefore(follower)} and may rely on it, although that was undone and runs again. To do everything again, remove the run and start it again`;
}

/** Names the first thing that a retry of a run would keep; undefined if it would keep nothing. */
export function firstKeptOf(run: Run, version: number): string | undefined {
  const all = followersIn(run, droppedIn(run.history), { version, followsUndone: true });
  return all.find(({ keptEffect }) => keptEffect !== undefined)?.keptEffect;
}

/** Removes from the history what is to run again. */
export function rewind(run: Run, circumstances: RetryCircumstances, timeMs: number): void {
  const failedUndos = failedUndosIn(run.history);
  run.isStopping = hasFailedUndos(run);
  if (run.isStopping) return dropEntries(run, ({ name }) => failedUndos.has(name));
  const dropped = droppedIn(run.history);
  const followers =
    hasRule(circumstances.version, 'checksFollowers') && !circumstances.isForced
      ? followersIn(run, dropped, circumstances)
      : [];
  if (circumstances.isForced) acceptOutdatedSignals(run);
  for (const follower of followers) {
    const { name, keptEffect, unread } = follower;
    assert(keptEffect === undefined, 'a retry keeps nothing that has followed an undone step');
    if (unread === undefined) dropped.add(name).add(undoPrefix + name);
    else unread.outdatedBy = undoneBefore(follower);
  }
  const accounts = accountsOf(run.history);
  const children = new Set(
    run.history.filter(({ kind }) => kind === 'child').map(({ name }) => name),
  );
  // The notes about a step that was undone and runs again are obsolete.
  const isAboutUndoneStep = ({ target = '' }: Entry): boolean =>
    dropped.has(stepOf(target)) && accounts.get(stepOf(target))?.isUndone === true;
  dropEntries(run, (entry) => {
    if (isEffectNote(entry)) return entry.kind === 'unused' || isAboutUndoneStep(entry);
    return isStop(entry) || dropped.has(entry.name);
  });
  const addNote = (note: Change): void => {
    run.history.push({ ...note, atMs: timeMs, isOptional: true });
    run.size += note.size;
  };
  if (hasRule(circumstances.version, 'notesReached'))
    for (const note of reachedNotesOf(run, { dropped, children, followers })) addNote(note);
  // Guards trust the kept entries only if there is such a note, because version 2 left none.
  if (hasRule(circumstances.version, 'notesEveryRetry') && dropped.size === 0)
    addNote(noteOf('reached', ''));
  for (const name of dropped) {
    const account = accounts.get(name);
    if (account === undefined) continue;
    // An undone step must take effect anew, so it gets a new idempotency key, which `repeats` goes
    // into. A step that was not undone keeps its key, because it may have taken effect. A child
    // always keeps its id, so that the same run is resumed.
    if (account.isUndone && !children.has(name)) {
      run.repeats ??= new Map();
      run.repeats.set(name, (run.repeats.get(name) ?? 0) + 1);
    }
    if (reasonOf(account, false) === undefined) continue;
    // The effect remains, or may remain, but its entries are gone. So a note `lost` (outcome
    // unknown) keeps it on record. When it began is no longer known either. `since: 0` dates it to
    // the start of the history, so that a later retry counts every signal as its follower.
    const mayHaveCausedSignals =
      hasRule(circumstances.version, 'checksFollowers') && account.hasUndo && !children.has(name);
    addNote({
      ...noteOf('lost', name, account.hasUndo),
      ...(mayHaveCausedSignals && { since: 0 }),
    });
  }
}

/**
 * The notes `reached` for the dropped names. Without them, `flow.hasPassed` would treat a name that
 * has left the history as one that the run has skipped. A child gets one at every retry, because
 * the number of its notes is its `retryCount`.
 */
function reachedNotesOf(
  { history }: Run,
  rewound: {
    readonly dropped: ReadonlySet<string>;
    readonly children: ReadonlySet<string>;
    readonly followers: readonly Follower[];
  },
): Change[] {
  const { dropped, children, followers } = rewound;
  const noted = new Set(history.filter(({ kind }) => kind === 'reached').map((it) => it.target));
  const following = new Set(followers.map(({ name }) => name));
  return [...dropped]
    .filter((name) => !isUndo(name) && (children.has(name) || !noted.has(name)))
    .map((name) => ({
      ...noteOf('reached', name),
      ...(children.has(name) && following.has(name) && { followsUndone: true }),
    }));
}

function lastEntriesIn(history: readonly Entry[]): Entry[] {
  const named = history.filter(({ name }) => name !== '');
  return [...new Map(named.map((entry) => [entry.name, entry])).values()];
}

function failedUndosIn(history: readonly Entry[]): Set<string> {
  const undos = lastEntriesIn(history).filter(({ name }) => isUndo(name));
  return new Set(undos.filter(({ state }) => state !== 'done').map(({ name }) => name));
}

/** The names that a retry removes from the history, so that they run again. */
function droppedIn(history: readonly Entry[]): Set<string> {
  const stopAt = history.findIndex(isStop);
  const dropped = new Set<string>();
  const { target } = history[stopAt] ?? {};
  if (target !== undefined) dropped.add(target);
  // The function has not seen these failures, which the run's own stop or end may have caused. So
  // their steps run again.
  const unused = new Set(history.filter(({ kind }) => kind === 'unused').map((it) => it.target));
  for (const [at, { name, state }] of history.entries()) {
    const isUnseen = (stopAt !== -1 && at > stopAt) || unused.has(name);
    if (isUnseen && state === 'failed' && name !== '') dropped.add(name);
  }
  // Also repeat what never ended, the wait for a concurrency permit (`place`), and a step whose
  // result could not be stored.
  const last = lastEntriesIn(history);
  for (const entry of last)
    if (!isFinal(entry) || entry.kind === 'place' || lacksResult(entry)) dropped.add(entry.name);
  // Finally, drop each undone step with its undo. The exception is a step whose failure the
  // function has caught: it stays, even if an attempt succeeded too late and was then undone.
  const caught = new Set(
    last
      .filter(({ name, state }) => state === 'failed' && !dropped.has(name))
      .map(({ name }) => name),
  );
  for (const { name } of last)
    if (isUndo(name) && !caught.has(stepOf(name))) dropped.add(name).add(stepOf(name));
  return dropped;
}

/**
 * The names of what the function has done in response to the outcomes that a retry replaces, such
 * as a refund in a `catch`. The worker lists them in the entry of the failure.
 */
function reactionsToFailureIn(history: readonly Entry[]): string[] {
  const stopAt = history.findIndex(isStop);
  const { value, target }: Partial<Change> = history[stopAt] ?? {};
  return Array.isArray(value) ? value.map(String) : unlistedReactionsIn(history, stopAt, target);
}

/**
 * Removes entries. All entries after the first removed one become optional, because the function
 * may now take another path. Their `since`, a position in the history, is renumbered.
 */
function dropEntries(run: Run, isDropped: (entry: Entry) => boolean): void {
  const history: Entry[] = [];
  /** For each old position, the new one. */
  const positions: number[] = [];
  let isOptional = false;
  for (const entry of run.history) {
    positions.push(history.length);
    if (isDropped(entry)) {
      isOptional = true;
      run.size -= entry.size;
    } else if (!isOptional) history.push(entry);
    else {
      const since = entry.since === undefined ? undefined : { since: positions[entry.since] };
      history.push({ ...entry, isOptional, ...since });
    }
  }
  run.history = history;
}
