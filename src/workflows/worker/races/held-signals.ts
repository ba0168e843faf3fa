// A wait that sets a flag may be kept from its signal, so that older signals go first, or the next
// wait of a loop gets it (`signal-waits.ts`). The function must not go on as if the signal had not
// come. So it is replayed with the signal, and if it would then do something else, the run is stuck
// (rule 4 of docs/internals/workflow-rules.md).

import type { Link } from '../../link.ts';
import { type Change, hasEffect, isOutcome } from '../../service/entries.ts';
import type { QueuedSignal } from '../../service/signals.ts';
import { isSameValue } from '../../service/values.ts';
import { endsAlike } from '../history-check.ts';
import type { Invocation } from '../invocation.ts';
import type { Replay } from '../replay.ts';
import { hasLost, type RequestedTask, signalsOf, type Task } from '../tasks.ts';
import { hasCodeBehind, standingOf } from './traces.ts';

/** Sets the reason for being stuck, if there is one. Call it before the next write. */
export async function checkHeldSignals(link: Link, replay: Replay): Promise<void> {
  const { invocation, records } = replay;
  const { signalWaits, isFinished } = invocation;
  const next = [...invocation.tasksToStart].filter(({ name }) => !records.has(name));
  if (records.stop !== undefined || !(isFinished || next.length > 0)) return;
  const waits = [...signalWaits.newest].filter(([, wait]) => mayBeHeld(invocation, wait));
  if (waits.length === 0) return;
  const queue = await link.unreadSignalsOf(replay.script);
  let hasOlderToRead = false;
  for (const signal of queue) {
    // A function that waits for this signal, or for an older one, reads them in their order.
    if (next.some((task) => signalsOf(task).includes(signal.name))) return;
    const [, wait] = waits.find(([name]) => name === signal.name && signal.isHeld) ?? [];
    if (wait && (await wouldMatter(replay, { signal, wait, next, hasOlderToRead }))) {
      const action = next[0] === undefined ? 'ends' : `goes on to "${next[0].name}"`;
      signalWaits.stuckReason ??= `the signal "${signal.name}" has come for the wait "${wait.task.name}", which would act on it, but the function ${action} without it. Deploy code that waits for the signal before this point, if need be with flow.waitForAny and a timeout of 0, or cancel the run`;
      return;
    }
    hasOlderToRead ||= signalWaits.newest.has(signal.name);
  }
}

interface Held {
  readonly signal: QueuedSignal;
  readonly wait: RequestedTask;
  /** What the function is about to begin. */
  readonly next: readonly Task[];
  /** An older unread signal has a name that the function is known to read. */
  readonly hasOlderToRead: boolean;
}

function mayBeHeld({ open, seenLength }: Invocation, wait: RequestedTask): boolean {
  const { task, pendingResult, historyLength } = wait;
  if (!open.has(task.name) || historyLength === seenLength) return false;
  return hasCodeBehind(pendingResult.trace) && (task.wait?.signals === undefined || hasLost(wait));
}

async function wouldMatter(replay: Replay, held: Held): Promise<boolean> {
  const { invocation, records } = replay;
  const { signal, wait, next, hasOlderToRead } = held;
  const { name: target, value, atMs = 0, number } = signal;
  const { attention } = standingOf(wait.pendingResult.trace);
  // An awaited wait that lets a loop read its older signals first is only late.
  if (hasOlderToRead && (attention === 'awaited' || attention === 'detached')) return false;
  // The signal is tried before the outcome to which the function is reacting, unless it came later.
  // Before version 3 of the service, signals have no numbers, and any other counts as older.
  const isOlderSignal = ({ kind, state, signalNumber }: Change): boolean =>
    number === undefined
      ? kind === 'signal' && state === 'done'
      : (signalNumber ?? number) < number;
  const lengths = next.map(({ name }) => invocation.open.get(name)?.historyLength ?? 0);
  const from = Math.max(
    Math.min(invocation.seenLength, ...lengths) - 1,
    records.entries.findLastIndex(isOlderSignal) + 1,
  );
  const position = records.entries.findIndex(
    (entry, at) => at >= from && isOutcome(entry) && (entry.atMs ?? Infinity) >= atMs,
  );
  if (position === -1) return false;
  const outcome = { name: wait.task.name, kind: 'signal', state: 'done', target, value } as const;
  const trial = await replay.trial(records.entries.toSpliced(position, 0, { ...outcome, size: 0 }));
  if (invocation.isFinished) return !endsAlike(invocation, trial);
  const isAlike = ({ name, wait }: Task): boolean =>
    trial.open.has(name) && isSameValue(trial.open.get(name)?.task.wait?.value, wait?.value);
  if (!next.every(isAlike)) return true;
  // Code that answers the signal with a step or wait of its own may set its flag only afterwards.
  const answers = [...trial.tasksToStart].some(({ name }) => !invocation.names.has(name));
  return answers && hasLost(wait) && !hasOlderToRead && next.some(hasEffect);
}
