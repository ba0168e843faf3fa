// Shrinks an ended run that needs an administrator to what they need to settle it by hand. Every
// entry stays, so the run's steps and remaining effects do too. But its large values go, except
// those of the effects that should have been undone. Its function cannot be replayed without them,
// so no worker gets the run again.

import { type Entry, isEffectNote, isStop, sizeOf, stepOf } from './entries.ts';
import { inputHashOf } from './ids.ts';
import { accountsOf, reasonOf } from './remaining-effects.ts';
import type { Run } from './state.ts';
import { isSameValue, storableCopy } from './values.ts';

/** Logs are replayed with these numbers, so they change only with a new version of the service. */
const shrinkLimits = {
  /** Values up to these bytes stay, because they are mostly ids, which help to settle a run. */
  valueSizeMax: 256,
  inputSizeMax: 4_096,
  /** A run that would lose less than this share stays whole, and so can still be retried. */
  gainShareMin: 1 / 4,
} as const;

/** Why a shrunk run is not retried. */
export const shrunkObstacle =
  'its large values were dropped to make room, so its function cannot run again. Undo by hand what remains of it, and then remove it';

/** What stands for a value that was dropped. */
const droppedText = '(dropped to make room)';
const droppedSize = storableCopy('the text', droppedText).size;

/** A copy of the run without its large values; undefined if that would gain too little. */
export function shrunkCopyOf(run: Run): Run | undefined {
  const { valueSizeMax, inputSizeMax, gainShareMin } = shrinkLimits;
  const { continuation, progress, signals } = run;
  const accounts = accountsOf(run.history);
  const copy: Run = { ...run, isShrunk: true };
  function isNeeded(entry: Entry): boolean {
    const account = accounts.get(stepOf((isEffectNote(entry) ? entry.target : entry.name) ?? ''));
    const remains = account?.hasUndo && reasonOf(account, run.status === 'completed');
    return isStop(entry) || Boolean(remains);
  }
  function drop(size: number): number {
    copy.size -= size - droppedSize;
    return droppedSize;
  }
  copy.history = run.history.map((entry) => {
    const valueSize = entry.size - sizeOf(entry.name, 0, entry.error);
    if (entry.value === undefined || valueSize <= valueSizeMax) return entry;
    // An open wait is the same object as its entry.
    if (isNeeded(entry) || run.waits?.includes(entry)) return entry;
    return { ...entry, value: droppedText, size: entry.size - valueSize + drop(valueSize) };
  });
  if (signals !== undefined)
    copy.signals = signals.map((signal) =>
      signal.size <= sizeOf(signal.name, valueSizeMax)
        ? signal
        : { ...signal, value: droppedText, size: drop(signal.size) },
    );
  if (progress !== undefined && progress.size > valueSizeMax)
    copy.progress = { value: droppedText, size: drop(progress.size) };
  if (continuation !== undefined && continuation.inputSize > inputSizeMax) {
    const inputSize = drop(continuation.inputSize);
    copy.continuation = { ...continuation, input: droppedText, inputSize };
  }
  if (run.inputSize > inputSizeMax) {
    copy.inputHash = inputHashOf(run.input);
    copy.input = droppedText;
    copy.inputSize = drop(run.inputSize);
  }
  return run.size - copy.size >= gainShareMin * run.size ? copy : undefined;
}

/** Whether a run was started with this input. */
export function hasInput({ input, inputHash }: Run, given: unknown): boolean {
  if (inputHash === undefined) return isSameValue(input, given);
  return inputHash === inputHashOf(storableCopy('the input', given).value);
}
