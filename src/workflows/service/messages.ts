// A command of the workflow service changes only one shard, so a run reaches everything else by
// messages, each of which runs a command exactly once. This file sends them: calls of other
// services' commands, requests to child runs, answers to the parent run, and requests under a limit
// of concurrency. A request carries the `Address` of the wait that is to get the answer.

import { kommanderProblem, type Problem, problemOf } from '../problems.ts';
import { hasRule } from './earlier/rules.ts';
import { type Change, type Entry, isStop, isUndo } from './entries.ts';
import { remainingEffectsOf, worstReasonOf } from './remaining-effects.ts';
import { firstKeptOf, obstacleToRetry } from './retry-history.ts';
import {
  type Address,
  isEnd,
  keyOf,
  limits,
  nameOf,
  type Run,
  type RunName,
  serviceName,
  shardOf,
  type Turn,
} from './state.ts';

/**
 * How a wait has ended. An outcome that is `done` has an `error` if its result could not be sent.
 */
export interface WaitOutcome
  extends Pick<Change, 'value' | 'error' | 'left' | 'obstacle' | 'kept' | 'hasUndone'> {
  readonly state: 'done' | 'failed';
}

/** An outcome on its way to a wait. */
export interface AddressedOutcome extends Address, WaitOutcome {
  /** The child that answers, if it is kept until its parent releases it. */
  readonly pinned?: RunName | undefined;
  /**
   * The child that answers, as `WORKFLOW/ID`. Unlike the `stamp` of the address, which identifies
   * one history of the parent, it stays valid after the parent was retried or has continued as new.
   */
  readonly child?: string | undefined;
}

/** A child, and the wait that gets its answer. */
export interface ChildCall extends RunName {
  readonly parent: Address;
}

/** Starts a child, or resumes it after its parent was retried. */
export interface ChildStart extends ChildCall {
  readonly input: unknown;
  readonly hasUndo?: boolean | undefined;
  /** The child has run before and may have left effects, which a new run would repeat. */
  readonly hasRun?: boolean | undefined;
  readonly force?: boolean | undefined;
  /** How often a retry has asked for the child again. It seeds a new run's idempotency keys. */
  readonly retryCount?: number | undefined;
  /** The child had begun after something that was then undone, so it must keep nothing. */
  readonly followsUndone?: boolean | undefined;
  readonly holdingAncestors?: readonly string[];
  /** From version 7 on, if the parent is a child too. */
  readonly parentDepth?: number;
}

/** Completed children of one workflow and shard that their parent will no longer undo. */
export interface Release {
  readonly shard: string;
  readonly workflow: string;
  readonly ids: readonly string[];
}

/** Asks for a place under a limit of concurrency. */
export interface Entering {
  readonly place: string;
  readonly limit: number;
  readonly from: Address;
  readonly holdingAncestors?: readonly string[];
}

/** Gives a place back, or leaves its queue. */
export interface Leaving {
  readonly place: string;
  readonly run: string;
}

/** The `error` in the entry of a call or child that is `done` without its result. */
export const resultUnavailable: Problem = kommanderProblem(
  'RESULT_UNAVAILABLE',
  'it has taken effect, but its result is not data, or is too large for a message',
);

/** The most ids in one `Release`, so that it fits into a message. */
const releasedCountMax = 1_000;

/**
 * Sends the message that begins a call or a child, or that asks for a place. @returns why it cannot
 * be sent
 */
export function sendMessageForWait(turn: Turn, run: Run, wait: Entry): Problem | undefined {
  const { name, kind, target = '', command = '', key = '', version = 1, value: input } = wait;
  const from = { run: run.key, stamp: run.stamp, name };
  try {
    if (kind === 'call') {
      const address = { service: target, command, key, _version: version };
      turn.context.send(address, input, { onReply: 'reply', tag: from });
    } else if (kind === 'child') sendToChild(turn, run, wait, from);
    else if (kind === 'place') {
      // A run that has continued as new may have another `concurrencyKey` now.
      if (run.place !== target) leavePlace(turn, run);
      const { holdingAncestors } = run;
      sendToWorkflowService(turn, 'enter', target, {
        place: target,
        limit: Number(input),
        from,
        ...(holdingAncestors && { holdingAncestors }),
      });
      run.place = target;
    }
    return undefined;
  } catch (error) {
    return kommanderProblem('INVALID_ARGUMENT', problemOf(error).message);
  }
}

function sendToChild(turn: Turn, run: Run, wait: Entry, parent: Address): void {
  const child = childOf(wait);
  if (isUndo(wait.name))
    return sendToWorkflowService(turn, 'undoChild', keyOf(child), { ...child, parent });
  // The child must learn whether this run has asked for it before. Only a retried run can have done
  // so, and its `stamp` (the id of its history) then differs from the initial one. A retry leaves
  // notes (bookkeeping entries) about the child: `lost` if it may have left effects, and one
  // `reached` for each retry.
  const wasRetried = run.stamp !== (run.continuation ?? run).uid;
  const notes = wasRetried ? run.history.filter(({ target }) => target === wait.name) : [];
  const hasRun = notes.some(({ kind }) => kind === 'lost');
  const retries = notes.filter(({ kind }) => kind === 'reached');
  const holding = [...(run.holdingAncestors ?? []), ...(run.place === undefined ? [] : [run.key])];
  const holdingAncestors = hasRule(turn.version, 'tracksHoldingAncestors')
    ? holding.slice(-limits.holdingAncestorsMax)
    : [];
  sendToWorkflowService(turn, 'startChild', keyOf(child), {
    ...child,
    parent,
    input: wait.value,
    ...(wait.hasUndo && { hasUndo: true }),
    ...(hasRun && { hasRun }),
    ...(run.isRetryForced && { force: true }),
    ...(retries.length > 0 && { retryCount: retries.length }),
    ...(retries.at(-1)?.followsUndone && { followsUndone: true }),
    ...(holdingAncestors.length > 0 && { holdingAncestors }),
    ...(run.depth !== undefined && { parentDepth: run.depth }),
  });
}

