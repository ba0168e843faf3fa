// The service that stores workflow runs sees only their histories, not their code. This file
// answers the questions that need both, from an `Invocation` of the workflow's function. Which
// effects (steps, calls and children) would make a retry unsafe? Which results were never used?
// What was not undone? Has an input changed? The answers go into the history, where the service
// needs them, or into the report of `workflows.check`.

import { isBug, isInDoubt } from '../problems.ts';
import { hasEffect, isUndo, undoPrefix } from '../service/entries.ts';
import { accountsOf, reasonOf } from '../service/remaining-effects.ts';
import { isSameValue } from '../service/values.ts';
import type { Invocation } from './invocation.ts';
import { isUnheard } from './races/traces.ts';
import type { Task } from './tasks.ts';

/** One name is enough to refuse a retry, and a few tell the operator where to look. */
const sequelsMax = 10;

/**
 * A retry runs the failed step again, and so replaces its outcome. That is unsafe if the function
 * has already acted on that outcome, say with a refund in a `catch`. This lists such sequels: the
 * effects without an undo that the function has begun since it got an outcome that a retry would
 * replace. Nobody can tell a refund from a harmless notification, so all of them count.
 */
export function sequelsOf(invocation: Invocation): string[] {
  const fromRound = firstReplacedRound(invocation);
  return invocation.effects
    .filter(
      ({ task, round }) => round >= fromRound && !task.undo && mayHaveEffect(invocation, task),
    )
    .slice(0, sequelsMax)
    .map(({ task }) => task.name);
}

/**
 * The first round whose outcome a retry would replace; Infinity if there is none. `target` is the
 * step or wait that a retry runs again.
 */
function firstReplacedRound({ failure, thrown, effects, outcomeRounds }: Invocation): number {
  const { target } = failure ?? {};
  if (target !== undefined) return outcomeRounds.get(target) ?? Infinity;
  if (thrown === undefined || failure !== thrown || isBug(thrown.error)) return Infinity;
  // The function has decided to fail, perhaps because of the result of a step with an undo, which a
  // retry will run again. From its version 3 on, the service sees that by itself.
  const undoableEffects = effects.filter(({ task }) => task.undo !== undefined);
  return Math.min(...undoableEffects.map(({ task }) => outcomeRounds.get(task.name) ?? Infinity));
}

/**
 * The timeout or caught error at which the function has thrown an error of its own, if a retry has
 * kept it. That retry would achieve nothing unless it drops this outcome too.
 */
export function keptSetbackOf(invocation: Invocation, keptLength = 0): string | undefined {
  const { failure, thrown, outcomeRounds, records } = invocation;
  if (thrown === undefined || failure !== thrown) return undefined;
  if (thrown.target !== undefined || isBug(thrown.error)) return undefined;
  const last = records.get([...outcomeRounds.keys()].at(-1) ?? '');
  if (last === undefined || last.position >= keptLength) return undefined;
  const hasTimedOut = last.first.signals !== undefined && last.entry.target === undefined;
  return hasTimedOut || last.entry.state === 'failed' ? last.entry.name : undefined;
}

function mayHaveEffect({ records, tasksToStart }: Invocation, task: Task): boolean {
  const entry = records.get(task.name)?.entry;
  if (entry === undefined)
    return !tasksToStart.has(task) || records.interruptedSteps.has(task.name);
  if (entry.state !== 'failed') return true;
  return task.kind === 'child' ? entry.left !== 'nothing' : isInDoubt(entry.error);
}

/**
 * What has taken effect although the function has returned without its result: it has lost a race,
 * or the function has taken another way after a retry.
 *
 * @param removed the names that the code has dropped on purpose
 */
export function unusedEffectsOf(invocation: Invocation, removed: readonly string[] = []): string[] {
  const { records, effects, outcomeRounds } = invocation;
  // The effects whose promises have led only into races that they lost.
  const losers = new Set<string>();
  for (const { task, pendingResult } of effects)
    if (isUnheard(pendingResult.trace)) losers.add(task.name);
  const unused: string[] = [];
  for (const entry of records.entries) {
    const { name, state } = entry;
    if (!hasEffect(entry) || state !== 'done' || isUndo(name)) continue;
    if (losers.has(name) || !(outcomeRounds.has(name) || removed.includes(name))) unused.push(name);
  }
  return unused;
}

/** A sentence for each effect that should have been undone, and whose undo has not been tried. */
export function untriedUndosOf({ records }: Invocation): string[] {
  return [...accountsOf(records.entries)].flatMap(([name, account]) => {
    if (!account.hasUndo || account.childRemainder !== undefined || records.has(undoPrefix + name))
      return [];
    const reason = reasonOf(account, false);
    if (reason === undefined) return [];
    return reason === 'unknown'
      ? `"${name}" may have taken effect, and is not undone`
      : `"${name}" is not undone, because the code no longer has its undo`;
  });
}

/** Names a call or child that the code would now send differently from how it was sent. */
export function changedInputOf({ records, effects }: Invocation): string | undefined {
  for (const { task } of effects) {
    const { name, kind, wait } = task;
    const sent = records.get(name)?.first;
    // An entry that a retry has kept (`isOptional`) is exempt: its input may come from a step that
    // has run again.
    if (wait === undefined || sent?.state !== 'waiting' || sent.isOptional) continue;
    const isSame = sent.target === wait.target && sent.command === wait.command;
    if (isSame && isSameValue(sent.value, wait.value)) continue;
    const other = isSame ? 'input' : kind === 'call' ? 'command' : 'workflow';
    return `the ${kind} "${name}" has run with another ${other} than the code gives it now. It will not run again, and its undo gets what was sent. Make sure that the rest of the function fits that, or compute the input in a step`;
  }
  return undefined;
}

/** Names an undo that a cancellation may skip, because the history tells the service of none. */
export function addedUndoOf({ records, effects }: Invocation): string | undefined {
  if (records.stop || records.entries.some(({ hasUndo }) => hasUndo)) return undefined;
  const { task } = effects.find(({ task }) => task.undo && records.successOf(task.name)) ?? {};
  if (task === undefined) return undefined;
  return `the ${task.kind} "${task.name}" has run before it had its undo, and nothing else in the run had one. The run can go on, and a failure runs the new undo, but a cancellation may end it without. If it is cancelled, also with its parent, undo by hand what it lists as remaining`;
}

/** Whether two invocations have ended in the same way. */
export function endsAlike(one: Invocation, other: Invocation): boolean {
  const endOf = ({ result, nextInput, failure }: Invocation): unknown[] => [
    result && [result.value],
    nextInput && [nextInput.value],
    failure?.error.message,
  ];
  return isSameValue(endOf(one), endOf(other));
}
