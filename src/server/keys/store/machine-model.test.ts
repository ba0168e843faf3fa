// The key-value machine against a plain Map, with snapshots, splits and merges between random
// writes; and what it tells the node about its state.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { type Random, seededRandom } from '../../../base/random.ts';
import { hashEnd, keyRange } from '../../../cluster/hash-ranges.ts';
import { openStateStream } from '../../../node/shared/state-stream.ts';
import type { SnapshotData } from '../../../ports/state-machine.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../../../testing/snapshot-bytes.ts';
import { commandEntryType, encodeCommand, keyValueLimits } from './command.ts';
import { awaitedKeysMax, KeyValueMachine, keptBytesMax } from './machine.ts';
import type { StoredValue } from './stored-value.ts';

type Model = Map<string, StoredValue>;

interface Side {
  machine: KeyValueMachine;
  model: Model;
}

const upper = keyRange({ fromHash: hashEnd / 2, endHash: hashEnd }, 'key');
const noise = Uint8Array.from({ length: 40_000 }, (_, at) => Math.imul(at, 0x9e37_79b1) >>> 24);

function commandOf(key: string, value?: Uint8Array): Uint8Array {
  const operation = value === undefined ? 'delete' : 'put';
  return encodeCommand({ operation, key, value: value ?? noise, ifIndex: undefined });
}

/** Deletes without a value. */
function write({ machine, model }: Side, index: number, key: string, value?: Uint8Array): void {
  const entry = { partitionId: 1, index, term: 1, timestamp: index, restored: false };
  const [result] = machine.apply([
    { ...entry, type: commandEntryType, data: commandOf(key, value) },
  ]);
  assert.equal(result?.outcome, value !== undefined || model.has(key) ? 'applied' : 'notFound');
  if (result?.outcome !== 'applied') return;
  if (value === undefined) model.delete(key);
  else model.set(key, { value, index: result.index, term: 1 });
}

function emptySide(): Side {
  return { machine: new KeyValueMachine(), model: new Map() };
}

/** A machine that has come by the model's state through its log alone. */
function machineOf(model: Model): KeyValueMachine {
  const side = emptySide();
  for (const [key, { index, value }] of [...model].sort((a, b) => a[1].index - b[1].index))
    write(side, index, key, value);
  return side.machine;
}

function randomKey(random: Random): string {
  const number = random.below(1_500);
  const beginning = ['a/', 'é', '\uffff', '\u{1f600}', 'k'.repeat(40)][number % 5];
  return number % 97 === 0
    ? `${number}`.padStart(keyValueLimits.keyBytesMax)
    : `${beginning}${number}`;
}

function randomValue(random: Random): Uint8Array {
  const start = random.below(1_000);
  const bytesMax = [30_000, 5_000, 5_000, 700, 700, 2][random.below(60)] ?? 150;
  return noise.subarray(start, start + random.below(bytesMax));
}

function checkListing({ machine, model }: Side, after: string): void {
  const keys = [...model.keys()].filter((key) => key > after).sort();
  assert.deepEqual(
    machine.list({ prefix: '', after, limit: 80 }).map(({ key, index }) => [key, index]),
    keys.slice(0, 80).map((key) => [key, model.get(key)?.index]),
  );
}

/**
 * Begins a snapshot and a digest.
 * @returns a function that reads one more piece, and checks both after the last one
 */
async function beginSnapshot({ machine, model }: Side): Promise<() => Promise<boolean>> {
  const expected = new Map(model);
  const digest = machine.stateDigest();
  const { first = new Uint8Array(), rest } = await openStateStream(machine.snapshot());
  const pieces = [first.slice()];
  return async () => {
    const piece = await rest.next();
    if (piece.done !== true) return pieces.push(piece.value.slice()) === 0;
    const restored = new KeyValueMachine();
    await restored.restore(snapshotDataOf(Buffer.concat(pieces), 10_000));
    assert.equal(restored.keyCount, expected.size);
    for (const [key, { index, value }] of expected) {
      const stored = restored.get(key);
      assert.ok(stored?.index === index && Buffer.compare(stored.value, value) === 0, key);
    }
    assert.deepEqual(await digest, restored.stateDigest());
    assert.deepEqual(await digest, machineOf(expected).stateDigest());
    return true;
  };
}

async function split(source: Side, isCopied: boolean): Promise<Side> {
  const { machine, model } = emptySide();
  if (isCopied) await machine.copyRange(upper, source.machine);
  else {
    const bytes = await bytesOfSnapshot(await source.machine.snapshotRange(upper));
    await machine.restore(snapshotDataOf(bytes));
  }
  await source.machine.restoreRange(upper, undefined);
  for (const [key, stored] of source.model) {
    if (upper.has(key)) model.set(key, stored);
    if (upper.has(key)) source.model.delete(key);
  }
  return { machine, model };
}

async function merge(target: Side, source: Side, isCopied: boolean): Promise<void> {
  // With the index 0 the target has to look for the highest version.
  if (isCopied) await target.machine.copyRange(upper, source.machine, 0);
  else {
    const bytes = await bytesOfSnapshot(source.machine.snapshot());
    await target.machine.restoreRange(upper, snapshotDataOf(bytes), 0);
  }
  for (const key of target.model.keys()) if (upper.has(key)) target.model.delete(key);
  for (const [key, stored] of source.model) if (upper.has(key)) target.model.set(key, stored);
}

