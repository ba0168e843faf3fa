// The commands of applications and operators: they start, signal, cancel, retry and remove runs.

import { isDeepStrictEqual } from 'node:util';
import type { Refusal } from '../../../index.ts';
import type { Cancel, Signal, Start } from './inputs.ts';
import { addRun, arrive, endRun, endWait, lease, removeRun, setStatus, unkeep } from './runs.ts';
import {
  type Address,
  type Ending,
  isEnd,
  isFinal,
  isStop,
  keyOf,
  limits,
  type Run,
  type RunName,
  sizeOf,
  type Turn,
  undoPrefix,
} from './state.ts';
import { stored } from './values.ts';
import { endingOf } from './views.ts';

export interface Started {
  readonly stamp: string;
  /** If the caller's worker has the run. */
  readonly token?: number;
  readonly ending?: Ending | undefined;
}

export function start(
  turn: Turn,
  given: Start & { readonly parent?: Address },
): Started | Refusal<'OTHER_INPUT', undefined> {
  const { shard, context } = turn;
  const key = keyOf(given);
  const { value: input, size } = stored('the input', given.input);
  const known = shard.runs.get(key);
  if (known !== undefined)
    return isDeepStrictEqual(stored('the input', known.input).value, input)
      ? { stamp: known.stamp, ending: endingOf(known) }
      : context.refuse('OTHER_INPUT');
  const uid = context.newId();
  const run: Run = {
    key,
    uid,
    stamp: uid,
    input,
    inputSize: size,
    startedAtMs: context.timeMs,
    status: 'waiting',
    sinceMs: context.timeMs,
    history: [],
    size: sizeOf(key, size),
    waits: undefined,
    lossCount: 0,
    ...(given.parent && { parent: given.parent }),
  };
  addRun(shard, run);
  if (given.leaseMs !== undefined) return { stamp: uid, token: lease(turn, run, given.leaseMs) };
  setStatus(turn, run, 'ready');
  return { stamp: uid };
}

export function signal(
  turn: Turn,
  run: Run,
  { name, data }: Signal,
): undefined | Refusal<'RUN_ENDED' | 'TOO_MANY_SIGNALS', undefined> {
  const { context } = turn;
  if (isEnd(run.status)) return context.refuse('RUN_ENDED');
  const { value, size: valueSize } = stored('the data of the signal', data);
  const size = sizeOf(name, valueSize);
  // An earlier wait may be one that a deployment has removed, and whose end nobody awaits.
  const wait = run.waits?.findLast(({ kind, target }) => kind === 'signal' && target === name);
  if (wait !== undefined) endWait(turn, run, wait, { state: 'done', value, size });
  else if (run.signals?.length === limits.signalsMax || run.size + size > limits.runSizeMax)
    return context.refuse('TOO_MANY_SIGNALS');
  else {
    run.signals ??= [];
    run.signals.push({ name, value, size });
    run.size += size;
  }
  return undefined;
}

/** The parent of a run has ended. */
export function abandon(turn: Turn, name: RunName): void {
  const run = turn.shard.runs.get(keyOf(name));
  if (run !== undefined) cancel(turn, run, name);
}

export function cancel(turn: Turn, run: Run, { force }: Cancel): boolean {
  if (isEnd(run.status)) return false;
  const needsWorker =
    run.status === 'running' || run.lossCount > 0 || run.history.some(({ hasUndo }) => hasUndo);
  if (force || !needsWorker) endRun(turn, run, { status: 'cancelled' });
  else if (!run.isStopping)
    arrive(turn, run, { name: '', kind: 'cancel', state: 'done', size: sizeOf('') });
  return true;
}

export function retry(turn: Turn, run: Run): boolean {
  if (run.status !== 'failed' && run.status !== 'stuck') return false;
  // A lost step stays in doubt.
  run.lossCount = Math.min(run.lossCount, 1);
  run.stuckCount &&= 0;
  if (run.status === 'failed') {
    unkeep(turn.shard, run);
    rewind(run);
    run.stamp = turn.context.newId();
    run.error = undefined;
  }
  setStatus(turn, run, 'ready');
  return true;
}

/** Removes from the history what is to run again. */
function rewind(run: Run): void {
  const { history } = run;
  const last = new Map(history.map((entry) => [entry.name, entry]));
  const undos = [...last.values()].filter(({ name }) => name.startsWith(undoPrefix));
  const dropped = new Set(undos.filter(({ state }) => state !== 'done').map(({ name }) => name));
  run.isStopping = dropped.size > 0;
  if (!run.isStopping) {
    const stopAt = history.findIndex(isStop);
    const undone = new Set(undos.map(({ name }) => name.slice(undoPrefix.length)));
    const failedLater = history.slice(stopAt).filter(({ state }) => state === 'failed');
    for (const name of [history[stopAt]?.target ?? '', ...undone]) dropped.add(name);
    for (const { name } of [...undos, ...failedLater]) dropped.add(name);
    for (const entry of last.values())
      if (!isFinal(entry) || isStop(entry) || entry.kind === 'place') dropped.add(entry.name);
    run.repeats ??= new Map();
    // A step that has failed keeps its key, because it may have taken effect.
    for (const name of dropped)
      if (undone.has(name) || last.get(name)?.kind === 'child')
        run.repeats.set(name, (run.repeats.get(name) ?? 0) + 1);
  }
  let isOptional = false;
  run.history = history.flatMap((entry) => {
    if (!dropped.has(entry.name)) return isOptional ? { ...entry, isOptional } : entry;
    isOptional = true;
    run.size -= entry.size;
    return [];
  });
}

export function remove({ shard }: Turn, run: Run): boolean {
  if (isEnd(run.status)) removeRun(shard, run);
  return isEnd(run.status);
}
