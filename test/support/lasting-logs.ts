// Batches for a segment store with lasting logs and segments of 64 KiB. Some segments stay, full of
// short runs, while later ones die, whose records replace and remove what the former have.

import assert from 'node:assert/strict';
import type { Random } from '../../src/base/random.ts';
import {
  type PartitionWrite,
  partitionWrite,
  type Wal,
  type WalBatch,
} from '../../src/ports/wal.ts';
import { EntryKind } from '../../src/raft/types.ts';
import {
  copyModel,
  entryText,
  laidOut,
  lastIndexOf,
  membersOf,
  numbered,
  randomBatch,
  type WalModel,
  writeToModel,
} from '../../src/testing/contracts/wal/model.ts';

const lastingIds = [901, 902, 903];
const churningId = 900;

/** A part with one run of `count` entries. */
export function runPart(
  partitionId: number,
  run: { index: number; term?: number; count?: number; payloadBytes?: number },
): PartitionWrite {
  const { index, term = 1, count = 1, payloadBytes = 8 } = run;
  const payloads = Array.from({ length: count }, (_, at) => ({
    kind: EntryKind.normal,
    bytes: new Uint8Array(payloadBytes).fill(index + at + term),
  }));
  return partitionWrite(partitionId, { entries: numbered(laidOut(payloads), { index, term }) });
}

/** A part that compacts a log through an entry. */
export function compactionPart(partitionId: number, index: number, term = 1): PartitionWrite {
  const base = { index, term, confState: membersOf([1]), data: undefined };
  return partitionWrite(partitionId, { base, compactThroughIndex: index });
}

/** Parts that fill `payloadBytes` with an entry that is compacted at once. */
export function churnParts(model: WalModel, payloadBytes: number): PartitionWrite[] {
  const index = (model.partitions.get(churningId)?.compactedIndex ?? 0) + 1;
  return [runPart(churningId, { index, payloadBytes }), compactionPart(churningId, index)];
}

/** The batch with this number: four of every sixteen are kept, and most of the others die. */
export function lastingBatch(random: Random, model: WalModel, number: number): WalBatch {
  const batch = randomBatch(random, model, 100);
  const writes = random.below(2) === 0 ? [...batch.writes] : [];
  const id = lastingIds[random.below(lastingIds.length)] as number;
  if (number % 16 < 4) writes.push(...shortRuns(model, id, 150 + random.below(150)));
  else {
    writes.push(...churnParts(model, 10_000 + random.below(20_000)));
    if (random.below(2) === 0) writes.push(...changeOf(random, model, id));
  }
  return { ...batch, writes };
}

function shortRuns(model: WalModel, id: number, count: number): PartitionWrite[] {
  const partition = model.partitions.get(id);
  const first = (partition === undefined ? 0 : lastIndexOf(partition)) + 1;
  const term = partition?.entries.at(-1)?.term ?? partition?.compactedTerm ?? 1;
  return Array.from({ length: count }, (_, at) => runPart(id, { index: first + at, term }));
}

/** Extends, trims, overwrites or resets a lasting log. */
function changeOf(random: Random, model: WalModel, id: number): PartitionWrite[] {
  const { entries = [] } = model.partitions.get(id) ?? {};
  const choice = random.below(16);
  if (entries.length === 0 || choice < 5) return shortRuns(model, id, 1 + random.below(40));
  const reach = Math.min(entries.length, 100);
  const { index, term } = entries[
    choice < 10 ? random.below(reach) : entries.length - 1 - random.below(reach)
  ] as (typeof entries)[number];
  if (choice < 10) return [compactionPart(id, index, term)];
  const replacement = runPart(id, { index, term: term + random.below(2), payloadBytes: 9 });
  if (choice < 14) return [replacement];
  if (choice === 14) return [replacement, compactionPart(id, index, replacement.entries[0]?.term)];
  return [{ ...compactionPart(id, random.below(index), term), resetLog: true }];
}

/** Writes a batch to the store. @returns the model after it */
export async function writeToBoth(wal: Wal, model: WalModel, batch: WalBatch): Promise<WalModel> {
  await wal.write(batch);
  const next = copyModel(model);
  writeToModel(next, batch);
  return next;
}

/** Checks that the store has the entries of the model. */
export async function assertEntries(wal: Wal, model: WalModel): Promise<void> {
  for (const [partitionId, partition] of model.partitions) {
    const fromIndex = partition.compactedIndex + 1;
    const endIndex = lastIndexOf(partition) + 1;
    if (fromIndex === endIndex) continue;
    const range = { partitionId, fromIndex, endIndex, bytesMax: Number.POSITIVE_INFINITY };
    assert.deepEqual((await wal.read(range)).map(entryText), partition.entries.map(entryText));
  }
}
