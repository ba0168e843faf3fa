// Tells which effects of steps, calls and children a workflow run has left behind: those that took
// place, or may have, and that no undo has reverted. For each, `accountsOf` folds its entries and
// notes into an account, and `reasonOf` judges that account. It needs no code of the workflow, so
// it also serves runs that were cancelled with force.

import { isInDoubt } from '../problems.ts';
import {
  type Change,
  hasEffect,
  isEffectNote,
  isFinal,
  isUndo,
  type RemainingEffect,
  stepOf,
} from './entries.ts';
import { isEnd, type Run } from './state.ts';

/** What is known of the effect of one step, call or child. */
export interface EffectAccount {
  target: string | undefined;
  hasUndo: boolean;
  /** The step, call or child has succeeded, so its effect has taken place. */
  hasSucceeded: boolean;
  /** An attempt may have succeeded unseen. */
  isIndeterminate: boolean;
  /** A call or child has been sent, and has not answered. */
  isOpen: boolean;
  /** The function has continued without its result. */
  isUnused: boolean;
  isUndone: boolean;
  /** What a child has reported of its own remaining effects. */
  childRemainder: Change['left'];
}

/**
 * The accounts by name, in the order of the history. The key `undefined` stands for an unidentified
 * step that a failed worker may have begun.
 */
export function accountsOf(history: readonly Change[]): Map<string | undefined, EffectAccount> {
  const accounts = new Map<string | undefined, EffectAccount>();
  for (const entry of history) {
    if (!hasEffect(entry) && !isEffectNote(entry)) continue;
    const subject = isEffectNote(entry) ? entry.target : entry.name;
    const name = subject && stepOf(subject);
    const account = accounts.get(name) ?? newAccount();
    accounts.set(name, account);
    if (subject !== undefined && isUndo(subject)) recordUndo(account, entry);
    else recordEntry(account, entry);
  }
  return accounts;
}

/**
 * The effects that remain of a run's present history. If its function has returned, an effect
 * counts only if the function has not used its result, because the others are what the run was
 * meant to do.
 */
export function effectsIn(history: readonly Change[], hasReturned: boolean): RemainingEffect[] {
  return [...accountsOf(history)].flatMap(([name, account]) => {
    const reason = reasonOf(account, hasReturned);
    const { target } = account;
    return reason === undefined ? [] : { name, reason, ...(target && { target }) };
  });
}

/** The effects whose results a function has used, and that a failure would now undo. */
export function usedEffectsIn(history: readonly Change[]): RemainingEffect[] {
  const unused = new Set(effectsIn(history, true).map(({ name }) => name));
  return effectsIn(history, false).filter(
    ({ name, reason }) => reason === 'not-undone' && !unused.has(name),
  );
}

/** What remains of a run that has ended. */
export function remainingEffectsOf(run: Run): RemainingEffect[] {
  const { history, status, continuation } = run;
  const present = effectsIn(history, status === 'completed');
  return [...(continuation?.remaining ?? []), ...beyondUndoIn(run), ...present];
}

function beyondUndoIn({ status, continuation }: Run): readonly RemainingEffect[] {
  return status === 'completed' ? [] : (continuation?.beyondUndo ?? []);
}

/** The most serious reason among the effects that a child has left. Its parent gets only that. */
export function worstReasonOf(remaining: readonly RemainingEffect[]): NonNullable<Change['left']> {
  const has = (reason: string): boolean => remaining.some((each) => each.reason === reason);
  return (['not-undone', 'unknown', 'no-undo'] as const).find(has) ?? 'nothing';
}

/**
 * Whether a run needs an administrator. Only effects with an undo count, because an undo is how the
 * code says that an effect matters. What a child has left is reported by the child itself.
 */
export function isUnsettled(run: Run): boolean {
  const { history, status, continuation } = run;
  if (continuation?.unsettled?.length) return true;
  if (!isEnd(status)) return false;
  return beyondUndoIn(run).length > 0 || unsettledIn(history, status === 'completed').length > 0;
}

/** `Continuation.unsettled` of a run that continues as new. Version 3 has not stored it. */
export function carriedUnsettledOf({ history, continuation }: Run): string[] {
  const known = continuation?.remaining.filter(({ reason }) => reason === 'not-undone') ?? [];
  const earlier = continuation?.unsettled ?? known.map(({ name = '', target = name }) => target);
  return [...earlier, ...unsettledIn(history, true)];
}

function unsettledIn(history: readonly Change[], hasReturned: boolean): string[] {
  if (!history.some(({ hasUndo }) => hasUndo)) return [];
  return [...accountsOf(history)].flatMap(([name = '', account]) => {
    const isOwn = account.hasUndo && account.childRemainder === undefined;
    return isOwn && reasonOf(account, hasReturned) !== undefined ? (account.target ?? name) : [];
  });
}

/** Why an effect remains; undefined if it does not. */
export function reasonOf(
  account: EffectAccount,
  hasReturned: boolean,
): RemainingEffect['reason'] | undefined {
  const { hasSucceeded, isUndone, childRemainder } = account;
  if (hasSucceeded && !isUndone) {
    if (hasReturned && !account.isUnused) return undefined;
    return account.hasUndo ? 'not-undone' : 'no-undo';
  }
  if (!hasSucceeded && (account.isIndeterminate || account.isOpen)) return 'unknown';
  return childRemainder === 'nothing' ? undefined : childRemainder;
}

/** The run of a child, or the command of a call, from the entry that begins it. */
export function targetOf({ kind, state, target, command, key }: Change): string | undefined {
  if (state !== 'waiting') return undefined;
  if (kind === 'child') return `${target}/${key}`;
  return kind === 'call' ? `${target}.${command}` : undefined;
}

function newAccount(): EffectAccount {
  return {
    target: undefined,
    hasUndo: false,
    hasSucceeded: false,
    isIndeterminate: false,
    isOpen: false,
    isUnused: false,
    isUndone: false,
    childRemainder: undefined,
  };
}

function recordEntry(account: EffectAccount, entry: Change): void {
  const { kind, state, error } = entry;
  account.hasUndo ||= entry.hasUndo === true;
  account.target ??= targetOf(entry);
  if (kind === 'lost') account.isIndeterminate = true;
  else if (kind === 'unused') account.isUnused = true;
  else if (kind === 'late') {
    account.isUnused ||= !account.hasSucceeded;
    account.hasSucceeded = true;
  } else if (state === 'done') {
    account.hasSucceeded = true;
    account.isUnused = false;
  } else if (kind === 'step') account.isIndeterminate ||= isInDoubt(error);
  if (kind === 'call' || kind === 'child') account.isOpen = !isFinal(entry);
  if (kind === 'child' && state === 'failed') recordFailedChild(account, entry);
}

function recordFailedChild(account: EffectAccount, { left, error }: Change): void {
  if (left !== undefined) {
    account.childRemainder = left;
    account.isIndeterminate = false;
  } else if (error?.code === 'WORKFLOW_FAILED') {
    // Version 1 of the service did not report a failed child's remaining effects.
    account.isIndeterminate = true;
  }
}

function recordUndo(account: EffectAccount, { kind, state, left }: Change): void {
  if (kind === 'lost' || state !== 'done') return;
  account.isUndone = true;
  account.childRemainder = left;
}
