// One node of the demo: a child process that runs `serve`, with its log in a file, and what the
// demo has asked of it.

import { closeSync, mkdirSync, openSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { messageOf } from '../../base/thrown.ts';
import { forkNode, type NodeChild, type NodeExit } from '../../supervisor/index.ts';
import { systemClock as clock } from '../../time/system-clock.ts';
import { ErrorOfLines } from '../terminal/failure.ts';
import type { NodePorts } from './free-ports.ts';

export interface NodeProcessOptions {
  readonly nodeId: string;
  readonly ports: NodePorts;
  /** The script of the command line. */
  readonly entryFile: string;
  /** The run's directory: data in `<nodeId>/`, log in `<nodeId>.log`. */
  readonly directory: string;
  readonly wal: string;
  /** Further flags of `serve`. */
  readonly flags: readonly string[];
  /** Called when the process ends by itself. */
  readonly onUnexpectedExit: (node: NodeProcess, reason: string) => void;
}

const readyMsMax = 60_000;
const logTailLines = 15;
/**
 * Small, so that a demo that runs for hours keeps a small log, and shows that compaction does no
 * harm.
 */
const checkpointBytes = 4_194_304;

export type NodeProcessState = 'stopped' | 'starting' | 'running' | 'ending';

export class NodeProcess {
  readonly nodeId: string;
  /** The URL of its HTTP API. */
  readonly url: string;
  readonly logFile: string;
  /** What the demo has asked of the node. One that is `leaving` ends by itself. */
  phase: 'outside' | 'joining' | 'member' | 'leaving' | 'removed' = 'outside';
  readonly #options: NodeProcessOptions;
  #state: NodeProcessState = 'stopped';
  #child: NodeChild | undefined;

  constructor(options: NodeProcessOptions) {
    this.#options = options;
    this.nodeId = options.nodeId;
    this.url = `http://127.0.0.1:${options.ports.http}`;
    this.logFile = join(options.directory, `${options.nodeId}.log`);
  }

  get state(): NodeProcessState {
    return this.#state;
  }

  /**
   * Starts the process; resolves when it takes requests.
   *
   * @throws INTERNAL_ERROR it ended or did not get ready in time; the message has the end of its
   *   log
   */
  async start(): Promise<void> {
    const { nodeId, directory, entryFile: file } = this.#options;
    mkdirSync(join(directory, nodeId), { recursive: true });
    const output = openSync(this.logFile, 'a');
    const env = environmentWithoutOptions();
    const child = forkNode({ clock, file, args: this.#arguments(), env, output });
    closeSync(output);
    this.#child = child;
    this.#state = 'starting';
    const late = clock.setTimer(readyMsMax, () => child.kill('SIGKILL'));
    const wasAskedToEnd = child.exited.then((exit) => this.#noteExit(exit) === 'ending');
    const isReady = await child.ready;
    late.cancel();
    if (isReady) this.#state = 'running';
    if (isReady || (await wasAskedToEnd)) return;
    const { reason } = await child.exited;
    throw new ErrorOfLines(
      `node ${nodeId} did not get ready (${reason}); the end of its log:\n${this.logTail()}`,
      { code: 'INTERNAL_ERROR', details: { nodeId } },
    );
  }

  /** SIGKILL; resolves when the process has ended. */
  async kill(): Promise<void> {
    this.killNow();
    await this.#child?.exited;
  }

  /** Resolves when the process has ended. It is killed if it does not end in time. */
  async stop(): Promise<void> {
    this.#state = 'ending';
    this.#child?.stop();
    await this.#child?.exited;
  }

  /** SIGKILL without waiting, for the end of the demo's own process. */
  killNow(): void {
    this.#state = 'ending';
    this.#child?.kill('SIGKILL');
  }

  /** The last lines of the node's log. */
  logTail(): string {
    try {
      return readFileSync(this.logFile, 'utf8')
        .trimEnd()
        .split('\n')
        .slice(-logTailLines)
        .join('\n');
    } catch (error) {
      return `(no log: ${messageOf(error)})`;
    }
  }

  #arguments(): string[] {
    const { nodeId, ports, directory, wal } = this.#options;
    const options = {
      'node-id': nodeId,
      listen: `127.0.0.1:${ports.raft}`,
      http: `127.0.0.1:${ports.http}`,
      data: join(directory, nodeId),
      wal,
      'checkpoint-bytes': checkpointBytes,
    };
    const flags = Object.entries(options).flatMap(([name, value]) => [`--${name}`, `${value}`]);
    return ['serve', ...flags, ...this.#options.flags, '--stop-with-parent'];
  }

  /** @returns the state that the process had before its exit */
  #noteExit({ code, reason }: NodeExit): NodeProcessState {
    const state = this.#state;
    this.#child = undefined;
    this.#state = 'stopped';
    if (this.phase === 'leaving' && code === 0) this.phase = 'removed';
    else if (state === 'running') this.#options.onUnexpectedExit(this, reason);
    return state;
  }
}

/**
 * The nodes get all their options as flags. Variables that the user has set for another server must
 * not reach them.
 */
function environmentWithoutOptions(): NodeJS.ProcessEnv {
  const entries = Object.entries(process.env).filter(([name]) => !name.startsWith('KOMMANDER_'));
  return Object.fromEntries(entries);
}
