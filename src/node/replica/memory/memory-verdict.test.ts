// At which fullness a node refuses writes, and accepts them again.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MemoryLimit } from '../../shared/index.ts';
import { newMemoryWatch } from '../state/memory.ts';
import { type MemoryFacts, type MemoryVerdict, memoryVerdict } from './memory-verdict.ts';

/** Both limits of the process. Its heap is full at 80 %, and its resident memory at 85 %. */
const limitBytes = 64_000_000;
/** States of this size are not small. */
const largeBytes = limitBytes / 64;

interface Case extends Partial<Omit<MemoryFacts, 'figures'>> {
  /** The fullness of each limit. */
  readonly heap?: number;
  readonly resident?: number;
  readonly quota?: number;
  readonly stateBytes?: number;
  readonly spareHeapBytes?: number;
  /** From the last verdict: the limit that refused writes, and the heap's steady fullness. */
  readonly refusedBy?: MemoryLimit;
  readonly steady?: number;
}

function verdictOn(given: Case): MemoryVerdict {
  const { heap = 0.1, resident = 0.05, quota, stateBytes = largeBytes, spareHeapBytes = 0 } = given;
  const process = {
    heapBytes: Math.round(heap * 0.8 * limitBytes),
    heapLimitBytes: limitBytes,
    residentBytes: Math.round(resident * 0.85 * limitBytes),
    residentLimitBytes: limitBytes,
  };
  const { refusedBy: nearestLimit, steady } = given;
  const last = {
    status: { ...newMemoryWatch().status, nearestLimit, isRefusing: nearestLimit !== undefined },
    steadyFullness: Object.freeze(steady === undefined ? {} : { heap: steady }),
  };
  return memoryVerdict(last, {
    figures: { process, spareHeapBytes, stateBytes, quotaBytes: quota && stateBytes / quota },
    guard: 'strict',
    isSnapshotting: false,
    isReplaying: false,
    areStatesTiny: () => false,
    ...given,
  });
}

const tolerant = { guard: 'tolerant' } as const;
const small = { guard: 'tolerant', stateBytes: largeBytes - 1 } as const;

test('writes are refused from a threshold on, and accepted just below it', () => {
  const thresholds: [string, Case, MemoryLimit, number][] = [
    ['the heap', {}, 'heap', 1],
    ['resident memory', {}, 'resident', 1],
    ['a quota', {}, 'quota', 1],
    ['a quota without the guard', { guard: 'off' }, 'quota', 1],
    ['a heap that was full', { refusedBy: 'heap' }, 'heap', 0.95],
    ['resident memory after a full heap', { refusedBy: 'heap' }, 'resident', 0.95],
    ['a heap after a full quota', { refusedBy: 'quota' }, 'heap', 1],
    ['a quota that was full', { refusedBy: 'quota' }, 'quota', 1],
    ['the heap in a snapshot', { isSnapshotting: true }, 'heap', 1.05],
    ['resident memory in a snapshot', { isSnapshotting: true }, 'resident', 1],
    ['a full heap in a snapshot', { isSnapshotting: true, refusedBy: 'heap' }, 'heap', 0.95],
    ['a strict guard at a high fullness', { steady: 1.02 }, 'heap', 1],
    ['a low steady fullness', { ...tolerant, steady: 0.5 }, 'heap', 1],
    ['a steady fullness near 1', { ...tolerant, steady: 0.98 }, 'heap', 1.01],
    ['a steady fullness above 1', { ...tolerant, steady: 1.02 }, 'heap', 1.05],
    ['large states at any fullness', { ...tolerant, steady: 1.1 }, 'heap', 1.06],
    [
      'a raised threshold that was hit',
      { ...tolerant, steady: 1, refusedBy: 'heap' },
      'heap',
      1.015,
    ],
    ['small states', { ...small, steady: 1 }, 'heap', 1.06],
    ['small states at a high fullness', { ...small, steady: 1.1 }, 'heap', 1.13],
    ['small states that need more', { ...small, spareHeapBytes: 1, steady: 1 }, 'heap', 1.03],
  ];
  for (const [name, given, limit, threshold] of thresholds) {
    // Other thresholds than 1 are sums or products, which are not exact.
    const at = verdictOn({ ...given, [limit]: threshold === 1 ? 1 : threshold + 1e-6 }).status;
    assert.deepEqual([at.isRefusing, at.nearestLimit], [true, limit], name);
    assert.equal(verdictOn({ ...given, [limit]: threshold - 1e-6 }).status.isRefusing, false, name);
  }
});

test('the status names the fullest limit that refuses, and only a quota leaves a lasting reserve', () => {
  const table: [Case, MemoryLimit, isRefusing: boolean, hasReserve: boolean][] = [
    [{ heap: 0.5, resident: 0.6, quota: 0.4 }, 'resident', false, true],
    [{ heap: 1.02, resident: 1.01 }, 'heap', true, true],
    [{ heap: 1.04, quota: 1, isSnapshotting: true }, 'quota', true, true],
    [{ heap: 1.2, guard: 'off' }, 'heap', false, true],
    [{ heap: 1.059 }, 'heap', true, true],
    [{ heap: 1.06 }, 'heap', true, false],
    [{ quota: 2 }, 'quota', true, true],
    [{ quota: 2, resident: 1.07 }, 'quota', true, false],
    [{ ...small, heap: 1.1, steady: 1.1 }, 'heap', false, true],
  ];
  for (const [given, ...expected] of table) {
    const { status, hasReserve } = verdictOn(given);
    const name = JSON.stringify(given);
    assert.deepEqual([status.nearestLimit, status.isRefusing, hasReserve], expected, name);
    assert.equal(status.fullness.toFixed(4), given[expected[0]]?.toFixed(4), name);
  }
});

test('the steady fullness follows only what the writes have not caused', () => {
  const areStatesTiny = (): boolean => true;
  const table: [string, Case, number | undefined][] = [
    ['the first measurement', { ...tolerant, heap: 1.02 }, 1.02],
    ['a start', { ...tolerant, steady: 0.5, heap: 1.02, isReplaying: true }, 1.02],
    ['room', { ...tolerant, steady: 1.02, heap: 0.949 }, 0.949],
    ['no room', { ...tolerant, steady: 0.5, heap: 0.95 }, 0.5],
    ['large states', { ...tolerant, steady: 0.5, heap: 1.02, areStatesTiny }, 0.5],
    ['small states below 1', { ...small, steady: 0.5, heap: 0.999 }, 0.5],
    ['small states that reach 1', { ...small, steady: 0.999, heap: 1 }, 1],
    ['small states above 1', { ...small, steady: 1, heap: 1.1 }, 1],
    ['tiny states above 1', { ...small, steady: 1, heap: 1.1, areStatesTiny }, 1.1],
    ['a fall without room', { ...small, steady: 1.1, heap: 1.05, areStatesTiny }, 1.1],
    ['a strict guard', { heap: 0.5 }, undefined],
    ['no guard', { guard: 'off', heap: 0.5 }, undefined],
  ];
  for (const [name, given, steady] of table)
    assert.equal(verdictOn(given).steadyFullness.heap?.toFixed(4), steady?.toFixed(4), name);
});

test('a node without a gauge or a quota has no limit', () => {
  const { status } = newMemoryWatch();
  const verdict = memoryVerdict(newMemoryWatch(), {
    figures: status,
    guard: 'strict',
    isSnapshotting: false,
    isReplaying: false,
    areStatesTiny: () => assert.fail('the partitions are not visited'),
  });
  assert.deepEqual(verdict, { status, steadyFullness: {}, hasReserve: true });
});
