// Containers, run by runc, which Docker and Kubernetes use too.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { openSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { folder, run } from './programs.ts';

export type Environment = Readonly<Record<string, string>>;

export interface Mount {
  readonly destination: string;
  readonly type: string;
  readonly source: string;
  readonly options: readonly string[];
}

export interface ContainerOptions {
  readonly name: string;
  readonly root: string;
  readonly command: readonly string[];
  readonly environment: Environment;
  readonly directory: string;
  /** `UID:GID` */
  readonly user: string;
  readonly mounts: readonly Mount[];
  readonly isReadOnly?: boolean;
  /** Default: none. */
  readonly capabilities?: readonly string[];
  /** Path of a network namespace. Default: that of this process. */
  readonly network?: string;
  readonly openFilesMax?: number;
  readonly memoryBytesMax?: number;
}

export interface Container {
  /** Resolves with the exit code of process 1. */
  readonly exited: Promise<number>;
  output(): string;
  /** As `run`, with the container's user and environment. */
  exec(...command: readonly string[]): Promise<string>;
  signal(name: string): Promise<unknown>;
  /** SIGTERM, and SIGKILL after the grace period. @returns the exit code */
  stop(graceSeconds: number): Promise<number>;
}

let startedCount = 0;

export function startContainer(options: ContainerOptions): Container {
  startedCount += 1;
  // The id names control groups, which all runs on a machine share.
  const id = `${path.basename(path.resolve('..'))}-${options.name}-${startedCount}`;
  const bundle = folder(`containers/${options.name}-${startedCount}`);
  writeFileSync(`${bundle}/config.json`, JSON.stringify(configurationOf(options)));
  const log = openSync(`${bundle}/log`, 'a');
  const child = spawn('runc', ['--root=runc', 'run', '--bundle', bundle, id], {
    stdio: ['ignore', log, log],
  });
  const exited = once(child, 'exit').then(([code]) => code as number);
  const signal = (name: string): Promise<string> => runc('kill', id, name);
  return {
    exited,
    signal,
    output: () => readFileSync(`${bundle}/log`, 'utf8'),
    exec: (...command) => runc('exec', id, ...command),
    async stop(graceSeconds) {
      // runc passes it on.
      child.kill('SIGTERM');
      const timer = setTimeout(() => void signal('KILL'), graceSeconds * 1_000);
      return await exited.finally(() => clearTimeout(timer));
    },
  };
}

/** Removes the containers of the working directory, and their control groups. */
export async function removeContainers(): Promise<void> {
  folder('runc');
  for (const id of (await runc('list', '--quiet')).match(/\S+/g) ?? [])
    await runc('delete', '--force', id);
}

export function bind(source: string, destination: string, access: 'ro' | 'rw' = 'ro'): Mount {
  return { type: 'bind', source: path.resolve(source), destination, options: ['rbind', access] };
}

export function fileSystem(type: string, destination: string, ...options: string[]): Mount {
  return { type, source: type, destination, options };
}

/** An empty root for a container that mounts this machine's /usr. */
export function systemRoot(name: string): string {
  const root = folder(name);
  for (const link of ['bin', 'sbin', 'lib', 'lib64']) symlinkSync(`usr/${link}`, `${root}/${link}`);
  return root;
}

function runc(...parameters: readonly string[]): Promise<string> {
  return run('runc', '--root=runc', ...parameters);
}

function configurationOf(options: ContainerOptions): object {
  const { network, openFilesMax, memoryBytesMax } = options;
  const [uid, gid] = options.user.split(':').map(Number);
  const capabilities = (options.capabilities ?? []).map((name) => `CAP_${name}`);
  return {
    ociVersion: '1.0.2',
    hostname: options.name,
    root: { path: options.root, readonly: options.isReadOnly },
    process: {
      args: options.command,
      env: Object.entries(options.environment).map((pair) => pair.join('=')),
      cwd: options.directory,
      user: { uid, gid },
      noNewPrivileges: true,
      capabilities: { bounding: capabilities, effective: capabilities, permitted: capabilities },
      rlimits: openFilesMax && [{ type: 'RLIMIT_NOFILE', soft: openFilesMax, hard: openFilesMax }],
    },
    mounts: [
      fileSystem('proc', '/proc'),
      fileSystem('tmpfs', '/dev', 'mode=755'),
      fileSystem('devpts', '/dev/pts', 'newinstance'),
      fileSystem('sysfs', '/sys', 'ro'),
      ...options.mounts,
    ],
    linux: {
      namespaces: [
        ...['pid', 'mount', 'ipc', 'uts', 'cgroup'].map((type) => ({ type })),
        ...(network === undefined ? [] : [{ type: 'network', path: network }]),
      ],
      readonlyPaths: ['/proc/sys', '/proc/sysrq-trigger'],
      resources: { memory: { limit: memoryBytesMax }, devices: [{ allow: false, access: 'rwm' }] },
    },
  };
}
