// Which requests go ahead of those that a full disk has refused.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { PartitionWrite } from '../../../ports/wal.ts';
import type { Entry } from '../../../raft/types.ts';
import { membersOf } from '../../../testing/contracts/wal/model.ts';
import {
  borrowedPart,
  encodeDescriptor,
  type RangeState,
  type SnapshotDescriptor,
} from '../../shared/index.ts';
import { firstRangeState } from '../state/ranges.ts';
import type { StorageRequest } from '../state/writer.ts';
import { overtakingIn } from './overtaking.ts';
import { partitionWrite } from './queue.ts';

type Parts = Partial<PartitionWrite>;

const entryAt = (index: number): Parts => ({ entries: [{ index } as Entry] });
const compaction: Parts = { compactThroughIndex: 5 };

function baseAt(index: number, change: Partial<RangeState> = {}): Parts {
  const range = { ...firstRangeState, ...change };
  const data = encodeDescriptor({ clock: 0, machineIndex: 0, range, stored: undefined, parts: [] });
  return { base: { index, term: 1, confState: membersOf([1]), data } };
}

/** @returns the positions of the requests that go first */
function firstOf(
  queued: readonly Parts[],
  id = 1,
  durable: Partial<SnapshotDescriptor> = {},
): number[] {
  const partition = { id, storage: { durableBase: { parts: [], ...durable } } };
  const queue = queued.map(
    (parts) => ({ partition, write: partitionWrite(id, parts) }) as unknown as StorageRequest,
  );
  return (overtakingIn(queue).first ?? []).map((request) => queue.indexOf(request));
}

test('a base of durable entries and its compaction go ahead of later entries', () => {
  assert.deepEqual(firstOf([entryAt(10), baseAt(9), compaction, entryAt(11)]), [1, 2]);
});

test('a base stays behind the entries that it stands for, and its compaction behind it', () => {
  assert.deepEqual(firstOf([entryAt(9), compaction, entryAt(10), baseAt(9), compaction]), [1]);
});

test("a leader's snapshot keeps its place, and no base passes it", () => {
  assert.deepEqual(firstOf([entryAt(10), { ...baseAt(8), resetLog: true }, baseAt(9)]), []);
});

test('a base that comes with a term or vote keeps its place', () => {
  const hardState = { term: 2, votedFor: 1, commitIndex: 10 };
  assert.deepEqual(firstOf([entryAt(10), { ...baseAt(9), hardState }]), []);
});

test('the base after a split or merge keeps its place', () => {
  for (const change of [{ version: 1 }, { isEmptied: true }])
    assert.deepEqual(firstOf([entryAt(10), baseAt(9, change), compaction]), []);
  const sealed = { ...firstRangeState, version: 1, sealedFor: 2 };
  assert.deepEqual(firstOf([entryAt(10), baseAt(9, sealed), compaction], 1, { range: sealed }), []);
  const parts = [{ name: borrowedPart, byteLength: 0 }];
  assert.deepEqual(firstOf([entryAt(10), baseAt(9), compaction], 1, { parts }), []);
});

test('the base of the system partition keeps its place', () => {
  assert.deepEqual(firstOf([entryAt(10), baseAt(9), compaction], 0), []);
});
