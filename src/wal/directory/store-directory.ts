// The directory of a durable log store. Only its owner has access to it. The marker file
// `KOMMANDER` (the "mark") names the engine and the version that wrote the store, so that no engine
// mistakes the files of another one for an empty store.

import { existsSync } from 'node:fs';
import { access, constants, mkdir, open, readdir, readFile } from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import process from 'node:process';
import { invalidOption, KommanderError } from '../../base/errors.ts';
import { isError } from '../../base/thrown.ts';
import { parentOfCreated, renamePath, syncLocalDirectory } from '../../ports/file-system.ts';
import { isOutOfSpace, unlessMissing } from '../files/files.ts';
import { dataNamesIn } from './ignored-names.ts';
import { closeToOthers } from './private-files.ts';

const markName = 'KOMMANDER';
const draftName = 'KOMMANDER.draft';
const unfinishedName = 'KOMMANDER.unfinished';

/** The folder of a data directory in which services keep their databases. */
export const stateFolderName = 'state';

/** Which engine wrote a store. */
export interface StoreFormat {
  readonly engine: string;
  /** Increased with every change that older programs cannot read. */
  readonly version: number;
  /** A new store has `version`, and may be raised up to this one when it needs a later format. */
  readonly highestVersion?: number;
}

/** Whether an engine with this format can read a store of that version. */
export function isKnownVersion(format: StoreFormat, version: number): boolean {
  return version >= format.version && version <= (format.highestVersion ?? format.version);
}

/**
 * The directory in the options of a log store. The option is checked because programs in JavaScript
 * may pass anything.
 *
 * @throws INVALID_OPTION
 */
export function storePath(options: { readonly path: string }): string {
  const path: unknown = (options as Partial<typeof options> | undefined)?.path;
  if (typeof path === 'string' && path !== '' && !path.includes('\0')) return path;
  throw invalidOption(
    'path',
    "names no directory: give that of the store, such as { path: './data/a' }",
  );
}

/**
 * Creates the store's directory, or checks that `path` is one.
 *
 * @throws WAL_VERSION it is a store of another engine or version, or it has other files
 * @throws DISK_FULL there is no space for the file `KOMMANDER`
 * @throws WAL_FAILED the directory cannot be created, read or synced
 */
export async function claimStoreDirectory(path: string, format: StoreFormat): Promise<void> {
  try {
    // If the working directory was removed, Node.js would try forever. This call fails instead.
    const firstMade = await mkdir(resolve(path), { recursive: true, mode: 0o700 });
    // Node.js's permission model may forbid all syncs. Try one now, to fail before any file is
    // written.
    if ('permission' in process) await syncLocalDirectory(path);
    const isStore = await holdsStore(path, format);
    // Only now is it certain that the directory is not a wrong one, with the files of others.
    closeToOthers(path);
    if (isStore) return;
    await writeMark(path, markOf(format));
    if (firstMade !== undefined) await syncParents(path, firstMade);
  } catch (cause) {
    if (cause instanceof KommanderError) throw cause;
    throw unusableDirectoryError(path, cause);
  }
}

/**
 * Whether the existing directory `path` holds a store; false if one can begin there. Writes
 * nothing.
 *
 * @throws WAL_VERSION, WAL_FAILED as `claimStoreDirectory`
 */
export async function holdsStore(path: string, format: StoreFormat): Promise<boolean> {
  try {
    await access(path, constants.R_OK | constants.W_OK | constants.X_OK);
    const names = await dataNamesIn(path);
    if (names.includes(markName)) {
      checkMark(path, { found: await readFile(join(path, markName), 'utf8'), format });
      return true;
    }
    if (names.includes(unfinishedName)) throw unfinishedStoreError(path);
    const foreign = names.filter((name) => name !== draftName);
    if (foreign.length > 0)
      throw (await storesBelowError(path)) ?? foreignFilesError(path, foreign);
    return false;
  } catch (cause) {
    throw cause instanceof KommanderError ? cause : unusableDirectoryError(path, cause);
  }
}

