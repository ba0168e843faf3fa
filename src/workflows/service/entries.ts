// The entries of a run's history, mostly the outcomes of steps and waits. The service runs no
// workflow code: a worker replays the workflow's function against the history, and appends what
// happens next. A wait is whatever the service itself ends, such as a sleep, a signal, a call of a
// command or a child run.

import { type Problem, problemSizeOf } from '../problems.ts';
import { undoPrefix } from './v1/keys.ts';

export { undoPrefix };

/** The bytes that are counted for an entry besides its name and value. */
export const entrySize = 128;

/** What a function can ask for. A `place` is the wait for a permit under a concurrency limit. */
export const kinds = ['step', 'sleep', 'signal', 'call', 'child', 'place'] as const;
/** One of `kinds`. */
export type Kind = (typeof kinds)[number];
/** An entry of these kinds is called a stop. After it, a run only undoes its steps. */
export const stopKinds = ['failure', 'cancel'] as const;
/**
 * Notes are entries that the function never gets. Each tells something about the name in its
 * `target`:
 *
 * - `lost`: an attempt may have taken effect, and its outcome is not in the history.
 * - `late`: an attempt has succeeded after it was given up. The note has its result.
 * - `unused`: the function has ended without its outcome.
 * - `reached`: the function has come to this name, even if the history has no entry of it.
 * - `unread`: the signal that this wait had taken is back in the queue, and the wait is open again.
 */
export const noteKinds = ['lost', 'late', 'unused', 'reached', 'unread'] as const;
/** One of `noteKinds`. */
export type NoteKind = (typeof noteKinds)[number];

/**
 * What has happened to one step or wait, which `name` identifies. A wait has one entry as it
 * begins, and one as it ends.
 */
export interface Change {
  /** Empty for a stop or a note. */
  readonly name: string;
  readonly kind: Kind | (typeof stopKinds)[number] | NoteKind;
  /** A step is `waiting` after a failed attempt, and `due` for the next. */
  readonly state: 'waiting' | 'due' | 'done' | 'failed';
  /**
   * Depends on the entry: a result, the input of a call or child, the details of a refusal, the
   * limit of a place, or the problem with which a child has failed. In a `failure`, it lists the
   * effects that a retry might forget. For notes, see docs/internals/workflows.md.
   */
  readonly value?: unknown;
  readonly error?: Problem | undefined;
  /**
   * The signal, service, workflow or place that is waited for, or the step that failed the run. In
   * the outcome of a wait with `signals`, it is the one that has come, and absent after a timeout.
   */
  readonly target?: string | undefined;
  /** In place of `target`: the wait is for the first of these signals. */
  readonly signals?: readonly string[] | undefined;
  /** Replaces `signals` while the code of the run's last worker lists others. */
  readonly presentSignals?: readonly string[] | undefined;
  /**
   * In the outcome of a wait: the `number` of its signal, which keeps the order if the signal is
   * requeued.
   */
  readonly signalNumber?: number | undefined;
  /**
   * The length of the history that the function had seen when it asked for this step. Absent if no
   * outcome lies between there and this entry.
   */
  readonly since?: number | undefined;
  readonly command?: string | undefined;
  /**
   * The version of the service from which the code has taken the command. Default: 1. In a stop,
   * the version of this service, from 3 on.
   */
  readonly version?: number | undefined;
  /** The key of a call, or the id of a child. */
  readonly key?: string | undefined;
  /**
   * When a wait ends. A worker may give `afterMs` instead. In an outcome from a worker, it is the
   * time that the function has got with it, before the service could give the entry its `atMs`.
   */
  readonly dueMs?: number | undefined;
  readonly afterMs?: number | undefined;
  readonly hasUndo?: boolean | undefined;
  /**
   * The most serious kind of effect that remains of a child that has failed, was cancelled or was
   * undone.
   */
  readonly left?: RemainingEffect['reason'] | 'nothing' | undefined;
  /** Why a child that has failed cannot be retried. */
  readonly obstacle?: string | undefined;
  /** Names the first thing that a retry of the failed child would keep. */
  readonly kept?: string | undefined;
  /** The failed child, or a run below it, has undone something. */
  readonly hasUndone?: boolean | undefined;
  /** In the note `reached` of a child: it had begun after something that was then undone. */
  readonly followsUndone?: boolean | undefined;
  readonly size: number;
}

