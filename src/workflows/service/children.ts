// A run (one execution of a workflow) can start another as its child, with `flow.child`. Parent and
// child may lie in different partitions, so the parent sends the commands of this file as messages:
// to start the child, to undo (compensate) it, to cancel it, and to release it.
//
// When a failed parent is retried, it asks for its children again. The name in `flow.child` always
// stands for the same run of the child, so that run is resumed, and repeats nothing. If that would
// be unsafe, the parent gets a failure, whose reason is called an obstacle.
//
// A pinned child is exempt from retention limits, because its parent may still undo it.

import { kommanderProblem } from '../problems.ts';
import { hasRule } from './earlier/rules.ts';
import { keyBaseFrom } from './key-base.ts';
import {
  answerParent,
  type ChildCall,
  type ChildStart,
  type Release,
  releaseChildren,
  sendAnswer,
  sendRelease,
} from './messages.ts';
import { remainingEffectsOf } from './remaining-effects.ts';
import { keep, unretainRun } from './retention.ts';
import { hasFailedUndos, obstacleToRetry } from './retry-history.ts';
import { cancel, newRun, remove, resume } from './run-commands.ts';
import { type End, endRun, reopen, setStatus } from './runs.ts';
import { runAt } from './shard-runs.ts';
import { hasInput, shrunkObstacle } from './shrinking.ts';
import { isEnd, keyOf, limits, type Run, type RunName, type Turn } from './state.ts';

/** Starts a child, or resumes the run that an earlier history of the parent has started. */
export function startChild(turn: Turn, request: ChildStart): void {
  const existing = runAt(turn.shard, keyOf(request));
  if (existing !== undefined && hasInput(existing, request.input))
    return resumeChild(turn, existing, request);
  const obstacle = obstacleToNewRun(existing, request);
  if (obstacle !== undefined) return refuse(turn, request, `cannot run again: ${obstacle}`);
  if (existing !== undefined) remove(turn, existing);
  const run = newRun(turn, request);
  run.parent = request.parent;
  if (hasRule(turn.version, 'derivesKeys'))
    run.keyBase = keyBaseFrom(`${run.key} ${request.retryCount ?? 0}`);
  if (hasRule(turn.version, 'tracksHoldingAncestors') && request.holdingAncestors)
    run.holdingAncestors = request.holdingAncestors;
  if (hasRule(turn.version, 'keepsWithinRoom'))
    run.depth = Math.min((request.parentDepth ?? 0) + 1, limits.depthMax);
  if (request.hasUndo) run.isPinned = true;
  setStatus(turn, run, 'ready');
}

/**
 * Why the child must not start again. A new run has new idempotency keys, and so would repeat the
 * effects that the earlier one has left.
 */
function obstacleToNewRun(
  earlier: Run | undefined,
  { hasRun, force }: ChildStart,
): string | undefined {
  if (earlier !== undefined && !isEnd(earlier.status))
    return 'its earlier run, with another input, has not ended yet';
  if (force) return undefined;
  const advice = 'a retry with force starts it anew';
  if (earlier === undefined)
    return hasRun
      ? `its earlier run may have left effects, and is no longer kept; ${advice}`
      : undefined;
  if (earlier.status !== 'completed' && remainingEffectsOf(earlier).length === 0) return undefined;
  return `its input has changed, and its earlier run has left effects; ${advice}`;
}

/**
 * Handles a repeated start with the same input. A completed child answers again, a failed or
 * cancelled one is retried, and one that is still under way will answer the new request.
 */