/** Durably gives the store in `path` this mark. Errors of the system are passed on. */
export async function markStore(path: string, format: StoreFormat): Promise<void> {
  const isMarked = (await readFile(join(path, markName), 'utf8')) === markOf(format);
  // The process that wrote the mark may have ended before its sync.
  await (isMarked ? syncLocalDirectory(path) : writeMark(path, markOf(format)));
}

function markOf({ engine, version }: StoreFormat): string {
  return `kommander log store\nengine ${engine}\nversion ${version}\n`;
}

/** Advice for common errors. The system's own message explains the others. */
const advice: Readonly<Record<string, string>> = {
  EROFS: 'its file system is mounted read-only',
  EACCES: 'the user of this process has no read and write access to it',
  EPERM: 'the user of this process has no read and write access to it',
  ERR_ACCESS_DENIED: 'start Node.js with --allow-fs-read and --allow-fs-write for it',
  ENOTDIR: 'a part of the path is a file',
  EEXIST: 'it is a file, or a link to something that does not exist: is its volume mounted?',
  ENOENT: 'it cannot be created there: is its volume mounted, and not read-only?',
  uv_cwd: 'the working directory was removed: start in another one, or give the full path',
  ENAMETOOLONG: 'its path is too long for the system',
};

/** The permission model names no permission when it refuses a call that no flag allows. */
function adviceFor(cause: NodeJS.ErrnoException & { permission?: string }): string | undefined {
  const { code = '', syscall = '', permission } = cause;
  if (code !== 'ERR_ACCESS_DENIED' || permission !== '') return advice[syscall] ?? advice[code];
  return `Node.js ${process.versions.node} cannot sync files under its permission model, so no write would be durable: start it without --permission`;
}

function unusableDirectoryError(path: string, cause: unknown): KommanderError {
  const reason = isError(cause) ? adviceFor(cause) : undefined;
  const why = reason === undefined ? String(cause) : `${reason} (${String(cause)})`;
  return new KommanderError(`the directory ${path} cannot be used: ${why}`, {
    code: isOutOfSpace(cause) ? 'DISK_FULL' : 'WAL_FAILED',
    details: { path },
    cause,
  });
}

/**
 * Which engine wrote the store in `path`. Writes nothing.
 *
 * @throws WAL_VERSION there is no log store, or an unfinished one
 * @throws WAL_FAILED the directory cannot be read
 */
export async function readStoreFormat(path: string): Promise<StoreFormat> {
  const format = await readMark(path).catch((cause: unknown) => throwUnreadable(path, cause));
  if (format === undefined)
    throw (await storesBelowError(path)) ?? wrongVersion(path, 'no log store');
  return format;
}

/**
 * Like `readStoreFormat`, but the result is undefined if there is no log store or no directory.
 *
 * @throws WAL_VERSION, WAL_FAILED
 */
export function findStoreFormat(path: string): Promise<StoreFormat | undefined> {
  return unlessMissing(readMark(path)).catch((cause: unknown) => throwUnreadable(path, cause));
}

async function readMark(path: string): Promise<StoreFormat | undefined> {
  const names = await readdir(path);
  if (names.includes(unfinishedName)) throw unfinishedStoreError(path);
  if (!names.includes(markName)) return undefined;
  const format = formatIn(await readFile(join(path, markName), 'utf8'));
  if (format === undefined) throw wrongVersion(path, 'an invalid file KOMMANDER');
  return format;
}

function throwUnreadable(path: string, cause: unknown): never {
  if (cause instanceof KommanderError) throw cause;
  const message = `the directory ${path} cannot be read: ${String(cause)}`;
  throw new KommanderError(message, { code: 'WAL_FAILED', details: { path }, cause });
}

function formatIn(text: string): StoreFormat | undefined {
  const match = /^kommander log store\nengine ([a-z]+)\nversion (\d{1,9})\n$/.exec(text);
  const [, engine, version] = match ?? [];
  return engine === undefined ? undefined : { engine, version: Number(version) };
}

/**
 * Marks a store as unfinished while it is filled. Until `publishMark`, the store cannot be opened.
 */
