// Decides whether a signal that was only lent (`loans.ts`) returns to the queue. It does not guess
// what a callback has done with it, but replays the function without that signal. If the function
// then gets just as far, and waits for the signal or ends in the same way, it has not acted on it.

import { must } from '../../base/assert.ts';
import { type Change, noteOf } from '../service/state.ts';
import { isSameValue } from '../values.ts';
import { changedInputOf } from './accounting.ts';
import { hasLost } from './listeners.ts';
import type { Loan } from './loans.ts';
import { Replay } from './replay.ts';
import { type Asked, signalsOf } from './tasks.ts';

/** How many signals return at one time, so that their notes fit into a write. */
export const returnedCountMax = 16;

/** The notes `unread` for the signals that are to return. Call it after `advance`. */
export async function unreadNotesOf(replay: Replay): Promise<Change[]> {
  const hasFailed = (replay.isOver && !replay.hasReturned) || replay.records.stop !== undefined;
  if (hasFailed || replay.mismatch() !== undefined) return [];
  for (;;) {
    const due = replay.waits.loans.due(replay.hasReturned).slice(0, returnedCountMax);
    const [first] = due;
    if (first === undefined) return [];
    // The later ones return too if they can, so that they do not overtake the first.
    for (const loans of due.length === 1 ? [due] : [due, [first]])
      if (await getsAsFarWithout(replay, loans)) return notesFor(replay, loans);
    replay.waits.loans.forget([first]);
  }
}

function notesFor(replay: Replay, loans: readonly Loan[]): Change[] {
  const mayBeRead = (loan: Loan): boolean =>
    !loan.isLost && loan.dueRound === undefined && hasBegunStepSince(replay, loan);
  const doubtful = replay.nextInput && loans.find(mayBeRead);
  if (doubtful === undefined) return loans.toReversed().map(unreadNoteOf);
  replay.waits.noteUnclear(
    `the wait "${doubtful.name}" has given the signal "${doubtful.signal}" to a callback, and the function continues as new without a sign that it has seen it. Act on the signal before flow.continueAsNew, or pass it on in the input`,
  );
  return [];
}

function unreadNoteOf({ name, isDeclined }: Loan): Change {
  return { ...noteOf('unread', name), ...(isDeclined && { value: true }) };
}

/** The work of such a step may have read what the callback has set, which no replay shows. */
function hasBegunStepSince({ effects }: Replay, loan: Loan): boolean {
  return effects.some(({ task, round }) => task.kind === 'step' && round >= loan.round);
}

async function getsAsFarWithout(replay: Replay, loans: readonly Loan[]): Promise<boolean> {
  const { signal, isLost, dueRound, isDeclined } = must(loans[0], 'a signal is to return');
  // A run that completes has used the signals of all waits that have lost no race.
  if (replay.result !== undefined && dueRound === undefined && !isLost) return false;
  const other = new Replay(replay.workflow, replay.script);
  other.version = replay.version;
  const names = new Set(loans.map(({ name }) => name));
  for (const entry of replay.records.entries)
    if (!names.has(entry.name) || entry.state !== 'done') other.note(entry);
  await other.advance();
  if (other.mismatch() !== undefined || changedInputOf(other) !== changedInputOf(replay))
    return false;
  if (dueRound === undefined) return other.hasReturned && endsAlike(replay, other);
  // These steps may be running, although the history lacks them.
  const earlier = [...replay.open.values()].filter(({ round }) => round < dueRound);
  if (other.isOver || !earlier.every(({ task }) => other.open.has(task.name))) return false;
  const wants = (asked: Asked): boolean =>
    signalsOf(asked.task).includes(signal) && !hasLost(asked);
  return isDeclined || [...other.open.values()].some(wants);
}

function endsAlike(one: Replay, other: Replay): boolean {
  const endOf = ({ result, nextInput }: Replay): unknown[] => [
    result === undefined,
    (result ?? nextInput)?.value,
  ];
  return isSameValue(endOf(one), endOf(other));
}
