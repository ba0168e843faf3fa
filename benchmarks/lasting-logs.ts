// What do lasting logs cost the segment store? It fills logs that keep their entries, and then lets
// another partition write and compact. It gives the bytes that the cleaner has copied for each byte
// kept, the highest ratio of the files to the entries, and the time and the memory of opening.
//
//   npm run bench -- lasting-logs [--kept-mib 256] [--churn-mib 2048] [--logs 1] [--path DIR]
//     [--entry-bytes 1024] [--run-entries 16] [--share 0] [--trim] [--segment-mib 16]
//
// `--share 0.05` puts that share of the later bytes into the lasting logs, and `--trim` removes as
// much from their starts. With `--run-entries 1`, every entry is a write of its own.
//
// The figures are in benchmarks/results.md.

import { mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';
import { parseArgs } from 'node:util';
import { runHeaderBytes } from '../src/ports/run.ts';
import { type PartitionWrite, partitionWrite, type Wal } from '../src/ports/wal.ts';
import { EntryKind } from '../src/raft/types.ts';
import { laidOut, membersOf, numbered } from '../src/testing/contracts/wal/model.ts';
import { recordBytes } from '../src/wal/segment/record.ts';
import { segmentWal } from '../src/wal/segment.ts';

const { values } = parseArgs({
  options: {
    'kept-mib': { type: 'string', default: '256' },
    'churn-mib': { type: 'string', default: '2048' },
    logs: { type: 'string', default: '1' },
    'entry-bytes': { type: 'string', default: '1024' },
    'run-entries': { type: 'string', default: '16' },
    share: { type: 'string', default: '0' },
    trim: { type: 'boolean', default: false },
    'segment-mib': { type: 'string', default: '16' },
    path: { type: 'string', default: tmpdir() },
  },
});
const mebibyte = 1_048_576;
const segmentBytes = Number(values['segment-mib']) * mebibyte;
const batchBytes = segmentBytes / 64;
const logCount = Number(values.logs);
const runEntries = Number(values['run-entries']);
const entryBytes = Number(values['entry-bytes']);
const payload = { kind: EntryKind.normal, bytes: new Uint8Array(entryBytes).fill(1) };
/** A run with its headers. */
const runBytes = recordBytes(
  runHeaderBytes + runEntries * (entryBytes + (entryBytes < 128 ? 2 : 3)),
);
const churningId = 0;

const path = mkdtempSync(join(values.path, 'kommander-lasting-'));
const wal = segmentWal({ path, segmentBytes });
const lastIndexes = new Map<number, number>();
let keptRunCount = 0;
let trimmedRunCount = 0;

function nextRun(partitionId: number, payloads: readonly (typeof payload)[]): PartitionWrite {
  const index = (lastIndexes.get(partitionId) ?? 0) + 1;
  lastIndexes.set(partitionId, index + payloads.length - 1);
  return partitionWrite(partitionId, { entries: numbered(laidOut(payloads), { index, term: 1 }) });
}

function keptRun(): PartitionWrite {
  return nextRun(1 + (keptRunCount++ % logCount), new Array(runEntries).fill(payload));
}

function compaction(partitionId: number, index: number): PartitionWrite {
  const base = { index, term: 1, confState: membersOf([1]), data: undefined };
  return partitionWrite(partitionId, { base, compactThroughIndex: index });
}

function trimmedRun(): PartitionWrite {
  const number = trimmedRunCount++;
  return compaction(1 + (number % logCount), (Math.floor(number / logCount) + 1) * runEntries);
}

function write(writes: readonly PartitionWrite[]): Promise<void> {
  return wal.write({ writes, meta: new Map(), sync: true });
}

function fileBytes(): number {
  const sizeOf = (name: string) => statSync(join(path, name), { throwIfNoEntry: false })?.size ?? 0;
  return readdirSync(path).reduce((sum, name) => sum + sizeOf(name), 0);
}

function heapBytes(): number {
  // The buffers that one collection has found are counted until the next.
  globalThis.gc?.();
  globalThis.gc?.();
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  return heapUsed + arrayBuffers;
}

async function fill(): Promise<void> {
  while (keptRunCount * runBytes < Number(values['kept-mib']) * mebibyte)
    await write(Array.from({ length: Math.ceil(batchBytes / runBytes) }, keptRun));
}

/** Headers and marks count as copied, which adds about a thousandth of the churn. */
async function churn(): Promise<void> {
  const filler = [{ ...payload, bytes: new Uint8Array(batchBytes) }];
  const batchCount = (Number(values['churn-mib']) * mebibyte) / batchBytes;
  const [bytesBefore, runsBefore] = [wal.stats().bytesWritten, keptRunCount];
  if (batchCount === 0) return;
  let ratioMax = 0;
  for (let count = 1; count <= batchCount; count++) {
    const writes = [nextRun(churningId, filler)];
    while ((keptRunCount - runsBefore) * runBytes < count * batchBytes * Number(values.share))
      writes.push(keptRun(), ...(values.trim ? [trimmedRun()] : []));
    if (count % 64 === 0) {
      writes.push(compaction(churningId, count));
      ratioMax = Math.max(ratioMax, fileBytes() / ((keptRunCount - trimmedRunCount) * runBytes));
    }
    await write(writes);
  }
  const ownBytes = batchCount * batchBytes + (keptRunCount - runsBefore) * runBytes;
  const copiedBytes = wal.stats().bytesWritten - bytesBefore - ownBytes;
  console.log(`copied per byte kept: ${(copiedBytes / (keptRunCount * runBytes)).toFixed(2)}`);
  console.log(`files per byte kept, at most: ${ratioMax.toFixed(2)}`);
}

async function readFirstLog(store: Wal): Promise<void> {
  const firstIndex = Math.ceil(trimmedRunCount / logCount) * runEntries + 1;
  const endIndex = Math.min((lastIndexes.get(1) ?? 0) + 1, firstIndex + 1_000_000);
  const startMs = performance.now();
  for (let fromIndex = firstIndex; fromIndex < endIndex;)
    fromIndex += (await store.read({ partitionId: 1, fromIndex, endIndex, bytesMax: mebibyte }))
      .length;
  const entryUs = (1_000 * (performance.now() - startMs)) / (endIndex - firstIndex);
  console.log(`reading a log: ${entryUs.toFixed(1)} µs for each entry`);
}

async function reopen(): Promise<void> {
  const reopened = segmentWal({ path, segmentBytes });
  const before = heapBytes();
  let highest = before;
  const sample = () => (highest = Math.max(highest, process.memoryUsage().heapUsed));
  const timer = setInterval(sample, 1);
  const startMs = performance.now();
  const startUsage = process.cpuUsage();
  await reopened.open();
  const { user, system } = process.cpuUsage(startUsage);
  const openMs = performance.now() - startMs;
  sample();
  clearInterval(timer);
  const inMib = (bytes: number): string => `${((bytes - before) / mebibyte).toFixed(1)} MiB`;
  console.log(`opening ${keptRunCount - trimmedRunCount} runs: ${openMs.toFixed(0)} ms`);
  console.log(`CPU time of opening: ${((user + system) / 1_000).toFixed(0)} ms`);
  console.log(`heap after opening: ${inMib(heapBytes())}, at most ${inMib(highest)} meanwhile`);
  await readFirstLog(reopened);
  await reopened.close();
}

try {
  wal._allowLastingLogs?.();
  await wal.open();
  const before = heapBytes();
  await fill();
  console.log(`heap after filling: ${((heapBytes() - before) / mebibyte).toFixed(1)} MiB`);
  await churn();
  await wal.close();
  await reopen();
} finally {
  rmSync(path, { recursive: true, force: true });
}
