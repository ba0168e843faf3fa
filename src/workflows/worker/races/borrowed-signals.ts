// Decides whether a signal that was only lent to a wait (`loans.ts`) goes back into the run's
// queue. It replays the function without the signal. If the function then gets just as far, and
// waits for the signal or ends in the same way, it has not acted on it. The history entry `unread`
// then requeues the signal.

import { must } from '../../../base/assert.ts';
import { type Change, noteOf } from '../../service/entries.ts';
import { changedInputOf, endsAlike } from '../history-check.ts';
import type { Invocation } from '../invocation.ts';
import type { Replay } from '../replay.ts';
import { hasLost, type RequestedTask, signalsOf } from '../tasks.ts';
import type { Loan } from './loans.ts';

/** How many signals are requeued at a time, so that their history entries fit into one write. */
export const returnedCountMax = 16;

/** The history entries `unread` for the signals to requeue. Call it after `replay.advance()`. */
export async function unreadNotesOf(replay: Replay): Promise<Change[]> {
  const { invocation } = replay;
  const { isFinished, hasReturned, signalWaits } = invocation;
  const hasFailed = (isFinished && !hasReturned) || replay.records.stop !== undefined;
  if (hasFailed || invocation.historyMismatch() !== undefined) return [];
  for (;;) {
    const due = signalWaits.loans.dueLoans(hasReturned).slice(0, returnedCountMax);
    const [first] = due;
    if (first === undefined) return [];
    // Try to requeue the later signals with the first, so that they do not overtake it, and failing
    // that the first alone. A signal on which work has begun can never be requeued.
    const isFirstOnly = due.length === 1 || due.some(({ reaction }) => reaction === 'begun');
    for (const loans of isFirstOnly ? [[first]] : [due, [first]])
      if (await getsAsFarWithout(replay, loans)) return notesFor(invocation, loans);
    // The function has acted on the first signal, which therefore stays with its wait.
    signalWaits.loans.forget([first]);
  }
}

/**
 * The entries that requeue these signals. If the function may have acted on one of them after all,
 * there are none, and the run gets stuck instead.
 */
function notesFor(invocation: Invocation, loans: readonly Loan[]): Change[] {
  // A step that began after the signal may have read what a callback set, which no replay shows.
  const mayHaveBeenRead = (loan: Loan): boolean =>
    invocation.nextInput !== undefined &&
    !loan.isLost &&
    loan.dueRound === undefined &&
    invocation.effects.some(({ task, round }) => task.kind === 'step' && round >= loan.round);
  const unclearLoan = loans.find((loan) => loan.reaction === 'begun' || mayHaveBeenRead(loan));
  if (unclearLoan === undefined) return loans.toReversed().map(unreadNoteOf);
  const [next, remedy] =
    unclearLoan.dueRound === undefined
      ? ['continues as new', 'passes it on in the input of flow.continueAsNew']
      : ['waits for it again', 'does without the second wait'];
  invocation.signalWaits.stuckReason ??= `the wait "${unclearLoan.name}" has given the signal "${unclearLoan.signal}" to a callback or a branch, and the function ${next} without a sign that it has seen it. Deploy code that acts on the signal first or ${remedy}, or cancel the run`;
  return [];
}

/** `value: true` records that the losing branch asked for a step or wait, and was refused. */
function unreadNoteOf({ name, reaction }: Loan): Change {
  return { ...noteOf('unread', name), ...(reaction === 'declined' && { value: true }) };
}

/** Whether the function gets just as far without these signals, and so has not used them. */
async function getsAsFarWithout(replay: Replay, loans: readonly Loan[]): Promise<boolean> {
  const { invocation, records } = replay;
  const { signal, isLost, dueRound, reaction } = must(loans[0], 'a signal is to return');
  // A run that completes has used its signals, except those that came to nothing in a lost race.
  const hadNoEffect = isLost && reaction !== 'begun';
  if (invocation.result !== undefined && dueRound === undefined && !hadNoEffect) return false;
  const names = new Set(loans.map(({ name }) => name));
  const trial = await replay.trial(
    records.entries.filter(({ name, state }) => !names.has(name) || state !== 'done'),
  );
  // If the losing branch has begun work because of the signal, that work is in the history, so a
  // replay without the signal is expected to mismatch.
  if (reaction !== 'begun' && trial.historyMismatch() !== undefined) return false;
  if (changedInputOf(trial) !== changedInputOf(invocation)) return false;
  if (dueRound === undefined) return trial.hasReturned && endsAlike(invocation, trial);
  // The function has come back for the signal. The tasks that it had asked for before then (`open`
  // has those without an outcome) may be running, although the history lacks them. So the trial
  // must ask for them too, and must itself wait for the signal, unless the request was declined.
  const earlierTasks = [...invocation.open.values()].filter(
    (requested) => requested.round < dueRound && !(reaction === 'begun' && hasLost(requested)),
  );
  if (trial.isFinished || !earlierTasks.every(({ task }) => trial.open.has(task.name)))
    return false;
  const awaitsSignal = (requested: RequestedTask): boolean =>
    signalsOf(requested.task).includes(signal) && !hasLost(requested);
  return reaction === 'declined' || [...trial.open.values()].some(awaitsSignal);
}
