// A child process with SQLite, for statements that must not block the event loop. A thread would
// not do: node:sqlite cannot interrupt a statement, and a thread cannot be ended within one. What
// the process does is decided by the program that its owner gives it.

import { type ChildProcess, spawn } from 'node:child_process';
import { assert } from '../../base/assert.ts';
import { sizeText } from '../../base/wording.ts';
import { containerBytes } from '../../ports/process-limits.ts';
import { reasonOf } from '../../services/commands/thrown.ts';

/** Why a process has given no answer. */
export class ProcessFailure extends Error {
  /** False if the process could not be started, so that it has done nothing. */
  readonly hasStarted: boolean;

  constructor(message: string, hasStarted: boolean) {
    super(message);
    this.hasStarted = hasStarted;
  }
}

/** Why this runtime can start no process, or `undefined` if it is worth a try. */
export function processObstacle(): string | undefined {
  // In Bun, Deno and a single executable, `process.execPath` would start something else, such as
  // the application itself.
  const { bun, deno } = process.versions;
  if ((bun ?? deno) !== undefined || process.getBuiltinModule('node:sea').isSea())
    return 'only the program `node` can start one';
  if (process.permission?.has('child') === false) return 'it needs --allow-child-process';
  return undefined;
}

/**
 * One process, which answers one request at a time. It keeps the node's event loop alive only
 * during a request.
 */
export class SqlProcess {
  readonly #child: ChildProcess;
  readonly #exited = Promise.withResolvers<void>();
  #failure: ProcessFailure | undefined;
  #hasAnswered = false;
  #pendingAnswer: PromiseWithResolvers<unknown> | undefined;

  /**
   * @param program one of `../generated/programs.ts`. It is a string, so that it needs no file of
   *   its own in a bundle.
   * @param wantedBytesMax with more memory, the process ends. It gets less in a small container
   * @throws ProcessFailure
   */
  constructor(program: string, wantedBytesMax: number) {
    const limits = childLimitsOf(wantedBytesMax);
    this.#child = spawnChild(program, limits);
    const ended = `its process has ended, most likely because it needed more than ${sizeText(limits.ownBytesMax)} of memory, or more than the node has left for it`;
    this.#child
      .on('message', (answer) => {
        this.#hasAnswered = true;
        this.#pendingAnswer?.resolve(answer);
      })
      .on('exit', (code) =>
        this.#noteEnd(new ProcessFailure(code ? `${ended} (exit code ${code})` : ended, true)),
      )
      .on('error', (error) => {
        // The other errors are those of a signal or a message to a process that is ending.
        if (this.#child.pid === undefined) this.#noteEnd(notStarted(reasonOf(error)));
      })
      .unref();
    this.#child.channel?.unref();
  }

  /**
   * Whether the process has ever answered. If it ends before that, its program has probably never
   * run.
   */
  get hasAnswered(): boolean {
    return this.#hasAnswered;
  }

  /** Whether it may still answer. */
  get isAlive(): boolean {
    return this.#failure === undefined;
  }

  /**
   * Gives what the program answers to a request. Both are copied as by `structuredClone`.
   * @param signal ends the process, even within a statement
   * @throws ProcessFailure, or the reason of the signal
   */
  async ask<Answer>(request: object, signal?: AbortSignal): Promise<Answer> {
    assert(this.#pendingAnswer === undefined, 'a process answers one request at a time');
    signal?.throwIfAborted();
    if (this.#failure !== undefined) throw this.#failure;
    const asking = Promise.withResolvers<unknown>();
    const abort = (): void => {
      asking.reject(signal?.reason);
      void this.end();
    };
    this.#pendingAnswer = asking;
    signal?.addEventListener('abort', abort);
    this.#child.channel?.ref();
    // The channel closes a moment before the exit is reported, so the channel alone would not keep
    // the event loop alive until then.
    this.#child.ref();
    try {
      // If the process could not be started, its event `error` follows.
      if (this.#child.connected) this.#child.send(request, () => {});
      return (await asking.promise) as Answer;
    } finally {
      this.#pendingAnswer = undefined;
      signal?.removeEventListener('abort', abort);
      this.#child.channel?.unref();
      if (this.isAlive) this.#child.unref();
    }
  }

  /** Kills the process. It resolves when the process is gone, and its locks with it. */
  end(): Promise<void> {
    if (this.#failure === undefined) {
      this.#failure = new ProcessFailure('its process was ended', true);
      this.#child.ref();
      this.#child.kill('SIGKILL');
    }
    return this.#exited.promise;
  }

  #noteEnd(failure: ProcessFailure): void {
    this.#failure ??= failure;
    this.#pendingAnswer?.reject(this.#failure);
    this.#exited.resolve();
  }
}

/** Shares of the container's memory. Beyond all of it, the system would kill the node as well. */
export const containerShares = { child: 0.5, family: 0.9 };

interface ChildLimits {
  readonly ownBytesMax: number;
  /** For the node and all its children together. */
  readonly familyBytesMax: number;
}

function childLimitsOf(wantedBytesMax: number): ChildLimits {
  const bytes = containerBytes();
  return {
    ownBytesMax: Math.min(wantedBytesMax, Math.floor(containerShares.child * bytes)),
    familyBytesMax: Math.floor(containerShares.family * bytes),
  };
}

function spawnChild(program: string, { ownBytesMax, familyBytesMax }: ChildLimits): ChildProcess {
  const obstacle = processObstacle();
  if (obstacle !== undefined) throw notStarted(obstacle);
  const limits = [process.pid, ownBytesMax, familyBytesMax].map(String);
  try {
    return spawn(process.execPath, ['--eval', program, ...limits], {
      // A minimal environment: without the node's secrets, and without NODE_OPTIONS.
      env: { LD_LIBRARY_PATH: process.env.LD_LIBRARY_PATH, ELECTRON_RUN_AS_NODE: '1' },
      stdio: ['ignore', 'ignore', 'ignore', 'ipc'],
      serialization: 'advanced',
      windowsHide: true,
    });
  } catch (error) {
    throw notStarted(reasonOf(error));
  }
}

function notStarted(reason: string): ProcessFailure {
  return new ProcessFailure(`the node cannot start a process for it: ${reason}`, false);
}
