// Checks a data directory and its disk. The log store is never opened and no directory is created;
// the one thing that is written is a small file for timing syncs, and only while no process has the
// store open.

import { open, stat } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { must } from '../../base/assert.ts';
import { isKommanderError } from '../../base/errors.ts';
import { shellWord } from '../../base/shell-word.ts';
import type { Clock } from '../../index.ts';
import { type DirectoryFacts, describeDirectory } from '../../offline/index.ts';
import { removePath } from '../../ports/file-system.ts';
import type { ServeOptions } from '../../server/options/serve.ts';
import { systemClock } from '../../time/system-clock.ts';
import { type Check, failed, ok, problemOf, unchecked, warning } from './check.ts';
import { judgeSpace, judgeSync } from './verdicts.ts';

const syncCountMax = 50;
/** No further sync begins after this time. */
const syncingMsMax = 2_000;

/** Keyed by the file system's magic number in Linux (`statfs`). */
const unfitFileSystems: ReadonlyMap<number, string> = new Map([
  [0x01021994, 'tmpfs, which is lost when the host stops'],
  [0x858458f6, 'ramfs, which is lost when the host stops'],
  [0x794c7630, 'overlayfs, which is lost with the container'],
  [0x6969, 'NFS, where syncs and locks depend on the network'],
  [0xfe534d42, 'SMB, where syncs and locks depend on the network'],
]);

/** `new`: no log store yet. `open`: a process has the store open. `closed`: none has. */
export type DirectoryState = DirectoryFacts['state'] | 'unusable';

interface Directory {
  readonly state: DirectoryState;
  readonly checks: readonly Check[];
}

export async function checkDirectory({
  wal,
  data,
  tickMs,
  electionTicks,
}: ServeOptions): Promise<Directory> {
  if (wal === 'memory') {
    const found = 'with --wal memory all data is lost with the process';
    return withoutDisk('new', warning('directory', found, 'Give --data DIR instead.'));
  }
  const path = resolve(must(data, 'the options have a directory for a durable engine'));
  try {
    const facts = await describeDirectory(path, wal);
    const { state, engine, existingPath } = facts;
    const found =
      state === 'new'
        ? `${path} ${existingPath === path ? 'is empty' : 'will be created'}; the engine will be ${engine}`
        : `${path} holds a log store of engine ${engine}`;
    const checks = [
      ok('directory', found),
      ...(state === 'open' ? [] : await skippedChecks(existingPath, state)),
      ...checkDisk(facts),
      state === 'open'
        ? unchecked('sync', 'nothing is written beside an open log store')
        : await checkSync(existingPath, tickMs * electionTicks, systemClock),
    ];
    return { state, checks };
  } catch (error) {
    const step = isKommanderError(error)
      ? undefined
      : 'Check that the volume is mounted for writing, and that the user of the node owns all files.';
    return withoutDisk('unusable', failed('directory', problemOf(error), step));
  }
}

function withoutDisk(state: DirectoryState, check: Check): Directory {
  const reason = 'there is no usable directory';
  return { state, checks: [check, unchecked('disk', reason), unchecked('sync', reason)] };
}

async function skippedChecks(path: string, state: DirectoryState): Promise<Check[]> {
  const skipped: Check[] = [];
  const { uid } = await stat(path);
  if (process.getuid?.() === 0 && uid !== 0) {
    const found = `the permissions of its owner (user ${uid}), since root may do anything`;
    skipped.push(unchecked('directory', found, 'Run this as the user of the node.'));
  }
  if (state === 'closed') {
    const step = `Run \`kommander wal inspect ${shellWord(path)}\`.`;
    skipped.push(
      unchecked('directory', 'whose records it holds, and whether they are whole', step),
    );
  }
  return skipped;
}

function checkDisk({ space, reserveBytes, fileSystemType }: DirectoryFacts): Check[] {
  const spaceCheck =
    space === undefined
      ? unchecked('disk', 'its file system tells no free space')
      : judgeSpace(space, space.freeBytes <= reserveBytes);
  if (process.platform !== 'linux') {
    const step = 'Make sure that it is no network share, and that no sync client copies it.';
    return [spaceCheck, unchecked('directory', 'its file system, which only Linux tells', step)];
  }
  const unfit = unfitFileSystems.get(fileSystemType);
  if (unfit === undefined) return [spaceCheck];
  return [
    spaceCheck,
    warning('directory', `it is on ${unfit}`, 'Put it on a local disk or a block volume.'),
  ];
}

/** Times appends of one block, each with its sync. */
export async function checkSync(
  directory: string,
  electionMs: number,
  clock: Pick<Clock, 'monotonicMs'>,
): Promise<Check> {
  // If this process is killed, the file stays behind. Log stores ignore such a name
  // (`ignored-names.ts`).
  const path = join(directory, `._doctor-${process.pid}-${systemClock.wallMs()}`);
  const timesMs: number[] = [];
  try {
    const file = await open(path, 'wx', 0o600);
    try {
      for (let totalMs = 0; timesMs.length < syncCountMax && totalMs < syncingMsMax;) {
        await file.write(Buffer.alloc(4_096, 'kommander'));
        const beganMs = clock.monotonicMs();
        await file.datasync();
        const tookMs = clock.monotonicMs() - beganMs;
        timesMs.push(tookMs);
        totalMs += tookMs;
      }
    } finally {
      await file.close();
      await removePath(path);
    }
  } catch (error) {
    return failed(
      'sync',
      problemOf(error),
      'Check the space, quota and health of the disk (`dmesg`).',
    );
  }
  const syncMs = must(timesMs.sort((a, b) => a - b)[timesMs.length >> 1], 'one sync was timed');
  return judgeSync(`${timesMs.length} syncs of 4 KiB`, { syncMs, electionMs });
}