for (const seed of [1, 2, 3]) {
  test(`a machine is a sorted Map through snapshots, splits and merges (seed ${seed})${seed > 1 ? ' (slow)' : ''}`, async () => {
    const random = seededRandom(seed);
    const first = emptySide();
    let second: Side | undefined;
    const snapshots = new Set<() => Promise<boolean>>();
    for (let index = 1; index <= 8_000; index++) {
      const side = (random.below(2) === 0 ? second : first) ?? first;
      const key = randomKey(random);
      const isDelete = random.below(10) < (index % 4_000 < 3_000 ? 1 : 8);
      write(side, index, key, isDelete ? undefined : randomValue(random));
      const other = randomKey(random);
      assert.equal(side.machine.get(other)?.index, side.model.get(other)?.index);
      const isMoving = side.machine.keyCount !== side.model.size;
      if (random.below(isMoving ? 10 : 200) === 0) checkListing(side, other);
      if (random.below(isMoving ? 60 : 1_000) === 0) snapshots.add(await beginSnapshot(side));
      if (random.below(100) === 0) await nextTurn();
      if (random.below(150) === 0)
        for (const read of snapshots) if (await read()) snapshots.delete(read);
      if (random.below(400) !== 0) continue;
      if (second !== undefined) await merge(first, second, random.below(3) > 0);
      second = second === undefined ? await split(first, random.below(3) > 0) : undefined;
    }
    snapshots.add(await beginSnapshot(first));
    for (const read of snapshots) while (!(await read()));
  });
}

test('a digest differs with any bit of a key, a value or a version, and with swapped values', () => {
  const digests = new Set<string>();
  const add = (...records: [string, Uint8Array, number][]): void => {
    const model = new Map(records.map(([key, value, index]) => [key, { value, index, term: 1 }]));
    const digest = Buffer.from(machineOf(model).stateDigest() as Uint8Array).toString('hex');
    assert.ok(!digests.has(digest));
    digests.add(digest);
  };
  for (const value of [noise.slice(0, 30), noise.slice(0, 600)]) {
    const changed = value.with(0, 255);
    add(['a', value, 1], ['b', changed, 2]);
    add(['a', changed, 1], ['b', value, 2]);
    add(['a', value, 2], ['b', changed, 1]);
    add(['a', value, 1], ['c', changed, 2]);
    for (const [at, byte] of value.entries()) add(['a', value.with(at, byte ^ (1 << (at % 8))), 1]);
  }
});

test('golden bytes: the digest, which replicas of different releases compare', () => {
  const side = emptySide();
  write(side, 1, 'a', noise.subarray(0, 10));
  write(side, 300, 'é', noise.subarray(0, 600));
  assert.equal(
    Buffer.from(side.machine.stateDigest() as Uint8Array).toString('hex'),
    '02a50539cacfcfe1ff8e7a',
  );
});

test('only deletes free memory, and the size of a state is known while it moves', async () => {
  const side = emptySide();
  const { machine } = side;
  assert.equal(machine.freesMemory(commandEntryType, commandOf('a')), true);
  assert.equal(machine.freesMemory(commandEntryType, commandOf('a', new Uint8Array(0))), false);
  assert.equal(machine.freesMemory('other', commandOf('a')), false);
  for (let at = 1; at <= 4_000; at++) write(side, at, `${at}`, noise.subarray(0, 100));
  const { stateBytes } = machine;
  assert.deepEqual(machine.memoryUse(), { stateBytes });
  await machine.restoreRange(upper, undefined);
  assert.ok(Math.abs((machine.memoryUse().stateBytes ?? 0) / stateBytes - 0.5) < 0.1);
});

test('a large state is given up before its restore, and queries wait for the new one', async () => {
  const side = emptySide();
  const { machine } = side;
  write(side, 1, 'a', new Uint8Array(Math.max(keptBytesMax, keyValueLimits.valueBytesMax)));
  const bytes = await bytesOfSnapshot(machine.snapshot());
  const request = Buffer.from('\x01a');
  const before = await machine.query(request);
  let answer: unknown;
  const data: SnapshotData = {
    ...snapshotDataOf(bytes),
    async *[Symbol.asyncIterator]() {
      await nextTurn();
      assert.equal(machine.stateBytes, 0);
      answer = machine.query(request);
      yield bytes;
    },
  };
  await machine.restore(data);
  assert.deepEqual(await answer, before);
  const corrupt = { code: 'SNAPSHOT_CORRUPT' };
  await assert.rejects(machine.restore(snapshotDataOf(bytes.subarray(0, -1))), corrupt);
  await assert.rejects(async () => machine.query(request), corrupt);
  await machine.restore(snapshotDataOf(bytes));
  assert.deepEqual(await machine.query(request), before);
});

test('there is no digest during a long move, for which writes would have to wait (slow)', async () => {
  const source = emptySide();
  const value = new Uint8Array(1);
  for (let index = 1; index <= 1.1 * awaitedKeysMax; index++)
    write(source, index, `${index}`, value);
  const target = new KeyValueMachine();
  await target.copyRange(keyRange({ fromHash: 0, endHash: hashEnd }, 'key'), source.machine);
  assert.equal(target.stateDigest(), undefined);
  while (target.stateDigest() === undefined) await nextTurn();
  assert.deepEqual(await target.stateDigest(), source.machine.stateDigest());
});
