// Stores each snapshot in a file, for every engine, on a disk or in memory. A file is written under
// a temporary name and renamed when it is complete and synced. So a file with its final name is
// complete, even after a power loss.
//
// An unfinished file is a draft. A file has a head, blocks with a checksum each, and a foot with
// the snapshot's size and checksum (`SnapshotFacts`; the format is in `snapshot-format.ts`). So a
// draft whose writing was interrupted can be resumed after its last intact block.

import { assert } from '../../base/assert.ts';
import { MalformedBytesError } from '../../base/bytes.ts';
import { isKommanderError, KommanderError } from '../../base/errors.ts';
import { readmissionAdvice } from '../../base/wording.ts';
import { checksumAfter } from '../../ports/checksum.ts';
import type {
  SnapshotFacts,
  SnapshotReader,
  SnapshotStore,
  SnapshotWriter,
  StoredSnapshot,
} from '../../ports/snapshot-store.ts';
import { unlessMalformed } from '../engine/damage.ts';
import { type Files, isOutOfSpace, type StoredFile, unlessMissing } from '../files/files.ts';
import {
  blockBytes,
  blockHeadBytes,
  blockPosition,
  bytesInBlock,
  checkHead,
  decodeBlock,
  decodeFoot,
  encodeBlockHead,
  encodeFoot,
  encodeHead,
  fileBytes,
  footBytes,
  headBytes,
  isHead,
} from './snapshot-format.ts';

/** The ending of files with finished snapshots. */
export const finishedSuffix = '.snapshot';
const draftSuffix = '.draft';
/**
 * Bytes between two syncs while a snapshot is written. A power loss can destroy this many bytes of
 * an unfinished snapshot, and a sync of the log may have to wait until they are written.
 */
const unsyncedBytesMax = 8_388_608;
/** Files up to this size are read with one call when they are opened. */
const loadedBytesMax = 65_536;

/** Throws DISK_FULL unless a snapshot that has `writtenBytes` may grow by `byteLength`. */
type SpaceCheck = (byteLength: number, writtenBytes: number) => void;

type ReadFile = Pick<StoredFile, 'byteLength' | 'read' | 'close'>;

/**
 * The snapshots in `files`, which contain nothing else. The directory is claimed (`Files.claim`) on
 * first use.
 */
export function fileSnapshots(files: Files, checkSpace: SpaceCheck = () => {}): SnapshotStore {
  let claiming: Promise<void> | undefined;

  /** Every call begins here. @param name of the snapshot that the call concerns */
  async function claim(name?: string): Promise<void> {
    if (name !== undefined) checkName(name);
    claiming ??= files.claim();
    try {
      await claiming;
    } catch (error) {
      claiming = undefined;
      throw error;
    }
  }

  return {
    create: (name) =>
      withTypedErrors(name, async () => {
        await claim(name);
        await files.remove(name + draftSuffix);
        const file = await files.open(name + draftSuffix, { create: true });
        try {
          await file.write([encodeHead()], 0);
        } catch (error) {
          await file.close();
          await files.remove(name + draftSuffix);
          throw error;
        }
        return writerOf({ files, name, file, checkSpace, byteLength: 0, checksum: 0 });
      }),
    resume: (name) =>
      withTypedErrors(name, async () => {
        await claim(name);
        const file = await unlessMissing(files.open(name + draftSuffix, { create: false }));
        if (file === undefined) return undefined;
        let whole: SnapshotFacts | undefined;
        try {
          const found = await intactPrefix(file);
          if (found !== undefined) await writeEndAgain({ files, name, file }, found.byteLength);
          whole = found;
        } finally {
          if (whole === undefined) await file.close();
        }
        return whole === undefined
          ? undefined
          : writerOf({ files, name, file, checkSpace, ...whole });
      }),
    open: (name, expected) =>
      withTypedErrors(name, async () => {
        await claim(name);
        const opened = await unlessMissing(files.open(name + finishedSuffix, { create: false }));
        if (opened === undefined) throw damaged(name, 'it is missing');
        const file = opened.byteLength <= loadedBytesMax ? await loadIntoMemory(opened) : opened;
        try {
          await checkComplete(name, file, expected);
        } catch (error) {
          await file.close();
          throw error;
        }
        return readerOf(name, file, expected.byteLength);
      }),
    list: () =>
      withTypedErrors('', async () => {
        await claim();
        const names = (await files.names?.()) ?? (await files.list()).map(({ name }) => name);
        const snapshots = names.flatMap(storedSnapshot);
        // A writer may have ended between renaming its file and syncing the new name.
        if (snapshots.some(({ isFinished }) => isFinished)) await files.syncNames();
        return snapshots;
      }),
    remove: (name) =>
      withTypedErrors(name, async () => {
        await claim(name);
        // The draft is removed first, because a snapshot of the same name may be started while the
        // old file is removed.
        await files.remove(name + draftSuffix);
        await files.remove(name + finishedSuffix);
      }),
  };
}