/** Cancels the children that a run waits for, once. Each answers when it has ended. */
export function stopChildren(turn: Turn, run: Run): void {
  if (run.hasStoppedChildren) return;
  for (const wait of run.waits ?? []) {
    if (wait.kind !== 'child' || isUndo(wait.name)) continue;
    const child = childOf(wait);
    sendToWorkflowService(turn, 'abandon', keyOf(child), child);
    run.hasStoppedChildren = true;
  }
}

/** Unpins the children that a run could have undone. @returns whether it had any */
export function releaseChildren(turn: Turn, { history }: Run): boolean {
  const children = history
    .filter(({ kind, state, hasUndo }) => kind === 'child' && state === 'waiting' && hasUndo)
    .map(childOf);
  if (children.length === 0) return false;
  // One message for each child could exceed what a command may send.
  const groups = Map.groupBy(children, (child) => `${shardOf(keyOf(child))} ${child.workflow}`);
  for (const group of groups.values())
    while (group.length > 0) sendRelease(turn, group.splice(0, releasedCountMax));
  return true;
}

/** @param children of one workflow and shard */
export function sendRelease(turn: Turn, children: readonly RunName[]): void {
  const [first] = children;
  if (first === undefined) return;
  const ids = children.map(({ id }) => id);
  const key = keyOf(first);
  sendToWorkflowService(turn, 'release', key, {
    shard: shardOf(key),
    workflow: first.workflow,
    ids,
  });
}

/** Frees the place that a run holds or awaits, if any. */
export function leavePlace(turn: Turn, run: Run): void {
  const { key, place } = run;
  if (place === undefined) return;
  sendToWorkflowService(turn, 'leave', place, { place, run: key });
  run.place = undefined;
}

/** Tells the parent of a run, if it has one, how the run has ended. */
export function answerParent(turn: Turn, run: Run): void {
  if (run.parent === undefined) return;
  const address = { ...run.parent, child: run.key };
  if (run.status !== 'completed')
    return sendAnswer(turn, { ...address, ...outcomeOfStopped(turn, run, isUndo(address.name)) });
  const done = {
    ...address,
    state: 'done',
    ...(run.isPinned && { pinned: nameOf(run.key) }),
  } as const;
  try {
    sendAnswer(turn, { ...done, value: run.result });
  } catch {
    // The result is too large for a message.
    sendAnswer(turn, { ...done, error: resultUnavailable });
  }
}

/**
 * Runs `change` on a run's history. If the run is a child that has already told its parent which
 * effects it has left, and `change` alters that answer, it tells the parent again.
 */
export function keepingParentInformed(turn: Turn, run: Run, change: () => unknown): void {
  const hasAnsweredParent =
    run.parent !== undefined && isEnd(run.status) && run.status !== 'completed';
  const before = hasAnsweredParent ? worstReasonOf(remainingEffectsOf(run)) : undefined;
  change();
  if (hasAnsweredParent && worstReasonOf(remainingEffectsOf(run)) !== before)
    answerParent(turn, run);
}

/**
 * The answer of a child that has failed or was cancelled. `left` is the most serious kind of side
 * effect that it has left behind, and `obstacle` says why it could not be retried safely.
 */
function outcomeOfStopped({ version }: Turn, run: Run, isAnswerToUndo: boolean): WaitOutcome {
  const left = worstReasonOf(remainingEffectsOf(run));
  const obstacle = obstacleToRetry(run, { version });
  const hasUndone = run.history.some((entry) => isUndo(entry.name) || entry.hasUndone);
  // The parent also gets what it needs to judge its own retry.
  const forRetry = hasRule(version, 'checksFollowers') && {
    obstacle,
    kept: firstKeptOf(run, version),
    hasUndone,
  };
  // A child is undone by cancelling it, so for an undo this status means success.
  if (isAnswerToUndo && run.status === 'cancelled') return { state: 'done', left, ...forRetry };
  const { workflow, id } = nameOf(run.key);
  const what = run.status === 'failed' ? `has failed: ${run.error}` : 'was cancelled';
  const error = {
    ...kommanderProblem('WORKFLOW_FAILED', `the child ${workflow} ${what}`),
    fields: { workflow, runId: id, runStatus: run.status },
  };
  const value = run.history.find(isStop)?.error;
  return { state: 'failed', error, value, left, obstacle, ...forRetry };
}

/** Sends an outcome to its wait. */
export function sendAnswer(turn: Turn, answer: AddressedOutcome): void {
  sendToWorkflowService(turn, 'answer', answer.run, answer);
}

function childOf({ target: workflow = '', key: id = '' }: Entry): RunName {
  return { workflow, id };
}

interface InternalInputs {
  startChild: ChildStart;
  undoChild: ChildCall;
  abandon: RunName;
  release: Release;
  answer: AddressedOutcome;
  enter: Entering;
  leave: Leaving;
  confirmPlace: Leaving;
}

/** Sends a command to the shard of `subject`: the key of a run, or the name of a place. */
export function sendToWorkflowService<Name extends keyof InternalInputs>(
  { context }: Turn,
  command: Name,
  subject: string,
  input: InternalInputs[Name],
): void {
  const address: { service: string; command: string; key: string } = {
    service: serviceName,
    command,
    key: shardOf(subject),
  };
  context.send(address, input);
}
