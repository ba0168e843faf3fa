// A workflow run has a queue of signals, each of which goes to one wait. But the workflow's
// function may not be awaiting that wait, as with
// `flow.waitFor('stop').then(() => { isStopped = true; })`, or after the wait has lost a
// `Promise.race`. Nobody can observe whether the function ever reads `isStopped`, and if it does
// not, a later wait needs the signal. So the signal is only lent to the wait (a `Loan`, see
// `loans.ts`).
//
// This file decides whether a lent signal goes back into the queue. It replays the function without
// the signal. If the function then gets just as far, and waits for the signal or ends in the same
// way, it has not acted on it. The history entry `unread` then requeues the signal.
//
// The function gets the outcomes of its steps and waits one at a time, and its reaction to each is
// a numbered round. A loan's `isLost` says that its wait had lost a race. Its `reaction` is set if
// that losing branch has reacted to the signal by asking for a step or wait: the request was either
// `declined`, or has `begun`.

import { must } from '../../base/assert.ts';
import { type Change, noteOf } from '../service/state.ts';
import { isSameValue } from '../values.ts';
import { changedInputOf } from './history-check.ts';
import { hasLost } from './listeners.ts';
import type { Loan } from './loans.ts';
import { Replay } from './replay.ts';
import { type RequestedTask, signalsOf } from './tasks.ts';

/** How many signals are requeued at a time, so that their history entries fit into one write. */
export const returnedCountMax = 16;

/** The history entries `unread` for the signals to requeue. Call it after `replay.advance()`. */
export async function unreadNotesOf(replay: Replay): Promise<Change[]> {
  const hasFailed = (replay.isFinished && !replay.hasReturned) || replay.records.stop !== undefined;
  if (hasFailed || replay.historyMismatch() !== undefined) return [];
  for (;;) {
    // A loan is due once the function has come back for its signal (in `dueRound`), or has ended.
    const due = replay.signalWaits.signalLoans
      .dueLoans(replay.hasReturned)
      .slice(0, returnedCountMax);
    const [first] = due;
    if (first === undefined) return [];
    // Try to requeue the later signals with the first, so that they do not overtake it, and failing
    // that the first alone. A signal on which work has begun can never be requeued.
    const isFirstOnly = due.length === 1 || due.some(({ reaction }) => reaction === 'begun');
    for (const loans of isFirstOnly ? [[first]] : [due, [first]])
      if (await getsAsFarWithout(replay, loans)) return notesFor(replay, loans);
    // The function has acted on the first signal, which therefore stays with its wait.
    replay.signalWaits.signalLoans.forget([first]);
  }
}

/**
 * The entries that requeue these signals. If the function may have acted on one of them after all,
 * there are none, and the run gets stuck instead.
 */
function notesFor(replay: Replay, loans: readonly Loan[]): Change[] {
  // `nextInput` is set if the function has ended with `flow.continueAsNew`.
  const mayHaveBeenRead = (loan: Loan): boolean =>
    replay.nextInput !== undefined &&
    !loan.isLost &&
    loan.dueRound === undefined &&
    hasBegunStepSince(replay, loan);
  const unclearLoan = loans.find((loan) => loan.reaction === 'begun' || mayHaveBeenRead(loan));
  if (unclearLoan === undefined) return loans.toReversed().map(unreadNoteOf);
  const next = unclearLoan.dueRound === undefined ? 'continues as new' : 'waits for it again';
  replay.signalWaits.noteStuckReason(
    `the wait "${unclearLoan.name}" has given the signal "${unclearLoan.signal}" to a callback or a branch, and the function ${next} without a sign that it has seen it. Let the function act on the signal first, or pass it on in the input of flow.continueAsNew`,
  );
  return [];
}

/** `value: true` records that the losing branch asked for a step or wait, and was refused. */
function unreadNoteOf({ name, reaction }: Loan): Change {
  return { ...noteOf('unread', name), ...(reaction === 'declined' && { value: true }) };
}

/** A step that began after the signal may have read what a callback set, which no replay shows. */
function hasBegunStepSince({ effects }: Replay, loan: Loan): boolean {
  return effects.some(({ task, round }) => task.kind === 'step' && round >= loan.round);
}

/**
 * Replays the function without these signals. True if it gets just as far, so has not used them.
 */
async function getsAsFarWithout(replay: Replay, loans: readonly Loan[]): Promise<boolean> {
  const { signal, isLost, dueRound, reaction } = must(loans[0], 'a signal is to return');
  // A run that completes has used its signals, except those that came to nothing in a lost race.
  const hadNoEffect = isLost && reaction !== 'begun';
  if (replay.result !== undefined && dueRound === undefined && !hadNoEffect) return false;
  const trialReplay = new Replay(replay.workflow, replay.script);
  trialReplay.version = replay.version;
  const names = new Set(loans.map(({ name }) => name));
  for (const entry of replay.records.entries)
    if (!names.has(entry.name) || entry.state !== 'done') trialReplay.addEntry(entry);
  await trialReplay.advance();
  // If the losing branch has begun work because of the signal, that work is in the history, so a
  // replay without the signal is expected to mismatch.
  if (reaction !== 'begun' && trialReplay.historyMismatch() !== undefined) return false;
  if (changedInputOf(trialReplay) !== changedInputOf(replay)) return false;
  if (dueRound === undefined) return trialReplay.hasReturned && endsAlike(replay, trialReplay);
  // The function has come back for the signal. The tasks that it had asked for before then (`open`
  // has those without an outcome) may be running, although the history lacks them. So the trial
  // must ask for them too, and must itself wait for the signal, unless the request was declined.
  const earlierTasks = [...replay.open.values()].filter(
    (requested) => requested.round < dueRound && !(reaction === 'begun' && hasLost(requested)),
  );
  if (trialReplay.isFinished || !earlierTasks.every(({ task }) => trialReplay.open.has(task.name)))
    return false;
  const awaitsSignal = (requested: RequestedTask): boolean =>
    signalsOf(requested.task).includes(signal) && !hasLost(requested);
  return reaction === 'declined' || [...trialReplay.open.values()].some(awaitsSignal);
}

function endsAlike(one: Replay, trialReplay: Replay): boolean {
  const endOf = ({ result, nextInput }: Replay): unknown[] => [
    result === undefined,
    (result ?? nextInput)?.value,
  ];
  return isSameValue(endOf(one), endOf(trialReplay));
}