/**
 * Size and checksum of a finished snapshot, from the end of its file.
 *
 * @throws SNAPSHOT_CORRUPT
 */
export function finishedFacts(files: Files, name: string): Promise<SnapshotFacts> {
  return withTypedErrors(name, async () => {
    const file = await unlessMissing(files.open(name + finishedSuffix, { create: false }));
    if (file === undefined) throw damaged(name, 'it is missing');
    try {
      const position = Math.max(0, file.byteLength - footBytes);
      const foot = await file.read({ position, byteLength: footBytes });
      return decodeOrThrowDamaged(name, 0, () => decodeFoot(foot));
    } finally {
      await file.close();
    }
  });
}

/** Reads a file into memory and closes it. */
async function loadIntoMemory(file: StoredFile): Promise<ReadFile> {
  try {
    const bytes = await file.read({ position: 0, byteLength: file.byteLength });
    return {
      byteLength: bytes.byteLength,
      read: async ({ position, byteLength }) => bytes.slice(position, position + byteLength),
      close: async () => {},
    };
  } finally {
    await file.close();
  }
}

function storedSnapshot(fileName: string): StoredSnapshot[] {
  for (const [end, isFinished] of [
    [finishedSuffix, true],
    [draftSuffix, false],
  ] as const) {
    if (fileName.endsWith(end)) return [{ name: fileName.slice(0, -end.length), isFinished }];
  }
  return [];
}

function checkName(name: string): void {
  assert(/^[a-z0-9-]{1,128}$/.test(name), 'a snapshot has a name that any file system accepts');
}

interface SnapshotDraft extends SnapshotFacts {
  readonly files: Files;
  readonly name: string;
  readonly file: StoredFile;
  readonly checkSpace: SpaceCheck;
}

/** An unfinished file that ends with a complete block. `checksum` covers the bytes so far. */
function writerOf(draft: SnapshotDraft): SnapshotWriter {
  const { files, name, file, checkSpace } = draft;
  const block = new Uint8Array(blockBytes);
  let blockNumber = draft.byteLength / blockBytes;
  let filledBytes = 0;
  let unsyncedBytes = 0;
  let { byteLength, checksum } = draft;
  let isNameSynced = false;
  let isEnded = false;
  assert(Number.isInteger(blockNumber), 'a draft is resumed after a complete block');

  async function writeBlock(): Promise<void> {
    checkSpace(blockHeadBytes + filledBytes, blockNumber * blockBytes);
    const content = block.subarray(0, filledBytes);
    await file.write([encodeBlockHead(blockNumber, content), content], blockPosition(blockNumber));
    blockNumber += 1;
    filledBytes = 0;
    unsyncedBytes += content.byteLength;
    if (unsyncedBytes < unsyncedBytesMax) return;
    await syncDraft(draft);
    // From now on the draft can be resumed, if its name survives.
    if (!isNameSynced) await files.syncNames();
    isNameSynced = true;
    unsyncedBytes = 0;
  }

  async function end(): Promise<void> {
    assert(!isEnded, 'a snapshot that is written has one end');
    isEnded = true;
    await file.close();
  }

  return {
    get byteLength() {
      return byteLength;
    },
    append: (bytes) =>
      withTypedErrors(name, async () => {
        assert(!isEnded, 'nothing is appended after the end');
        for (let at = 0; at < bytes.byteLength;) {
          const part = bytes.subarray(at, at + blockBytes - filledBytes);
          block.set(part, filledBytes);
          filledBytes += part.byteLength;
          at += part.byteLength;
          if (filledBytes === blockBytes) await writeBlock();
        }
        checksum = checksumAfter(checksum, bytes);
        byteLength += bytes.byteLength;
      }),
    finish: () =>
      withTypedErrors(name, async () => {
        assert(!isEnded, 'a snapshot is finished once');
        if (filledBytes > 0) await writeBlock();
        const facts = { byteLength, checksum };
        await file.write([encodeFoot(facts)], fileBytes(byteLength) - footBytes);
        await syncDraft(draft);
        await end();
        await files.rename(name + draftSuffix, name + finishedSuffix);
        await files.syncNames();
        return facts;
      }),
    suspend: () => withTypedErrors(name, end),
    discard: () =>
      withTypedErrors(name, async () => {
        if (!isEnded) await end();
        await files.remove(name + draftSuffix);
      }),
  };
}

type DraftFile = Pick<SnapshotDraft, 'files' | 'name' | 'file'>;

/**
 * After a failed sync, the page cache shows blocks that the disk lacks. So the draft is removed,
 * and never finished.
 */