/** A change as the history has it. */
export interface Entry extends Change {
  readonly atMs: number;
  /**
   * The function need not ask for this entry. It comes after something that a retry has removed, so
   * the function may take another way now. Notes are stored with this flag too.
   */
  readonly isOptional?: boolean;
}

/** Something that a run has done, or may have done, and that an administrator should know of. */
export interface RemainingEffect {
  /**
   * The name of the step, call or child. Absent if a worker may have begun a step without recording
   * which.
   */
  readonly name?: string | undefined;
  /**
   * - `no-undo`: it has taken effect, and has no undo.
   * - `not-undone`: it has taken effect, and its undo has failed or has not run.
   * - `unknown`: it may have taken effect. It timed out, was aborted, or was lost with its worker.
   *
   * A child that has not completed, or was undone, has the worst reason of what it has left.
   */
  readonly reason: 'no-undo' | 'not-undone' | 'unknown';
  /** The run of a child, as `WORKFLOW/ID`; the command of a call, as `SERVICE.NAME`. */
  readonly target?: string | undefined;
}

/** Whether a name is that of an undo. */
export function isUndo(name: string): boolean {
  return name.startsWith(undoPrefix);
}

/** The name of the step that an undo belongs to. Any other name stays as it is. */
export function stepOf(name: string): string {
  return isUndo(name) ? name.slice(undoPrefix.length) : name;
}

/** See `stopKinds`. */
export function isStop({ kind }: Change): boolean {
  return kind === 'failure' || kind === 'cancel';
}

/** See `noteKinds`. */
export function isNote(change: Change): boolean {
  return isEffectNote(change) || change.kind === 'reached' || change.kind === 'unread';
}

/** Whether an entry is a note that tells what a step, call or child has done. */
export function isEffectNote({ kind }: Change): boolean {
  return kind === 'lost' || kind === 'late' || kind === 'unused';
}

/** Whether an entry is the outcome of a step or wait. */
export function isOutcome(change: Change): boolean {
  return change.name !== '' && isFinal(change);
}

/** The signals that a wait is for; none for an entry of another kind. */
export function listedSignalsOf(
  wait: Pick<Change, 'kind' | 'target' | 'signals' | 'presentSignals'>,
): readonly string[] {
  const { kind, target, signals, presentSignals = signals } = wait;
  if (kind !== 'signal') return [];
  return presentSignals ?? (target === undefined ? [] : [target]);
}

/** Whether something of this kind can change the world outside of its run. */
export function hasEffect({ kind }: Pick<Change, 'kind'>): boolean {
  return kind === 'step' || kind === 'call' || kind === 'child';
}

/** Whether an entry is the outcome that the function gets. */
export function isFinal({ state }: Change): boolean {
  return state === 'done' || state === 'failed';
}

/**
 * Whether a step has succeeded with a result that could not be stored. The size shows this in the
 * histories of all releases, because every stored value counts some bytes, even `undefined`.
 */
export function lacksResult({ name, kind, state, size }: Change): boolean {
  return kind === 'step' && state === 'done' && size === sizeOf(name);
}

/** A note without a value. */
export function noteOf(kind: NoteKind, target: string | undefined, hasUndo?: boolean): Change {
  const size = sizeOf(target ?? '');
  return { name: '', kind, state: 'done', target, ...(hasUndo && { hasUndo }), size };
}

/** The bytes that an entry counts. */
export function sizeOf(name: string, valueSize = 0, error?: Problem): number {
  const errorSize = error === undefined ? 0 : problemSizeOf(error);
  return entrySize + name.length + valueSize + errorSize;
}
