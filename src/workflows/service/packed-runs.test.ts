// A run that waits is one text, which commands and queries see as the run.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Entry } from './entries.ts';
import { packLimits, packRun, unpackRun } from './packed-runs.ts';
import { runAt, sweep, withOpenRuns } from './shard-runs.ts';
import { type Run, type Shard, shardIn, type Turn } from './state.ts';

function sleeping(key = 'w/a', more: Partial<Run> = {}): Run {
  const step: Entry = { name: 'a', kind: 'step', state: 'done', value: null, size: 150, atMs: 11 };
  const sleep: Entry = {
    name: 'b\n',
    kind: 'sleep',
    state: 'waiting',
    size: 130,
    atMs: 12,
    dueMs: 99,
  };
  const facts = { uid: 'u', stamp: 'u', input: 7, inputSize: 24, size: 400, lossCount: 0 };
  const times = { startedAtMs: 10, sinceMs: 12 };
  return {
    key,
    ...facts,
    ...times,
    status: 'waiting',
    history: [step, sleep],
    waits: [sleep],
    ...more,
  };
}

function turnWith(runs: readonly Run[]): Turn & { readonly timers: string[] } {
  const state = new Map();
  const shard: Shard = shardIn(state, '');
  for (const run of runs) shard.runs.set(run.key, run);
  const timers: string[] = [];
  return {
    shard,
    state,
    timers,
    version: 3,
    context: { setTimer: (id: string) => timers.push(id) } as never,
  };
}

const packedCountOf = ({ shard }: Turn): number =>
  [...shard.runs.values()].filter((run) => typeof run === 'string').length;

test('the form of a packed run stays', () => {
  assert.equal(
    packRun(sleeping()),
    '"u"\n"b\\n"\n[10,2,400,24,[["a","step","done",150,1,{"value":null}],["b\\n","sleep","waiting",130,2,{"dueMs":99}]],[1],{"input":7}]',
  );
});

test('a packed run comes back with all its fields, and its waits are entries of its history', () => {
  const more = {
    stamp: 's',
    input: new Date(1),
    repeats: new Map([['a', 1]]),
    signalKeys: new Set(['k']),
  };
  const run = unpackRun('w/a', packRun(sleeping('w/a', more)) ?? '');
  assert.deepEqual(run, sleeping('w/a', more));
  assert.equal(run.waits?.[0], run.history[1]);
});

test('a run that does not simply wait, or is large, is not packed', () => {
  const others: Partial<Run>[] = [
    { status: 'ready' },
    { lossCount: 1 },
    { size: packLimits.sizeMax + 1 },
    { input: new Array(packLimits.valueCountMax).fill(0) },
    { history: [] },
  ];
  for (const more of others) assert.equal(packRun(sleeping('w/a', more)), undefined);
});

test('what a command changes in a run stays, even if it throws, and a query unpacks nothing', () => {
  const turn = turnWith([sleeping()]);
  const grow = (): void => {
    (runAt(turn.shard, 'w/a') as Run).size += 1;
    throw new Error('refused');
  };
  for (const _ of [1, 2]) assert.throws(() => withOpenRuns(turn, grow), /refused/);
  assert.equal(runAt(turn.shard, 'w/a')?.size, 402);
  assert.equal(packedCountOf(turn), 1);
});

test('the runs of version 1 are packed by a timer, 200 at a time', () => {
  const turn = turnWith(Array.from({ length: 250 }, (_, at) => sleeping(`w/${at}`)));
  Reflect.deleteProperty(turn.shard, 'isSwept');
  for (const _ of [1, 2]) withOpenRuns(turn, () => {});
  assert.deepEqual([packedCountOf(turn), turn.timers.length], [0, 1]);
  sweep(turn);
  assert.deepEqual([packedCountOf(turn), turn.timers.length], [200, 2]);
  sweep(turn);
  assert.deepEqual([packedCountOf(turn), turn.timers.length], [250, 2]);
});