async function syncDraft({ files, name, file }: DraftFile): Promise<void> {
  try {
    await file.sync();
  } catch (error) {
    // If this fails too, `writeEndAgain` stores the blocks when the draft is resumed.
    await files.remove(name + draftSuffix).catch(() => {});
    throw error;
  }
}

/**
 * Rewrites and syncs the end of a resumed draft (an unfinished file). Its previous writer may not
 * have synced those blocks, or the sync may have failed.
 */
async function writeEndAgain(draft: DraftFile, byteLength: number): Promise<void> {
  const { file } = draft;
  const end = blockPosition(byteLength / blockBytes);
  const firstBlock = (byteLength - unsyncedBytesMax) / blockBytes;
  const position = firstBlock <= 0 ? 0 : blockPosition(firstBlock);
  await file.write([await file.read({ position, byteLength: end - position })], position);
  await syncDraft(draft);
}

/**
 * Size and checksum of the intact part of an unfinished file. Undefined if not even its head is
 * intact.
 */
async function intactPrefix(file: StoredFile): Promise<SnapshotFacts | undefined> {
  const head = await file.read({ position: 0, byteLength: headBytes });
  if (!isHead(head)) return undefined;
  let checksum = 0;
  for (let number = 0; ; number++) {
    const position = blockPosition(number);
    const isThere = position + blockHeadBytes + blockBytes <= file.byteLength;
    if (!isThere) return { byteLength: number * blockBytes, checksum };
    const bytes = await file.read({ position, byteLength: blockHeadBytes + blockBytes });
    const content = unlessMalformed(() => decodeBlock(number, bytes, blockBytes));
    if (content === undefined) return { byteLength: number * blockBytes, checksum };
    checksum = checksumAfter(checksum, content);
  }
}

async function checkComplete(name: string, file: ReadFile, expected: SnapshotFacts): Promise<void> {
  const wholeBytes = fileBytes(expected.byteLength);
  if (file.byteLength !== wholeBytes) {
    throw damaged(name, `it has ${file.byteLength} bytes, expected ${wholeBytes}`);
  }
  const head = await file.read({ position: 0, byteLength: headBytes });
  const foot = await file.read({ position: wholeBytes - footBytes, byteLength: footBytes });
  const facts = decodeOrThrowDamaged(name, 0, () => {
    checkHead(head);
    return decodeFoot(foot);
  });
  if (facts.byteLength === expected.byteLength && facts.checksum === expected.checksum) return;
  throw damaged(name, 'its foot is that of another snapshot');
}

function readerOf(name: string, file: ReadFile, byteLength: number): SnapshotReader {
  let isClosed = false;
  return {
    read: (offset, byteLengthMax, buffer) =>
      withTypedErrors(name, async () => {
        assert(offset >= 0, 'an offset is not negative');
        assert(byteLengthMax > 0, 'a read is not empty');
        if (offset >= byteLength) return new Uint8Array(0);
        const number = Math.floor(offset / blockBytes);
        const expectedBytes = bytesInBlock(number, byteLength);
        const range = {
          position: blockPosition(number),
          byteLength: blockHeadBytes + expectedBytes,
        };
        const bytes = await file.read(range, buffer);
        const content = decodeOrThrowDamaged(name, number, () =>
          decodeBlock(number, bytes, expectedBytes),
        );
        const from = offset - number * blockBytes;
        return content.subarray(from, from + byteLengthMax);
      }),
    async close() {
      if (isClosed) return;
      isClosed = true;
      await withTypedErrors(name, () => file.close());
    },
  };
}

function decodeOrThrowDamaged<T>(name: string, block: number, decode: () => T): T {
  try {
    return decode();
  } catch (error) {
    if (!(error instanceof MalformedBytesError)) throw error;
    throw damaged(name, `block ${block}: ${error.message}`, block);
  }
}

function damaged(name: string, reason: string, block?: number): KommanderError {
  return new KommanderError(
    `the stored snapshot ${name} is damaged: ${reason}. ${readmissionAdvice}`,
    { code: 'SNAPSHOT_CORRUPT', details: { snapshot: name, block, reason } },
  );
}

/** Turns errors of the files into typed errors. */
async function withTypedErrors<T>(name: string, work: () => Promise<T>): Promise<T> {
  try {
    return await work();
  } catch (cause) {
    // An assertion is the caller's mistake.
    if (isKommanderError(cause) || (cause instanceof Error && cause.name === 'AssertionError'))
      throw cause;
    const isFull = isOutOfSpace(cause);
    const todo = isFull ? 'free some space' : 'check the disk';
    throw new KommanderError(`the snapshot ${name} failed: ${String(cause)}; ${todo}`, {
      code: isFull ? 'DISK_FULL' : 'WAL_FAILED',
      details: { snapshot: name },
      cause,
    });
  }
}
