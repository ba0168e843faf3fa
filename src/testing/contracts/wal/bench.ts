// What the tests of a log store's contract share: an open store together with a model of what it
// must hold, the checks that compare the two, and short ways to write down batches.

import assert from 'node:assert/strict';
import { isKommanderError } from '../../../base/errors.ts';
import {
  type LogBase,
  type PartitionId,
  type PartitionWrite,
  partitionWrite,
  type Wal,
  type WalBatch,
  type WalContents,
} from '../../../ports/wal.ts';
import { type Entry, EntryKind, type LogIndex, type Term } from '../../../raft/types.ts';
import {
  contentsOf,
  emptyModel,
  entryText,
  laidOut,
  lastIndexOf,
  membersOf,
  numbered,
  type WalModel,
  writeToModel,
} from './model.ts';

/** A location for a log store: a directory, a bucket, an object in memory. */
export interface WalPlace {
  /**
   * Makes a store at this location, not yet open. It must find what earlier stores wrote before
   * they were closed. A store in memory returns the same object again.
   */
  wal(): Wal;
  /** Removes the location. Called once, after every store on it was closed. */
  remove(): Promise<void>;
}

/** An open store that can be restarted. */
export interface Store {
  readonly place: WalPlace;
  wal: Wal;
  contents: WalContents;
  /** What the store must hold after the batches of `writeBoth`. */
  readonly model: WalModel;
  /** Closes the store and opens it again. One that is broken may fail to close. */
  reopen(how?: { readonly isBroken: boolean }): Promise<WalContents>;
}

export async function openStore(place: WalPlace): Promise<Store> {
  const wal = place.wal();
  const store: Store = {
    place,
    wal,
    contents: withoutBuffers(await wal.open()),
    model: emptyModel(),
    async reopen(how) {
      await (how?.isBroken ? Promise.allSettled([store.wal.close()]) : store.wal.close());
      store.wal = place.wal();
      store.contents = withoutBuffers(await store.wal.open());
      return store.contents;
    },
  };
  return store;
}

/** The node accepts a `Buffer` for a `Uint8Array`, but a strict comparison tells them apart. */
function withoutBuffers({ partitions, meta }: WalContents): WalContents {
  const plain = (bytes: Uint8Array) => (Buffer.isBuffer(bytes) ? new Uint8Array(bytes) : bytes);
  return {
    partitions: partitions.map(({ base, ...rest }) => ({
      ...rest,
      base: { ...base, data: base.data && plain(base.data) },
    })),
    meta: new Map(Array.from(meta, ([name, bytes]) => [name, plain(bytes)])),
  };
}

/** Partition 1 with three batches, of terms 1, 2 and 3: entries 1 … 5, 6 … 10 and 11 … 15. */
export async function writeThreeRuns(store: Store): Promise<void> {
  for (const term of [1, 2, 3]) {
    const texts = [1, 2, 3, 4, 5].map((i) => `term ${term} entry ${i}`);
    const entries = entriesFrom(term * 5 - 4, term, texts);
    await write(store, { entries });
  }
}

export async function writeBoth(store: Store, batch: WalBatch): Promise<void> {
  await store.wal.write(batch);
  writeToModel(store.model, batch);
}

/** Writes to partition 1 of the store and of its model. */
export function write(store: Store, content: Partial<PartitionWrite>): Promise<void> {
  return writeBoth(store, batchOf(partitionWrite(1, content)));
}

/** The store must refuse this write to partition 1. */
export function assertWriteRejected(store: Store, content: Partial<PartitionWrite>): Promise<void> {
  return assert.rejects(store.wal.write(batchOf(partitionWrite(1, content))));
}

/** Compares the store with its model before and after a restart. */
export async function checkRestart(store: Store): Promise<void> {
  await checkAll(store);
  await store.reopen();
  await checkAll(store);
}

/** Compares all entries with the model, and the result of `open` if nothing was written since. */
export async function checkAll(store: Store): Promise<void> {
  const { model } = store;
  for (const [partitionId, partition] of model.partitions) {
    const range = { from: partition.compactedIndex + 1, end: lastIndexOf(partition) + 1 };
    if (range.from === range.end) continue;
    const read = await factsOfLog(store.wal, partitionId, range);
    assert.deepEqual(read, partition.entries.map(entryText));
  }
  if (store.wal.stats().writeCount === 0) assert.deepEqual(store.contents, contentsOf(model));
}

export async function factsOfLog(
  wal: Wal,
  partitionId: PartitionId,
  range: { readonly from: LogIndex; readonly end: LogIndex },
): Promise<string[]> {
  return (await entriesOfLog(wal, partitionId, range)).map(entryText);
}

export function entriesOfLog(
  wal: Wal,
  partitionId: PartitionId,
  range: { readonly from: LogIndex; readonly end: LogIndex },
): Promise<readonly Entry[]> {
  const { from: fromIndex, end: endIndex } = range;
  return wal.read({ partitionId, fromIndex, endIndex, bytesMax: Number.POSITIVE_INFINITY });
}

export function batchOf(...writes: readonly PartitionWrite[]): WalBatch {
  return { writes, meta: new Map(), sync: false };
}

export function metaBatch(facts: Readonly<Record<string, string | undefined>>): WalBatch {
  const meta = new Map<string, Uint8Array | undefined>();
  for (const [name, text] of Object.entries(facts))
    meta.set(name, text === undefined ? undefined : bytesOf(text));
  return { writes: [], meta, sync: false };
}

export function entriesFrom(index: LogIndex, term: Term, texts: readonly string[]): Entry[] {
  const payloads = texts.map((text) => ({ kind: EntryKind.normal, bytes: bytesOf(text) }));
  return numbered(laidOut(payloads), { index, term });
}

export function baseAt(index: LogIndex, term: Term, text?: string): LogBase {
  const data = text === undefined ? undefined : bytesOf(text);
  return { index, term, confState: membersOf([1, 2, 3]), data };
}

export function vote(term: Term): { term: Term; votedFor: number; commitIndex: LogIndex } {
  return { term, votedFor: 2, commitIndex: 0 };
}

export function bytesOf(text: string): Uint8Array {
  return Uint8Array.from(Buffer.from(text, 'utf8'));
}

export function isInvalid(error: unknown): boolean {
  return isKommanderError(error, 'INVALID_ARGUMENT');
}
