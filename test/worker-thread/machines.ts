// The state machines of the tests of worker threads, and a way to block the test's thread.

import {
  defineMachine,
  type KeyRange,
  type SnapshotData,
  type StateMachine,
} from '../../src/index.ts';
import { systemClock } from '../../src/time/system-clock.ts';

/** Counts how often each key was written. */
export const counts = defineMachine({
  initial: () => new Map<string, number>(),
  apply(state, key: string) {
    if (key === '') throw new RangeError('an empty key');
    state.set(key, (state.get(key) ?? 0) + 1);
    return { count: state.get(key) };
  },
  queries: { get: (state, key: string) => state.get(key) ?? 0 },
  accepts: (key) => key !== 'secret',
  split: (state, has) => new Map([...state].filter(([key]) => has(key))),
  merge(state, other) {
    for (const [key, count] of other) state.set(key, count);
  },
});

/** A set of words, in terms of bytes. */
export class Words implements StateMachine {
  words = new Set<string>();
  lastResult: unknown;
  copyCount = 0;

  async apply(entries: Parameters<StateMachine['apply']>[0]) {
    return entries.map(({ type, data }) => {
      if (type === 'fail') throw Object.assign(new TypeError('no such word'), { code: 'E_WORD' });
      this.words.add(Buffer.from(data).toString());
      this.lastResult = type === 'size' ? this.words.size : { size: this.words.size, method() {} };
      return this.lastResult;
    });
  }

  snapshot() {
    return this.snapshotRange();
  }

  *snapshotRange(range?: KeyRange) {
    for (const word of this.words) if (range?.has(word) !== false) yield Buffer.from(`${word}\n`);
  }

  restore(data: SnapshotData) {
    return this.restoreRange(undefined, data);
  }

  async restoreRange(range: KeyRange | undefined, data: SnapshotData | undefined) {
    const added = Buffer.from((await data?.bytes()) ?? [])
      .toString()
      .split('\n')
      .slice(0, -1);
    this.words = new Set([
      ...[...this.words].filter((word) => range?.has(word) === false),
      ...added,
    ]);
  }

  copyRange(range: KeyRange, source: StateMachine) {
    this.copyCount += 1;
    for (const word of (source as Words).words) if (range.has(word)) this.words.add(word);
  }
}

export function block(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

/** Gives the event loop no turn until `isSo`. */
export function blockUntil(isSo: () => boolean): void {
  const endMs = systemClock.monotonicMs() + 45_000;
  while (!isSo()) {
    if (systemClock.monotonicMs() > endMs) throw new Error(`never so: ${String(isSo)}`);
    block(10);
  }
}
