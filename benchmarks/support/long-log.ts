// Measures nodes with long logs. A node creates the store; its last entry is then repeated through
// the log store alone, which is much faster than through a node; and a new process starts on the
// result.

import { execFile } from 'node:child_process';
import { readdirSync, rmSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { must } from '../../src/base/assert.ts';
import { partitionWrite } from '../../src/node/replica/storage/queue.ts';
import { layOutRun } from '../../src/ports/run.ts';
import type { PartitionWrite, StoredPartition, Wal } from '../../src/ports/wal.ts';
import { type Entry, LogEntry, payloadOf } from '../../src/raft/types.ts';
import { type DurableEngineName, durableEngines } from '../../src/wal/durable.ts';
import { compile } from './cluster-processes.ts';
import { sum } from './statistics.ts';

interface LogShape {
  readonly wal: DurableEngineName;
  readonly partitions: number;
  /** Entries of a partition that were written together. */
  readonly entriesPerRun: number;
  /** There is no checkpoint at the end of the log. */
  readonly isReplayed: boolean;
  readonly loadMs: number;
}

export const usualLog: LogShape = {
  wal: 'segment',
  partitions: 1,
  entriesPerRun: 64,
  isReplayed: false,
  loadMs: 2_000,
};

export interface NodeTask extends LogShape {
  readonly step: 'create' | 'measure';
  readonly path: string;
}

export interface NodeFigures {
  /** Of `openNode`. */
  readonly startMs: number;
  /** After the start and a garbage collection. */
  readonly residentBytes: number;
  readonly heapBytes: number;
  readonly writesPerSecond: number;
  readonly p99Ms: number;
}

const entriesPerBatch = 4_096;

/**
 * Yields the figures for each length. Its store is in `directory`, and is removed before the next
 * one.
 */
export async function* measureLongLog(
  directory: string,
  entryCounts: readonly number[],
  shape: LogShape = usualLog,
): AsyncGenerator<NodeFigures & { readonly entryCount: number; readonly diskBytes: number }> {
  const [from, to] = [join(import.meta.dirname, '../..'), join(directory, 'long-log-program')];
  const program = 'benchmarks/support/long-log-node';
  compile([join(from, `${program}.ts`), join(from, 'src/wal/sqlite/worker.ts')], { from, to });
  const path = join(directory, 'long-log');
  const run = async (step: NodeTask['step']): Promise<string> => {
    const task: NodeTask = { ...shape, step, path };
    const flags = [
      ...process.execArgv,
      '--expose-gc',
      join(to, `${program}.js`),
      JSON.stringify(task),
    ];
    return (await promisify(execFile)(process.execPath, flags)).stdout;
  };
  for (const entryCount of entryCounts) {
    await run('create');
    await lengthen(durableEngines[shape.wal].wal(path), entryCount, shape);
    const diskBytes = sum(readdirSync(path).map((name) => statSync(join(path, name)).size));
    const figures = JSON.parse(await run('measure')) as NodeFigures;
    rmSync(path, { recursive: true });
    yield { entryCount, diskBytes, ...figures };
  }
}

async function lengthen(wal: Wal, entryCount: number, shape: LogShape): Promise<void> {
  const partitions = (await wal.open()).partitions.filter(({ partitionId }) => partitionId > 0);
  const logs = await Promise.all(
    partitions.map(async (stored) => ({ ...stored, last: await lastEntry(wal, stored) })),
  );
  const addedCount = Math.ceil(entryCount / logs.length);
  const writes: PartitionWrite[] = [];
  for (let done = 0; done < addedCount; done += shape.entriesPerRun) {
    const count = Math.min(shape.entriesPerRun, addedCount - done);
    for (const { partitionId, last } of logs) {
      const entries = copiesOf(last, { firstIndex: last.index + 1 + done, count });
      writes.push(partitionWrite(partitionId, { entries }));
      if (writes.length * count < entriesPerBatch) continue;
      await wal.write({ writes: writes.splice(0), meta: new Map(), sync: false });
    }
  }
  for (const { partitionId, hardState, base, last } of logs) {
    const index = last.index + addedCount;
    writes.push(partitionWrite(partitionId, { hardState: { ...hardState, commitIndex: index } }));
    if (!shape.isReplayed)
      writes.push(partitionWrite(partitionId, { base: { ...base, index, term: last.term } }));
  }
  await wal.write({ writes, meta: new Map(), sync: true });
  await wal.close();
}

async function lastEntry(wal: Wal, { partitionId, lastIndex }: StoredPartition): Promise<Entry> {
  const [entry] = await wal.read({
    partitionId,
    fromIndex: lastIndex,
    endIndex: lastIndex + 1,
    bytesMax: 1,
  });
  return must(entry, 'the node has written an entry');
}

function copiesOf(
  entry: Entry,
  { firstIndex, count }: Record<'firstIndex' | 'count', number>,
): Entry[] {
  const { kind, term } = entry;
  const payload = payloadOf(entry);
  const write = (target: Uint8Array, offset: number): void => target.set(payload, offset);
  return layOutRun(new Array(count).fill({ kind, byteLength: payload.byteLength, write })).map(
    ({ bytes, start, end }, at) => new LogEntry(firstIndex + at, term, kind, bytes, start, end),
  );
}
