// PostgreSQL on loopback: a primary that answers a commit when one of its two standbys has synced
// it. All other settings are the defaults. It needs Linux.

import { type ChildProcess, execFileSync, spawn, spawnSync } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { chownSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';
import { setTimeout as pause } from 'node:timers/promises';
import { freePorts } from '../../test/support/ports.ts';
import { UsageError } from './arguments.ts';
import type { Servers } from './process-sides.ts';
import { sum } from './statistics.ts';
import { diskBytesOf, writtenBytesOf } from './traffic.ts';

export interface Postgres extends Servers {
  /** Of the primary. */
  readonly url: string;
  readonly version: string;
}

const startMsMax = 30_000;
/** PostgreSQL refuses to run as root; this is the user `nobody`. */
const user = process.getuid?.() === 0 ? { uid: 65_534, gid: 65_534 } : undefined;

export async function startPostgres(stack: AsyncDisposableStack, cwd: string): Promise<Postgres> {
  const { error, stdout: version } = spawnSync('postgres', ['--version'], { encoding: 'utf8' });
  if (error)
    throw new UsageError(
      'postgres is not on PATH. Install it (`apt install postgresql`, or `conda install -c conda-forge postgresql`) and add its folder bin, such as /usr/lib/postgresql/18/bin, to PATH',
    );
  const password = randomUUID();
  mkdirSync(cwd, { recursive: true });
  writeFileSync(join(cwd, 'password'), password);
  if (user) chownSync(cwd, user.uid, user.gid);
  const options = { ...user, cwd, env: { PATH: process.env.PATH } };
  const run = (program: string, ...flags: string[]): string =>
    execFileSync(program, flags, { ...options, encoding: 'utf8' });
  const ports = await freePorts(3);
  const url = `postgres://bench:${password}@127.0.0.1:${ports[0]}/postgres`;
  const servers: ChildProcess[] = [];
  const serve = (name: string): void => {
    const settings = [
      ...[`port=${ports[servers.length]}`, 'listen_addresses=127.0.0.1'],
      ...['unix_socket_directories=', 'synchronous_standby_names=ANY 1 (*)'],
    ];
    const flags = ['-D', name, ...settings.flatMap((setting) => ['-c', setting])];
    const server = spawn('postgres', flags, { ...options, stdio: 'ignore' });
    const end = once(server, 'exit');
    const quit = (): boolean => server.kill('SIGQUIT');
    process.once('exit', quit);
    stack.defer(async () => {
      if (quit()) await end;
      process.off('exit', quit);
    });
    servers.push(server);
  };
  const untilStandbys = async (count: number): Promise<void> => {
    const sql = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'";
    const deadlineMs = performance.now() + startMsMax;
    while (spawnSync('psql', ['-XAtc', sql, url], options).stdout.toString() !== `${count}\n`) {
      if (performance.now() > deadlineMs) throw new Error('PostgreSQL did not start');
      await pause(100);
    }
  };
  run('initdb', '-D', 'a', '-U', 'bench', '--auth=scram-sha-256', '--pwfile=password', '--no-sync');
  serve('a');
  await untilStandbys(0);
  for (const name of ['b', 'c']) {
    run('pg_basebackup', '-D', name, '-d', url, '-R', '--checkpoint=fast', '--no-sync');
    serve(name);
  }
  await untilStandbys(2);
  run('sync', '--file-system', '.');
  const pids = (): number[] => servers.flatMap(withChildren);
  return {
    url,
    version: version.trim(),
    cpuMs: () => sum(pids().map(cpuMsOf)),
    diskBytes: () => sum(pids().map((pid) => diskBytesOf(pid) || 0)),
    writtenBytes: () => sum(pids().map((pid) => writtenBytesOf(pid) || 0)),
  };
}

function withChildren({ pid }: ChildProcess): number[] {
  const children = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').match(/\d+/g) ?? [];
  return [pid, ...children].map(Number);
}

/** Its own time, and that of its children that have ended. */
function cpuMsOf(pid: number): number {
  try {
    return 10 * sum(readFileSync(`/proc/${pid}/stat`, 'utf8').split(' ').slice(13, 17).map(Number));
  } catch {
    // It has ended meanwhile.
    return 0;
  }
}
