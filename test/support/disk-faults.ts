// Disks that are full, fail or are slow, below real processes: a small file system in memory, and
// `strace`, which makes system calls fail or wait. Both need rights that not every machine gives;
// then a test is skipped and says why, unless KOMMANDER_DISK_FAULTS=required asks for it to fail.

import assert from 'node:assert/strict';
import { type ChildProcess, type SpawnSyncReturns, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, statfsSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { temporaryDirectory } from './temporary-directory.ts';

/** Skips the test, or fails it where it must run. @returns whether it can run */
function isPermitted(t: TestContext, outcome: { readonly problem: string | undefined }): boolean {
  if (outcome.problem === undefined) return true;
  if (process.env.KOMMANDER_DISK_FAULTS === 'required') assert.fail(outcome.problem);
  t.skip(outcome.problem);
  return false;
}

export interface SmallDisk {
  readonly path: string;
  /** Uses up all space except `freeBytes`. */
  fill(freeBytes: number): void;
  /** Frees that space again. */
  makeRoom(): void;
}

/** A file system of `mebibytes`, for the time of the test; undefined when the test is skipped. */
export function smallDisk(
  t: TestContext,
  mebibytes: number,
  type: 'tmpfs' | 'ext4' = 'tmpfs',
): SmallDisk | undefined {
  const disk = mountDisk(mebibytes, type);
  if ('problem' in disk) return void isPermitted(t, disk);
  t.after(disk.unmount);
  return disk;
}

/** A file system of `mebibytes` that the caller unmounts, or the reason why there is none. */
export function mountDisk(
  mebibytes: number,
  type: 'tmpfs' | 'ext4' = 'tmpfs',
): (SmallDisk & { readonly unmount: () => void }) | { readonly problem: string } {
  const path = mkdtempSync(join(tmpdir(), 'kommander-disk-'));
  const mount =
    type === 'ext4'
      ? mountExt4(path, mebibytes)
      : spawnSync('mount', ['-t', 'tmpfs', '-o', `size=${mebibytes}m`, 'tmpfs', path]);
  if (mount.status !== 0) {
    rmSync(path, { recursive: true });
    const reason = mount.error?.message ?? String(mount.stderr).trim();
    return { problem: `no file system can be mounted: ${reason}` };
  }
  const other = join(path, 'other');
  return {
    path,
    fill(freeBytes) {
      const { bavail, bsize } = statfsSync(path);
      try {
        writeFileSync(other, new Uint8Array(Math.max(0, bavail * bsize - freeBytes)));
      } catch (error) {
        // A node's thread has taken the rest meanwhile.
        if ((error as NodeJS.ErrnoException).code !== 'ENOSPC') throw error;
      }
    },
    makeRoom: () => rmSync(other),
    unmount() {
      spawnSync('umount', ['--lazy', path]);
      rmSync(path, { recursive: true });
    },
  };
}

function mountExt4(path: string, mebibytes: number): SpawnSyncReturns<Buffer> {
  const image = `${path}.image`;
  const made = spawnSync('mkfs.ext4', ['-q', '-b', '4096', '-m', '0', image, `${mebibytes}m`]);
  const mount = made.status === 0 ? spawnSync('mount', ['-o', 'loop', image, path]) : made;
  // The loop device keeps the image until it is unmounted.
  rmSync(image, { force: true });
  return mount;
}

/** What `strace` does to the calls that sync a file, in all threads of a process. */
export type SyncFault = { readonly error: 'EIO' } | { readonly delayMs: number } | 'count';

export interface Tracer {
  /** Lets go of the process. @returns what it saw of the calls, as `strace -c` counts them */
  end(): Promise<{ readonly syncCount: number }>;
}

const syncCalls = 'fsync,fdatasync';

/** Takes hold of a process that runs; undefined when the test is skipped. */
export function traceSyncs(
  t: TestContext,
  pid: number | undefined,
  fault: SyncFault,
): Promise<Tracer | undefined> {
  const flags = ['-e', `trace=${syncCalls}`];
  if (fault !== 'count') flags.push('-e', `inject=${syncCalls}:${actionOf(fault)}`);
  return trace(t, pid, flags);
}

/**
 * Writes at a position in a file fail as if the quota of the process were used up, until the tracer
 * lets go.
 */
export function exhaustQuota(t: TestContext, pid: number | undefined): Promise<Tracer | undefined> {
  return trace(t, pid, ['-e', 'trace=pwrite64', '-e', 'inject=pwrite64:error=EDQUOT']);
}

async function trace(
  t: TestContext,
  pid: number | undefined,
  calls: readonly string[],
): Promise<Tracer | undefined> {
  const directory = temporaryDirectory(t);
  const output = join(directory, 'calls');
  const child = spawn('strace', ['-f', ...calls, '-o', output, '-p', `${pid}`], {
    stdio: ['ignore', 'ignore', 'pipe'],
  });
  t.after(() => child.kill('SIGKILL'));
  const problem = await attachProblem(child);
  if (!isPermitted(t, { problem })) return undefined;
  return {
    async end() {
      const exited = once(child, 'exit');
      child.kill('SIGINT');
      await exited;
      const calls = readFileSync(output, 'utf8').match(/\b(?:fsync|fdatasync)\(/g) ?? [];
      return { syncCount: calls.length };
    },
  };
}

function actionOf(fault: Exclude<SyncFault, 'count'>): string {
  return 'error' in fault ? `error=${fault.error}` : `delay_exit=${fault.delayMs * 1_000}`;
}

/** Why `strace` did not take hold of the process, or undefined when it did. */
function attachProblem(child: ChildProcess): Promise<string | undefined> {
  return new Promise((resolve) => {
    let said = '';
    child.on('error', (error) => resolve(`strace does not run: ${error.message}`));
    child.on('close', () => resolve(`strace ended: ${said.trim()}`));
    child.stderr?.on('data', (text) => {
      said += text;
      if (/Process \d+ attached/.test(said)) resolve(undefined);
    });
  });
}
