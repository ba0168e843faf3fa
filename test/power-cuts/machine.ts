// One server with a disk of its own, whose power can fail.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { must } from '../../src/base/assert.ts';
import { type NodeProcess, serveProcess } from '../support/node-process.ts';
import { letGo, makeVolume, mount, unmount, type Volume } from './volumes.ts';

/** The built command line: it starts in half the time of the sources. */
const entryFile = fileURLToPath(new URL('../../dist/server/main.js', import.meta.url));
/** The smallest log after which a server makes a checkpoint: there are many in a round. */
const checkpointBytes = 65_536;

export interface MachineOptions {
  readonly nodeId: string;
  /** Where the file of its volume lies. */
  readonly directory: string;
  readonly engine: string;
  readonly members: string;
  /** `host:port` of its HTTP API. */
  readonly http: string;
  /** The server is told that its files are synced, and nothing is: to see that this is noticed. */
  readonly isSyncLeftOut: boolean;
}

export class Machine {
  readonly nodeId: string;
  readonly url: string;
  readonly volume: Volume;
  readonly #options: MachineOptions;
  readonly #data: string;
  #process: NodeProcess | undefined;
  /** Length of what it had printed when it was last started. */
  #printedLength = 0;

  /** @throws Error this process may not mount volumes */
  constructor(options: MachineOptions) {
    const { nodeId, directory, http } = options;
    this.#options = options;
    this.nodeId = nodeId;
    this.url = `http://${http}`;
    this.volume = makeVolume(directory, nodeId);
    this.#data = join(this.volume.path, 'data');
  }

  get process(): NodeProcess {
    return must(this.#process, 'the machine was started');
  }

  start(): void {
    this.#printedLength = this.#process?.stdout.length ?? 0;
    if (this.#process === undefined) this.#process = this.#firstProcess();
    else this.#process.restart();
    if (this.#options.isSyncLeftOut) leaveSyncsOut(this.process.child.pid);
  }

  #firstProcess(): NodeProcess {
    const { nodeId, http, members, engine } = this.#options;
    const settings = {
      members,
      wal: engine,
      data: this.#data,
      partitions: 2,
      'checkpoint-bytes': checkpointBytes,
      'election-ticks': 10,
    };
    const flags = Object.entries(settings).flatMap(([name, value]) => [`--${name}`, `${value}`]);
    return serveProcess(nodeId, http, [...flags, '--stop-with-parent'], { entry: entryFile });
  }

  /** Whether it has restored what was on its disk since it was last started. */
  get hasOpened(): boolean {
    return this.process.stdout.slice(this.#printedLength).includes('kommander ready');
  }

  /** Whether the process answers at all, which it does before it opens its log. */
  async isUp(): Promise<boolean> {
    try {
      return (await fetch(`${this.url}/healthz`)).status > 0;
    } catch (error) {
      if (error instanceof TypeError) return false;
      throw error;
    }
  }

  /** Names of the snapshots on its disk, those that are being written included. */
  snapshots(): readonly string[] {
    try {
      return readdirSync(join(this.#data, 'snapshots'));
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'ENOENT') return [];
      throw error;
    }
  }

  /** Of the process, while there is one. */
  get processId(): number | undefined {
    return this.process.hasEnded ? undefined : this.process.child.pid;
  }

  /** Resolves when the process is gone. */
  async kill(): Promise<void> {
    if (!this.process.hasEnded) await this.process.end('SIGKILL');
  }

  /** The process is dead, and the disk is read again: what was never written to it is gone. */
  remount(): void {
    unmount(this.volume);
    mount(this.volume);
  }

  /** Ends it without waiting for anything. */
  letGo(): void {
    this.#process?.child.kill('SIGKILL');
    letGo(this.volume);
  }
}

/**
 * The calls return 0 and do nothing, from the moment on at which strace has taken hold of the
 * process.
 */
export function leaveSyncsOut(pid: number | undefined): void {
  const calls = 'fsync,fdatasync';
  const flags = ['-e', `trace=${calls}`, '-e', `inject=${calls}:retval=0`];
  const tracer = spawn('strace', ['-f', '-qq', '-o', '/dev/null', ...flags, '-p', `${pid}`], {
    stdio: 'ignore',
  });
  void once(tracer, 'spawn');
}
