// Real nodes as processes of their own: `serve`, an example or a fixture, which is started, killed
// and started again. Nodes that only have to answer are cheaper in `real-nodes.ts`.

import assert from 'node:assert/strict';
import { type ChildProcessWithoutNullStreams, type SpawnOptions, spawn } from 'node:child_process';
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { environmentWith } from './environment.ts';
import { freeMembers, memberList } from './ports.ts';
import { quickStart } from './quick-start.ts';
import { allReady } from './ready.ts';
import { temporaryDirectory } from './temporary-directory.ts';
import { type Condition, type Found, until } from './until.ts';

/** `env` is added to a clean environment. */
interface Setting extends Pick<SpawnOptions, 'cwd' | 'env' | 'gid'> {
  /** The test at whose end it is killed, and whose failure shows its output. */
  readonly t?: TestContext | undefined;
  /** What runs the program; by default Node.js. */
  readonly command?: readonly string[];
  /** They follow the program's words, and a restart may change them. */
  readonly flags?: readonly string[];
  /** Whether it has a channel for `process.send`. */
  readonly ipc?: boolean;
}

const serverFile = join(import.meta.dirname, '../../src/server/main.ts');
const shownLengthMax = 8_000;

/** A test that has timed out disposes of nothing. */
const running = new Set<ChildProcessWithoutNullStreams>();
process.once('exit', () => {
  for (const child of running) child.kill('SIGKILL');
});

export class NodeProcess implements AsyncDisposable {
  /** What it has printed in all its lives; `output` has both streams. */
  stdout = '';
  stderr = '';
  output = '';
  flags: readonly string[];
  child!: ChildProcessWithoutNullStreams;
  /** The exit code or the signal, when all its output is here. */
  exited!: Promise<number | string | null>;
  readonly #words: readonly string[];
  readonly #setting: Setting;

  constructor(words: readonly string[], setting: Setting = {}) {
    const { t, flags = [] } = setting;
    this.#words = words;
    this.#setting = setting;
    this.flags = flags;
    this.#start(setting);
    t?.after(async () => {
      await this[Symbol.asyncDispose]();
      if (Reflect.get(t, 'error')) t.diagnostic(this.#transcript());
    });
  }

  get nodeId(): string {
    return this.#flag('--node-id');
  }

  get url(): string {
    return `http://${this.#flag('--http')}`;
  }

  get hasEnded(): boolean {
    return (this.child.exitCode ?? this.child.signalCode) !== null;
  }

  /** Like `until`, but fails at once, with the output, if the process ends. */
  until<Answer>(what: string, isSo: Condition<Answer>, pauseMs = 25): Promise<Found<Answer>> {
    const isSoWhileRunning = async (): Promise<Answer> => {
      if (!this.hasEnded) return await isSo();
      const end = await this.exited;
      const last = await isSo();
      if (last && !(last instanceof Error)) return last;
      throw new Error(`ended with ${end} before this was so: ${what}\n${this.#transcript()}`);
    };
    return until(what, isSoWhileRunning, pauseMs);
  }

  /** Waits for a text in `output`, from that position on. */
  prints(text: string, from = 0): Promise<void> {
    return this.until(`it prints ${text}`, () => this.output.includes(text, from), 2);
  }

  /** The next thing that it sends. */
  async message<Message>(): Promise<Message> {
    let sent: [Message] | undefined;
    this.child.once('message', (message) => (sent = [message as Message]));
    return (await this.until('it sends a message', () => sent, 2))[0];
  }

  /** Signals it; it must still run. @returns the exit code, or the signal that ended it */
  async end(signal: NodeJS.Signals): Promise<number | string | null> {
    const { child } = this;
    assert.ok(!this.hasEnded, `it has ended by itself\n${this.#transcript()}`);
    if (child.kill(signal)) await once(child, 'exit');
    return child.signalCode ?? child.exitCode;
  }

  /** Other `flags` also count for later starts. */
  restart(changes: Pick<Setting, 'flags' | 'env' | 'gid'> = {}): void {
    assert.ok(this.hasEnded);
    this.flags = changes.flags ?? this.flags;
    this.#start({ ...this.#setting, ...changes });
  }

  /** Its data directory is gone. */
  emptyDisk(): void {
    assert.ok(this.hasEnded);
    rmSync(this.#flag('--data'), { recursive: true });
  }

  /** A second process on the same directory. */
  another(): NodeProcess {
    const flags = this.flags.with(this.flags.indexOf('--http') + 1, '127.0.0.1:0');
    return new NodeProcess(this.#words, { ...this.#setting, flags });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (!this.hasEnded) await this.end('SIGKILL');
  }

  #start({ command = [process.execPath, quickStart], cwd, env, gid, ipc }: Setting): void {
    const [program = '', ...words] = [...command, ...this.#words, ...this.flags];
    const stdio: SpawnOptions['stdio'] = ipc ? ['pipe', 'pipe', 'pipe', 'ipc'] : 'pipe';
    const options = { cwd, gid, stdio, env: environmentWith(env) };
    const child = spawn(program, words, options) as ChildProcessWithoutNullStreams;
    this.child = child;
    this.exited = once(child, 'close').then(() => child.signalCode ?? child.exitCode);
    running.add(child.once('exit', () => running.delete(child)));
    for (const name of ['stdout', 'stderr'] as const)
      child[name].setEncoding('utf8').on('data', (text: string) => {
        this[name] += text;
        this.output += text;
      });
  }

  #flag(name: string): string {
    assert.ok(this.flags.includes(name), `it was started with ${name}`);
    return this.flags[this.flags.indexOf(name) + 1] ?? '';
  }

  #transcript(): string {
    return `$ ${this.child.spawnargs.join(' ')}\n${this.output.slice(-shownLengthMax)}`;
  }
}

/** Starts `kommander serve`. `entry` is the script of the command line. */
export function serveProcess(
  nodeId: string,
  http: string,
  flags: readonly string[],
  { entry = serverFile, ...setting }: Setting & { readonly entry?: string | undefined } = {},
): NodeProcess {
  const all = ['--node-id', nodeId, '--http', http, ...flags];
  return new NodeProcess([entry, 'serve'], { ...setting, flags: all });
}

/** Opens a cluster in directories of its own. `directoryOf` puts a node's data elsewhere. */
export async function openProcesses(
  t: TestContext,
  nodeIds: readonly string[] = ['a', 'b', 'c'],
  {
    flags: moreFlags = [],
    flagsOf = () => [],
    directoryOf,
    entry,
  }: {
    /** The script of the command line. */
    readonly entry?: string;
    readonly flags?: readonly string[];
    readonly flagsOf?: (nodeId: string) => readonly string[];
    readonly directoryOf?: (nodeId: string) => string | undefined;
  } = {},
): Promise<readonly NodeProcess[]> {
  const directory = temporaryDirectory(t);
  const [members, http] = [memberList(await freeMembers(nodeIds)), await freeMembers(nodeIds)];
  const nodes = nodeIds.map((nodeId) => {
    const data = directoryOf?.(nodeId) ?? join(directory, nodeId);
    const flags = ['--members', members, '--data', data, '--partitions', '3'];
    const all = [...flags, ...moreFlags, ...flagsOf(nodeId), '--stop-with-parent'];
    return serveProcess(nodeId, http[nodeId] ?? '', all, { t, entry });
  });
  await allReady(nodes);
  return nodes;
}