function resumeChild(turn: Turn, run: Run, request: ChildStart): void {
  const { parent, hasUndo = false, force = false, followsUndone } = request;
  const retryOptions = { version: turn.version, isForced: force, followsUndone };
  const hasStopped = run.status === 'failed' || run.status === 'cancelled';
  if (hasStopped && run.isShrunk)
    return refuse(turn, request, `cannot be retried: ${shrunkObstacle}`);
  // `followsUndone`: the child had begun after a step of its parent that was then undone. Its
  // result may rely on that step, so even a completed child is checked.
  const mustCheckRetry = !force && (hasStopped || (run.status === 'completed' && followsUndone));
  const obstacle = mustCheckRetry ? obstacleToRetry(run, retryOptions) : undefined;
  if (obstacle !== undefined) return refuse(turn, request, `cannot be retried: ${obstacle}`);
  run.parent = parent;
  if (hasStopped) resume(turn, run, retryOptions);
  setPinned(turn, run, hasUndo);
  if (run.status === 'completed') answerParent(turn, run);
  if (!run.isStopping) return;
  // The child is still undoing its steps. `isToGoOn` makes `endOrResume` retry it afterwards.
  run.isToGoOn = true;
  run.isRetryForced = force;
  if (hasRule(turn.version, 'checksFollowers')) run.followsUndone = followsUndone;
}

/**
 * Ends a run as its worker asks. The exception is a child whose parent was retried while the child
 * still had undos to finish. It goes forward again at once, because reporting its old failure would
 * fail the parent's retry.
 */
export function endOrResume(turn: Turn, run: Run, end: End, resultSize: number): void {
  const { isToGoOn, isPinned = false, isRetryForced = false, followsUndone } = run;
  if (!isToGoOn) return endRun(turn, run, end, resultSize);
  run.isToGoOn = false;
  const retryOptions = { version: turn.version, isForced: isRetryForced, followsUndone };
  const resumes =
    !hasFailedUndos(run) && (isRetryForced || obstacleToRetry(run, retryOptions) === undefined);
  endRun(turn, run, { ...end, isKeptFromParent: resumes }, resultSize);
  if (!resumes) return;
  resume(turn, run, retryOptions);
  setPinned(turn, run, isPinned);
}

/** Has a completed child undo its steps. It answers when it is cancelled, or an undo fails. */
export function undoChild(turn: Turn, request: ChildCall): void {
  const run = runAt(turn.shard, keyOf(request));
  if (run === undefined) return refuse(turn, request, 'is no longer kept');
  if (run.isShrunk) return refuse(turn, request, `cannot be undone: ${shrunkObstacle}`);
  run.parent = request.parent;
  // Cancelling a run makes it undo its steps. If it has ended with failed undos, repeat those.
  if (run.status === 'completed') reopen(turn, run);
  if (!isEnd(run.status)) cancel(turn, run, {});
  else if (hasFailedUndos(run)) resume(turn, run, {});
  else answerParent(turn, run);
}

/** Cancels a child, because its parent has stopped or ended. */
export function abandon(turn: Turn, name: RunName): void {
  const run = runAt(turn.shard, keyOf(name));
  if (run !== undefined) cancel(turn, run, {});
}

/**
 * Unpins children that their parent will no longer undo, so that they can be dropped like other
 * runs. Their own pinned children are released in turn.
 */
export function release(turn: Turn, { workflow, ids }: Release): void {
  const children = ids.map((id) => ({ workflow, id }));
  for (const [at, child] of children.entries()) {
    const run = runAt(turn.shard, keyOf(child));
    if (!run?.isPinned || run.status !== 'completed') continue;
    setPinned(turn, run, false);
    // What one command may send is bounded, so the rest goes into another message.
    if (releaseChildren(turn, run)) return sendRelease(turn, children.slice(at + 1));
  }
}

/** An ended run leaves the retention lists, and `keep` puts it back unless it is pinned. */
function setPinned(turn: Turn, run: Run, isPinned: boolean): void {
  if (isEnd(run.status)) unretainRun(turn.shard, run);
  run.isPinned = isPinned;
  if (isEnd(run.status)) keep(turn, run);
}

function refuse(turn: Turn, { workflow, parent }: ChildCall, problem: string): void {
  const error = kommanderProblem('WORKFLOW_FAILED', `the child ${workflow} ${problem}`);
  sendAnswer(turn, { ...parent, state: 'failed', error });
}
