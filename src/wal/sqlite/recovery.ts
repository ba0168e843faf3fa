// Checks that SQLite has recovered every acknowledged batch. SQLite replays its journal
// (write-ahead log) up to the first damaged frame and does not say whether that was a torn write at
// the end, which was never acknowledged, or damage in the middle. Every transaction writes the
// batch mark (its own batch number and that of the last synced batch) to the journal. If a mark
// there names a later synced batch than the recovered one, acknowledged batches are lost. The
// journal is searched before anything is written and before the store is closed, because both would
// change the journal.

import { closeSync, copyFileSync, existsSync, linkSync, openSync, readSync } from 'node:fs';
import { join } from 'node:path';
import { utf8Bytes } from '../../base/bytes.ts';
import { KommanderError } from '../../base/errors.ts';
import { readmissionAdvice } from '../../base/wording.ts';
import { renamePath, syncDirectory, syncFile } from '../../ports/file-system.ts';
import { unlessMalformed } from '../engine/damage.ts';
import { type BatchMark, batchMarkBytesMax, decodeBatchMark } from '../engine/record.ts';
import { journalName } from './store.ts';

/** Keeps the journal of a store that lost something. Closing the store removes the original. */
export const keptJournalName: string = `${journalName}.damaged`;

const chunkBytes = 4_194_304;
/**
 * Marks are found by searching for the store's identity. This many bytes precede it: the record's
 * header and two batch numbers.
 */
const bytesBeforeIdentity = 24;

/**
 * Checks that the store has recovered everything that its journal proves to have been synced. The
 * journal must still be as `openDatabase` found it.
 *
 * @throws WAL_CORRUPT, now and at every later open
 */
export async function checkNothingLost(path: string, recovered: BatchMark): Promise<void> {
  const { identity, batchNumber } = recovered;
  const proven = provenBatch(path, identity);
  if (proven <= batchNumber) return;
  await keepJournal(path);
  throw new KommanderError(
    `the log store ${path} lost acknowledged batches ${batchNumber + 1} … ${proven}: its journal ` +
      `${journalName} is damaged in the middle. ${readmissionAdvice}`,
    {
      code: 'WAL_CORRUPT',
      details: { path, file: journalName, recovered: batchNumber, proven },
    },
  );
}

/** The highest batch that the journals in directory `path` prove to have been synced, or 0. */
export function provenBatch(path: string, identity: string): number {
  const files = [journalName, keptJournalName].map((name) => join(path, name)).filter(existsSync);
  return Math.max(0, ...files.map((file) => provenIn(file, identity)));
}

/**
 * Keeps the journal under a second name, so that the next open finds out too. SQLite does not
 * change the journal before it removes it, so a link is enough and takes no space.
 */
async function keepJournal(path: string): Promise<void> {
  const kept = join(path, keptJournalName);
  if (existsSync(kept)) return;
  const journal = join(path, journalName);
  try {
    linkSync(journal, kept);
  } catch {
    // Some file systems have no links. A copy gets its final name when it is complete. If the copy
    // fails too, its error says why.
    copyFileSync(journal, `${kept}.draft`);
    await syncFile(`${kept}.draft`);
    await renamePath(`${kept}.draft`, kept);
  }
  await syncDirectory(path);
}

function provenIn(file: string, identity: string): number {
  const name = utf8Bytes(identity);
  const needle = Buffer.from([name.byteLength, ...name]);
  let proven = 0;
  for (const bytes of chunksOf(file)) {
    for (let at = bytes.indexOf(needle); at >= 0; at = bytes.indexOf(needle, at + 1)) {
      const start = Math.max(0, at - bytesBeforeIdentity);
      const mark = unlessMalformed(() =>
        decodeBatchMark(bytes.subarray(start, at + needle.length)),
      );
      if (mark !== undefined) proven = Math.max(proven, mark.syncedBatch);
    }
  }
  return proven;
}

/** The content of a file in chunks. Each begins with the end of the previous one. */
function* chunksOf(file: string): Generator<Buffer> {
  const descriptor = openSync(file, 'r');
  try {
    const buffer = Buffer.allocUnsafe(chunkBytes + batchMarkBytesMax);
    let keptBytes = 0;
    for (;;) {
      const readBytes = readSync(descriptor, buffer, keptBytes, chunkBytes, null);
      if (readBytes === 0) return;
      const end = keptBytes + readBytes;
      yield buffer.subarray(0, end);
      keptBytes = Math.min(end, batchMarkBytesMax);
      buffer.copyWithin(0, end - keptBytes, end);
    }
  } finally {
    closeSync(descriptor);
  }
}
