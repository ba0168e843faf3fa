// The clusters of the HTTP benchmark: three processes each, on loopback, with their stores on the
// same disk and their default settings. All answer a write when a quorum has synced it.

import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { freePorts } from '../../test/support/ports.ts';
import type { Servers } from './process-sides.ts';
import { diskBytesOf } from './traffic.ts';

export interface HttpCluster extends Servers, AsyncDisposable {
  readonly urls: readonly string[];
  readonly pids: readonly number[];
}

export interface ServerSettings {
  /** The compiled sources. */
  readonly library: string;
  /** For `kommander serve`. */
  readonly flags: readonly string[];
  readonly nodeFlags: readonly string[];
}

interface Member {
  readonly name: string;
  /** Where its peers call it, and where it listens for them. */
  readonly peer: string;
  readonly listen: string;
  readonly http: string;
}

/** What makes the links and disks of a cluster slow or faulty. */
export interface Surroundings {
  /** Starts a proxy in front of a member's port for peers, and resolves with its address. */
  readonly proxy?: (listen: string) => Promise<string>;
  /** A command that runs each server. */
  readonly wrapper?: readonly string[];
}

const startMsMax = 30_000;

export async function startServers(
  directory: string,
  { library, flags, nodeFlags }: ServerSettings,
  { proxy, wrapper = [] }: Surroundings = {},
): Promise<HttpCluster> {
  const members = await newMembers(proxy);
  const all = members.map(({ name, peer }) => `${name}=${peer}`).join();
  const main = join(library, 'server/main.js');
  return await start(members, '/readyz', ({ name, listen, http }) => [
    ...[...wrapper, process.execPath, ...nodeFlags, main, 'serve', ...flags],
    ...[`--node-id=${name}`, `--members=${all}`, `--listen=${listen}`, `--http=${http}`],
    ...[`--data=${join(directory, name)}`, '--log-level=error', '--stop-with-parent'],
  ]);
}

export async function startEtcd(
  directory: string,
  { proxy, wrapper = [] }: Surroundings = {},
): Promise<HttpCluster> {
  const members = await newMembers(proxy);
  const all = members.map(({ name, peer }) => `${name}=http://${peer}`).join();
  return await start(members, '/health', ({ name, peer, listen, http }) => [
    ...[...wrapper, 'etcd', `--name=${name}`, `--initial-cluster=${all}`],
    ...[`--listen-peer-urls=http://${listen}`, `--initial-advertise-peer-urls=http://${peer}`],
    ...[`--listen-client-urls=http://${http}`, `--advertise-client-urls=http://${http}`],
    ...[`--data-dir=${join(directory, `etcd-${name}`)}`, '--logger=zap', '--log-level=fatal'],
  ]);
}

/** One server, which answers a write when it has synced it. */
export async function startRedis(directory: string): Promise<HttpCluster> {
  const members = (await newMembers()).slice(0, 1);
  return await start(members, undefined, ({ http }) => [
    ...['redis-server', '--bind', '127.0.0.1', '--port', `${http.split(':')[1]}`],
    ...['--dir', directory, '--save', '', '--appendonly', 'yes', '--appendfsync', 'always'],
  ]);
}

/** Its first URL is that of the leader. */
export async function startFloor(directory: string): Promise<HttpCluster> {
  const members = await newMembers();
  const program = join(import.meta.dirname, '../peers/floor-http.ts');
  return await start(members, '/', ({ name, http }, at) => {
    const own = join(directory, `floor-${name}`);
    mkdirSync(own);
    const endpoints = members.map(({ peer }) => peer);
    return [
      'env',
      `FLOOR_HTTP_PORT=${http.split(':')[1]}`,
      process.execPath,
      program,
      `${at}`,
      own,
      ...endpoints,
    ];
  });
}

/** The URL of the server that leads the key `key`, which this writes. */
export async function serverLeader({ urls }: HttpCluster): Promise<string> {
  const signal = AbortSignal.timeout(startMsMax);
  const written = await fetch(`${urls[0]}/v1/kv/key`, { method: 'PUT', body: '', signal });
  const { partition } = (await written.json()) as { partition: number };
  for (const url of urls) {
    const { partitions } = (await (await fetch(`${url}/v1/status`)).json()) as {
      partitions: { partition: number; role: string }[];
    };
    if (partitions.find((each) => each.partition === partition)?.role === 'leader') return url;
  }
  throw new Error('the key has no leader');
}

/** A client of etcd does best when it asks only the leader. */
export async function etcdLeader({ urls }: HttpCluster): Promise<string> {
  for (const url of urls) {
    const metrics = await (await fetch(`${url}/metrics`)).text();
    if (/^etcd_server_is_leader 1$/m.test(metrics)) return url;
  }
  throw new Error('etcd has no leader');
}

async function newMembers(proxy?: Surroundings['proxy']): Promise<readonly Member[]> {
  const ports = await freePorts(6);
  return await Promise.all(
    ['a', 'b', 'c'].map(async (name, at) => {
      const [listen, http] = [`127.0.0.1:${ports[at]}`, `127.0.0.1:${ports[3 + at]}`];
      return { name, peer: (await proxy?.(listen)) ?? listen, listen, http };
    }),
  );
}

/** @param readyPath undefined for a server whose clients wait for it */
async function start(
  members: readonly Member[],
  readyPath: string | undefined,
  commandOf: (member: Member, at: number) => readonly string[],
): Promise<HttpCluster> {
  const children = members
    .map(commandOf)
    .map(([program = '', ...flags]) =>
      spawn(program, flags, { stdio: ['pipe', 'ignore', 'inherit'] }),
    );
  const ends = children.map((child) => once(child, 'exit'));
  const killAll = (): void => {
    for (const child of children) child.kill('SIGKILL');
  };
  process.once('exit', killAll);
  const urls = members.map(({ http }) => `http://${http}`);
  if (readyPath !== undefined) for (const url of urls) await untilReady(url + readyPath);
  return {
    urls,
    pids: children.map(({ pid }) => Number(pid)),
    cpuMs: () => children.reduce((sum, child) => sum + cpuMsOf(child), 0),
    diskBytes: () => children.reduce((sum, { pid }) => sum + diskBytesOf(Number(pid)), 0),
    async [Symbol.asyncDispose]() {
      // A profile is written at a graceful shutdown. That of etcd would wait for a new leader.
      for (const child of children)
        child.kill(child.spawnfile === process.execPath ? 'SIGTERM' : 'SIGKILL');
      await Promise.all(ends);
      process.off('exit', killAll);
    },
  };
}

async function untilReady(url: string): Promise<void> {
  const signal = AbortSignal.timeout(startMsMax);
  while (!(await fetch(url, { signal }).catch(() => undefined))?.ok) {
    if (signal.aborted) throw new Error(`${url} is not ready after ${startMsMax} ms`);
    await pause(100);
  }
}

function cpuMsOf({ pid }: ChildProcess): number {
  if (process.platform !== 'linux') return Number.NaN;
  const [user, system] = readFileSync(`/proc/${pid}/stat`, 'utf8').split(' ').slice(13);
  return 10 * (Number(user) + Number(system));
}
