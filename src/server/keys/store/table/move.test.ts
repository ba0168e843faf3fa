// While a large range moves, a machine answers exactly as one whose move is over.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededRandom } from '../../../../base/random.ts';
import { hashEnd, keyRange } from '../../../../cluster/hash-ranges.ts';
import { openStateStream } from '../../../../node/shared/state-stream.ts';
import { bytesOfSnapshot } from '../../../../testing/snapshot-bytes.ts';
import { commandEntryType, encodeCommand } from '../command.ts';
import { KeyValueMachine } from '../machine.ts';
import { stepsPerTurn, stepsPerWrite } from './move.ts';

const keyCount = 6 * stepsPerTurn;
const upper = keyRange({ fromHash: hashEnd / 2, endHash: hashEnd }, 'key');
const sizeRequest = Uint8Array.of(2, 2);

function write(
  machine: KeyValueMachine,
  index: number,
  key: string,
  operation: 'put' | 'delete' = 'put',
): unknown {
  const data = encodeCommand({ operation, key, value: Uint8Array.of(index), ifIndex: undefined });
  const entry = { partitionId: 1, index, term: 1, timestamp: index, restored: false };
  return machine.apply([{ ...entry, type: commandEntryType, data }]);
}

function filled(firstKey = 0): KeyValueMachine {
  const machine = new KeyValueMachine();
  for (let at = 0; at < keyCount; at++) write(machine, at + 1, `${firstKey + at}`);
  return machine;
}

/** Begins a snapshot as a node does. @returns a function that reads the rest */
async function beginSnapshot(machine: KeyValueMachine): Promise<() => Promise<Buffer>> {
  const { first = new Uint8Array(), rest } = await openStateStream(machine.snapshot());
  const pieces = { [Symbol.asyncIterator]: () => ({ next: async () => rest.next() }) };
  return async () => Buffer.concat([first, await bytesOfSnapshot(pieces)]);
}

/**
 * All that a machine shows during and after random writes, which take no turn of the event loop.
 */
async function behaviourOf(machine: KeyValueMachine): Promise<unknown[]> {
  const random = seededRandom(1);
  const shown: unknown[] = [];
  const snapshots: (() => Promise<Buffer>)[] = [];
  for (let count = 1; count <= 300; count++) {
    const key = `${40 * random.below(50)}`;
    shown.push(write(machine, keyCount + count, key, random.below(2) === 0 ? 'put' : 'delete'));
    shown.push(
      machine.get(key),
      machine.list({ prefix: key.slice(0, -1), after: undefined, limit: 3 }),
    );
    if (count % 70 === 0) snapshots.push(await beginSnapshot(machine));
  }
  for (const finish of snapshots) shown.push(await finish());
  return [...shown, await machine.query(sizeRequest)];
}

const changes: Record<string, () => Promise<KeyValueMachine>> = {
  async 'the source of a split'() {
    const source = filled();
    await source.restoreRange(upper, undefined);
    return source;
  },
  async 'the target of a split'() {
    const target = new KeyValueMachine();
    await target.copyRange(upper, filled());
    return target;
  },
  async 'the target of a merge'() {
    const target = filled();
    await target.copyRange(upper, filled(300), keyCount + 100);
    return target;
  },
};

for (const [name, change] of Object.entries(changes)) {
  test(`${name} serves before its keys have moved (slow)`, async () => {
    const moved = await change();
    await moved.query(sizeRequest);
    const moving = await change();
    assert.ok(moving.keyCount < moved.keyCount / 2);
    assert.deepEqual(await behaviourOf(moving), await behaviourOf(moved));
  });
}

test('later writes to the source do not reach a copy that is still moving', async () => {
  const [source, target] = [filled(), new KeyValueMachine()];
  const before = await bytesOfSnapshot(await source.snapshotRange(upper));
  await target.copyRange(upper, source);
  for (let at = 0; at < keyCount; at++) write(source, keyCount + 1 + at, `${at}`, 'delete');
  assert.deepEqual(await bytesOfSnapshot(target.snapshot()), before);
  assert.equal(source.keyCount, 0);
});

test('a change that follows another one at once loses nothing', async () => {
  const [source, target] = [filled(), new KeyValueMachine()];
  const size = await source.query(sizeRequest);
  await target.copyRange(upper, source);
  await source.restoreRange(upper, undefined);
  await source.copyRange(upper, target, keyCount);
  assert.deepEqual(await source.query(sizeRequest), size);
});

test('writes alone bring a move to its end', async () => {
  const machine = filled();
  await machine.restoreRange(keyRange({ fromHash: 0, endHash: 1 }, 'key'), undefined);
  for (let at = 1; at <= keyCount / (stepsPerWrite - 1); at++) write(machine, keyCount + at, 'new');
  assert.equal(machine.keyCount, keyCount + 1);
});