export async function withholdMark(path: string): Promise<void> {
  await renamePath(join(path, markName), join(path, unfinishedName));
  await syncLocalDirectory(path);
}

/** Marks the store as finished. After this, the whole store survives a power loss. */
export async function publishMark(path: string): Promise<void> {
  await renamePath(join(path, unfinishedName), join(path, markName));
  await syncLocalDirectory(path);
}

function unfinishedStoreError(path: string): KommanderError {
  return new KommanderError(
    `${path} holds an unfinished log store: remove it and run the command that creates it again`,
    { code: 'WAL_VERSION', details: { path, found: 'an unfinished log store' } },
  );
}

function checkMark(
  path: string,
  mark: { readonly found: string; readonly format: StoreFormat },
): void {
  const { engine, version = 0 } = formatIn(mark.found) ?? {};
  if (isKnownVersion(mark.format, version) && mark.found === markOf({ ...mark.format, version }))
    return;
  const found = mark.found.trim().split('\n').join(', ');
  if (engine === undefined || engine === mark.format.engine) throw wrongVersion(path, found);
  throw new KommanderError(
    `${path} holds a log store of engine ${engine}, not ${mark.format.engine}: open it with --wal ${engine}, or without ` +
      `--wal (in a program: ${engine}Wal or durableWal), or copy it with \`kommander wal convert\``,
    { code: 'WAL_VERSION', details: { path, found } },
  );
}

/** Maximum number of file names in a message. */
const shownNamesMax = 3;

/** Maximum number of folders in which a store is looked for. */
const searchedNamesMax = 64;

/**
 * The error for a directory one level above stores, such as the root of a volume. The usual advice,
 * to choose an empty directory, would mislead a user whose data is in a subfolder.
 */
async function storesBelowError(path: string): Promise<KommanderError | undefined> {
  // This only improves the message of an error, so what cannot be read counts as no store.
  const names = await dataNamesIn(path).catch((): string[] => []);
  const stores = names
    .toSorted()
    .slice(0, searchedNamesMax)
    .map((name) => join(path, name))
    .filter((folder) => existsSync(join(folder, markName)));
  if (stores.length === 0) return undefined;
  const advice =
    stores.length === 1
      ? `${stores[0]} does: name that directory`
      : `${stores.length} of its folders do: name one, such as ${stores[0]}`;
  return new KommanderError(`${path} holds no log store, but ${advice}`, {
    code: 'WAL_VERSION',
    details: { path, found: 'no log store' },
  });
}

function foreignFilesError(path: string, names: readonly string[]): KommanderError {
  const shown =
    names.slice(0, shownNamesMax).join(', ') + (names.length > shownNamesMax ? ', …' : '');
  return new KommanderError(
    `${path} holds other files and no log store (${shown}): choose an empty or a new directory`,
    { code: 'WAL_VERSION', details: { path, found: 'no log store' } },
  );
}

function wrongVersion(path: string, found: string): KommanderError {
  return new KommanderError(`${path} holds ${found}: open it with the program that wrote it`, {
    code: 'WAL_VERSION',
    details: { path, found },
  });
}

/** Writes the file under a temporary name, so that it is never incomplete. */
async function writeMark(path: string, text: string): Promise<void> {
  const draft = join(path, draftName);
  const file = await open(draft, 'w', 0o600);
  try {
    await file.writeFile(text);
    await file.sync();
  } finally {
    await file.close();
  }
  await renamePath(draft, join(path, markName));
  await syncLocalDirectory(path);
}

/**
 * Syncs the parents of new directories, up to the first one that existed before. Otherwise a power
 * loss could remove them.
 */
async function syncParents(path: string, firstMade: string): Promise<void> {
  const top = parentOfCreated(resolve(path), firstMade);
  for (let at = dirname(resolve(path)); ; at = dirname(at)) {
    // Under the permission model the parent may be out of reach. The usual file systems store the
    // name of a new directory with its first sync.
    if ('permission' in process && !process.permission.has('fs.read', at)) return;
    await syncLocalDirectory(at);
    if (at === top || at === dirname(at)) return;
  }
}
