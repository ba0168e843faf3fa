// The room for workflows follows the memory that a node has, and what else fills it.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MemoryStatus } from '../../shared/index.ts';
import { roomFor, unsettledShareOf } from './workflow-room.ts';

function roomOf(more: Partial<MemoryStatus>, otherBytes = 0): number[] {
  const status = { spareHeapBytes: 0, stateBytes: 0, fullness: 0, isRefusing: false, ...more };
  const share = unsettledShareOf(status as MemoryStatus, otherBytes);
  const { runBytes, unsettledBytes } = roomFor(status as MemoryStatus, share);
  return [runBytes, unsettledBytes];
}

function heapOf(heapBytes: number): Partial<MemoryStatus> {
  return {
    process: { heapBytes, heapLimitBytes: 6_400, residentBytes: 0, residentLimitBytes: 1e6 },
  };
}

test('unsettled runs get a quarter of a quota, and at most half of what other services leave', () => {
  assert.deepEqual(roomOf({ quotaBytes: 3_200 }), [2_400, 800]);
  assert.deepEqual(roomOf({ quotaBytes: 3_200 }, 2_800), [2_400, 200]);
  assert.deepEqual(roomOf({ quotaBytes: 3_200 }, 9_000), [2_400, 100]);
  const full = { quotaBytes: 3_200, isRefusing: true, nearestLimit: 'quota' } as const;
  assert.deepEqual(roomOf(full), [2_400, 100]);
});

test('a heap counts as a quota of half its size, and gives less as it fills', () => {
  assert.deepEqual(roomOf(heapOf(1_000)), [2_400, 800]);
  assert.deepEqual(roomOf(heapOf(4_700)), [800, 100]);
  assert.deepEqual(
    roomOf({ ...heapOf(5_200), isRefusing: true, nearestLimit: 'heap' }),
    [200, 100],
  );
});
