// How the tools create a store: in a temporary directory, marked as unfinished until everything is
// written, read again and compared. If a tool is interrupted, it leaves nothing that a node could
// mistake for its log.
//
// A survey is the summary of a store that a full read gives. A base is where a partition's stored
// log begins, with the state there. The mark is the file that identifies a directory as a finished
// store.

import { constants, cp, mkdir, readdir } from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import { KommanderError } from '../../base/errors.ts';
import {
  removeEmptyDirectory,
  removePath,
  renamePath,
  syncDirectory,
  syncFile,
} from '../../ports/file-system.ts';
import type { SnapshotStore } from '../../ports/snapshot-store.ts';
import { emptyConfState, emptyHardState } from '../../raft/types.ts';
import { copySnapshots } from '../../wal/closed/snapshot-copy.ts';
import { copyStore } from '../../wal/closed/store-copy.ts';
import type { StoreItem } from '../../wal/closed/store-reader.ts';
import {
  type StoreSurvey,
  type SurveyedPartition,
  surveyStore,
} from '../../wal/closed/store-survey.ts';
import { publishMark, stateFolderName, withholdMark } from '../../wal/directory/store-directory.ts';
import { isOutOfSpace, unlessMissing } from '../../wal/files/files.ts';
import type { WalEngine } from './engines.ts';
import { checkedBases, type StoredBases, withBasesNoted } from './snapshots.ts';

/**
 * Creates a store of `engine` from `items` in the new directory `draft`. When it resolves, the
 * store is complete and durable.
 *
 * @param check compares what was read back, and returns the problems
 * @throws INVALID_ARGUMENT the directory exists: an earlier run was interrupted
 * @throws WAL_FAILED what was read back is wrong; the directory is removed, as after every other
 *   error
 */
export async function buildStore(build: {
  readonly engine: WalEngine;
  readonly tempPath: string;
  /**
   * The store from which the bases come. Their snapshots and databases are copied as well. Or a
   * function that writes them.
   */
  readonly source: string | ((snapshots: SnapshotStore) => Promise<void>);
  /** Adds further files to the checked store. */
  readonly complete?: () => Promise<void>;
  readonly items: AsyncIterable<StoreItem>;
  readonly check: (survey: StoreSurvey) => readonly string[];
}): Promise<void> {
  const { engine, tempPath, source } = build;
  await makeDirectory(tempPath);
  try {
    const wal = engine.wal(tempPath);
    try {
      await wal.open();
      await withholdMark(tempPath);
      await (typeof source === 'string'
        ? copySnapshots(source, wal.snapshots)
        : source(wal.snapshots));
      await copyStore(build.items, wal);
    } finally {
      await wal.close();
    }
    const problems = build.check(await surveyOf(engine, tempPath));
    if (problems.length > 0) {
      throw new KommanderError(
        `the new store is not what was written (${problems.slice(0, 5).join('; ')}): check the disk`,
        { code: 'WAL_FAILED', details: { path: tempPath } },
      );
    }
    if (typeof source === 'string') await copyStates(source, tempPath);
    await build.complete?.();
    await publishMark(tempPath);
  } catch (error) {
    await removePath(tempPath, { recursive: true });
    throw error;
  }
}

/**
 * Moves the finished store to its final place, which must be free or an empty directory.
 *
 * @throws WAL_FAILED it cannot be moved; it stays where it is
 */
export async function placeStore(tempPath: string, target: string): Promise<void> {
  try {
    if ((await namesIn(target)) !== undefined) await removeEmptyDirectory(target);
    await renamePath(tempPath, target);
    await syncDirectory(dirname(resolve(target)));
  } catch (cause) {
    throw storeNotMovedError({ tempPath, target }, cause);
  }
}

/** A mount point cannot be renamed, but the files in it can be moved. */
export function storeNotMovedError(
  { tempPath: draft, target }: { readonly tempPath: string; readonly target: string },
  cause: unknown,
): KommanderError {
  return new KommanderError(
    `the new store is complete, but cannot replace ${target} (${String(cause)}): move what is in ${target} ` +
      `elsewhere, and then what is in ${draft} into it`,
    { code: 'WAL_FAILED', details: { path: target, draft }, cause },
  );
}

/** Names in a directory; undefined if it does not exist. */
export function namesIn(path: string): Promise<readonly string[] | undefined> {
  return unlessMissing(readdir(path));
}

/**
 * The differences between two stores, in words. Only the division of the entries into runs (stored
 * blocks) may differ.
 */
export function storeDifferences(expected: StoreSurvey, found: StoreSurvey): string[] {
  const problems: string[] = [];
  if (found.damageCount > 0) problems.push(`${found.damageCount} places are damaged`);
  if (metadataText(expected) !== metadataText(found))
    problems.push('the metadata of the node differs');
  const textsOf = ({ partitions }: StoreSurvey): Map<number, string> =>
    new Map(partitions.map((each) => [each.partitionId, partitionText(each)]));
  const [one, other] = [textsOf(expected), textsOf(found)];
  for (const id of new Set([...one.keys(), ...other.keys()])) {
    if (one.get(id) !== other.get(id)) problems.push(`partition ${id} differs`);
  }
  return problems;
}

/** A base may have no snapshot, because its state is only in the database of a service. */
async function copyStates(source: string, draft: string): Promise<void> {
  const [from, to] = [join(source, stateFolderName), join(draft, stateFolderName)];
  if ((await namesIn(from)) === undefined) return;
  try {
    await cp(from, to, { recursive: true, dereference: true, mode: constants.COPYFILE_FICLONE });
    for (const entry of await readdir(to, { recursive: true, withFileTypes: true }))
      await (entry.isDirectory() ? syncDirectory : syncFile)(join(entry.parentPath, entry.name));
    await syncDirectory(to);
  } catch (cause) {
    throw new KommanderError(`the databases in ${from} cannot be copied: ${String(cause)}`, {
      code: isOutOfSpace(cause) ? 'DISK_FULL' : 'WAL_FAILED',
      details: { path: from },
      cause,
    });
  }
}

async function makeDirectory(draft: string): Promise<void> {
  try {
    await mkdir(dirname(resolve(draft)), { recursive: true });
    await mkdir(draft, { mode: 0o700 });
  } catch (cause) {
    throw new KommanderError(
      `the directory ${draft} cannot be created (${String(cause)}): an earlier run may have been interrupted; remove it and try again`,
      { code: 'INVALID_ARGUMENT', details: { argument: 'TO', path: draft }, cause },
    );
  }
}

async function surveyOf(engine: WalEngine, path: string): Promise<StoreSurvey> {
  const reader = await engine.read(path);
  try {
    const bases: StoredBases = new Map();
    const survey = await surveyStore(withBasesNoted(reader.items(), bases), { digest: true });
    const { damages } = await checkedBases(path, bases);
    return { ...survey, damageCount: survey.damageCount + damages.length };
  } finally {
    await reader.close();
  }
}

function metadataText({ metadata }: StoreSurvey): string {
  return JSON.stringify(
    [...metadata]
      .map(([name, value]) => [name, Buffer.from(value).toString('hex')])
      .sort(([one = ''], [other = '']) => (one < other ? -1 : 1)),
  );
}

/**
 * Treats absent records and their default values as equal, because engines differ in what they
 * store.
 */
export function partitionText(partition: SurveyedPartition): string {
  const { byteLength: _bytes, hardState, base, ...rest } = partition;
  return JSON.stringify([
    Object.entries(rest).sort(([one], [other]) => (one < other ? -1 : 1)),
    hardState ?? emptyHardState,
    base ?? { index: 0, term: 0, confState: emptyConfState },
  ]);
}
