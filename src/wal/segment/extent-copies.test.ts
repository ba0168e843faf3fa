// Extents among the copies of runs, in orders that only rare interruptions of the cleaner produce.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../base/assert.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { memoryFiles } from '../files/memory-files.ts';
import { extentRow, isExtent } from './extents.ts';
import { type MergedPartition, mergeSegment } from './merge.ts';
import { summaryToMerge, unfoldCopied } from './merged-extents.ts';
import { findStore } from './open.ts';
import { addPlacedRun } from './places.ts';
import { newPartition, newStore, segmentOf } from './store.ts';
import { foldSegment, unfoldExtents } from './store-extents.ts';
import { decodeFooterRuns, emptySummary, encodeFooter, noteRun } from './summary.ts';

const segmentBytes = 65_536;
const offset = 60_000;

/** A run of two entries. */
function runAt(firstIndex: number) {
  return { firstIndex, term: 1, entryCount: 2, offset: 100 * firstIndex, byteLength: 50 };
}

/** The first indexes of a segment's runs, and of its copies. */
interface Content {
  readonly own?: readonly number[];
  readonly copies?: readonly number[];
}

/** A footer whose count of runs makes the index large. */
function footerOf({ own = [], copies = [] }: Content) {
  const summary = emptySummary();
  for (const index of copies) noteRun(summary, { partitionId: 1, isMoved: true }, runAt(index));
  for (const index of own) noteRun(summary, { partitionId: 1 }, runAt(index));
  summary.runCount = 2_000;
  const location = { segmentNumber: 1, offset, lastCrc: 0, lastBatch: 0 };
  return { body: encodeFooter(summary, location).body, offset };
}

/** For each element after the merge: its segment, first index and last index. */
async function merged(...contents: readonly Content[]): Promise<string[]> {
  const partitions = new Map<PartitionId, MergedPartition>();
  const parts: ((extentOffset: number) => Uint8Array)[] = [];
  for (const [number, content] of contents.entries()) {
    const footer = footerOf(content);
    const { summary, extents } = summaryToMerge(partitions, footer, segmentBytes);
    parts.push((extentOffset) => {
      const { position, byteLength } = extentRow(must(extents, 'it is large'), extentOffset);
      return footer.body.subarray(position - offset).subarray(0, byteLength);
    });
    await unfoldCopied(partitions, summary, async (at, extent) =>
      decodeFooterRuns(must(parts[at], 'it is merged')(extent.offset), offset),
    );
    mergeSegment(partitions, new Map(), { number, summary });
  }
  return must(partitions.get(1), 'it has runs').runs.map(
    (run) => `${run.segmentNumber}: ${run.firstIndex}-${run.firstIndex + run.entryCount - 1}`,
  );
}

test('an extent of copies ends where one is missing', async () => {
  assert.deepEqual(await merged({ copies: [1, 3, 7, 9] }), ['0: 1-4', '0: 7-10']);
});

test('copies replace an original in their middle', async () => {
  assert.deepEqual(await merged({ own: [3] }, { copies: [1, 3, 5] }), [
    '1: 1-2',
    '1: 3-4',
    '1: 5-6',
  ]);
});

test('a copy replaces only its own run of an extent, whose cut end stays cut', async () => {
  const found = await merged({ own: [1, 3, 5, 7] }, { own: [6] }, { copies: [3] });
  assert.deepEqual(found, ['0: 1-2', '2: 3-4', '0: 5-5', '1: 6-7']);
});

/** An open store with a large index. Partition 1 has these first indexes and segments. */
async function storeWith(places: readonly (readonly [number, number])[]) {
  const files = memoryFiles();
  const store = newStore(files, await findStore(files), { path: 'simulated', segmentBytes });
  const segment = segmentOf(2, segmentBytes, undefined);
  store.segments.push(segmentOf(1, segmentBytes, undefined), segment);
  const [partition, other] = [newPartition(1), newPartition(2)];
  store.partitions.set(1, partition).set(2, other);
  for (let index = 1; index < 2_000; index++)
    addPlacedRun(other.runs, { ...runAt(index), segmentNumber: 1 });
  for (const [index, segmentNumber] of places)
    addPlacedRun(partition.runs, { ...runAt(index), segmentNumber });
  return { store, segment, partition, columns: partition.runs.columns };
}

test('sealing makes no extent around a run that has replaced the end of a copy', async () => {
  const { store, segment, columns } = await storeWith([
    [1, 2],
    [2, 1],
    [3, 2],
  ]);
  foldSegment(store, segment, footerOf({ copies: [1, 3] }));
  assert.deepEqual(
    [columns.firstIndex, columns.segmentNumber],
    [
      [1, 2, 3],
      [2, 1, 2],
    ],
  );
});

test('an extent becomes only those runs that are still live when its footer has been read', async () => {
  const { store, segment, partition, columns } = await storeWith([
    [1, 2],
    [3, 2],
    [5, 2],
    [7, 2],
  ]);
  foldSegment(store, segment, footerOf({ own: [1, 3, 5, 7] }));
  const extent = { partitionId: 1, firstIndex: 1, offset: -1, runs: [1, 3, 5, 7].map(runAt) };
  assert.ok(columns.offset.length === 1 && isExtent({ offset: columns.offset[0] ?? 0 }));
  partition.stored = { ...partition.stored, compactedIndex: 2, lastIndex: 6 };
  // The extent of segment 1 was replaced by this one.
  unfoldExtents(store, 1, [extent]);
  assert.deepEqual(columns.segmentNumber, [2]);
  unfoldExtents(store, 2, [extent]);
  assert.deepEqual(columns.firstIndex, [3, 5]);
});
