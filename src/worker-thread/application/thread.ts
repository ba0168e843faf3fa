// The worker thread in which a node runs (option `worker`), as the application's thread sees it:
// its start and end, asynchronous calls of the node's methods (`call`), and blocking calls
// (`callSync`).

import { Worker } from 'node:worker_threads';
import {
  isKommanderError,
  KommanderError,
  UntypedKommanderError,
  withoutEffect,
} from '../../base/errors.ts';
import type { WaitOptions } from '../../node/shared/api/calls.ts';
import type { NodeOptions } from '../../node/shared/api/options.ts';
import { threadProgram } from '../../ports/thread-program.ts';
import { systemClock } from '../../time/system-clock.ts';
import { type CallbackId, Channel, channelEnds, sharedCounters } from '../channel.ts';
import type {
  ChannelToThread,
  Methods,
  SentOptions,
  ThreadHandlers,
  ThreadStart,
  TraceStep,
} from '../protocol.ts';
import { sentOptions } from './options.ts';

/**
 * Backpressure: the most bytes of calls that the node's thread has not read yet. Once it has read a
 * call, the limits of the node apply.
 */
const unreadBytesMax = 67_108_864;
/**
 * Bounds a blocking call, because a blocked caller is not told when the node's thread runs out of
 * memory.
 */
const askMsMax = 10_000;

export class Thread {
  readonly channel: ChannelToThread;
  /** A flag in shared memory, which the node's thread sets when a leader may have changed. */
  readonly leaderNews: Int32Array = sharedCounters(1);
  /** @see ThreadStart.timeOffsetMs */
  readonly timeOffsetMs: BigInt64Array = new BigInt64Array(new SharedArrayBuffer(8));
  /** Resolves if the thread ends by itself. */
  readonly failure: Promise<KommanderError>;
  /** NODE_CLOSED or THREAD_FAILED. */
  endedBy: KommanderError | undefined;
  readonly #worker: Worker;
  #lastSignalId = 0;

  /** @throws INVALID_OPTION, MISSING_DEPENDENCY, THREAD_FAILED */
  constructor(given: NodeOptions, initialFields: SentOptions['initialFields']) {
    const program = threadProgram({
      callerUrl: import.meta.url,
      caller: 'worker-thread/application/thread',
      program: 'worker-thread/thread/main',
      feature: 'the option worker',
      alternative: 'omit the option',
    });
    const [own, end] = channelEnds();
    this.channel = new Channel(own, (flush) => systemClock.defer(flush));
    try {
      const workerData: ThreadStart = {
        end,
        leaderNews: this.leaderNews,
        timeOffsetMs: this.timeOffsetMs,
        options: { ...sentOptions(this.channel, given), initialFields },
      };
      this.#worker = new Worker(program, {
        name: `kommander ${given.nodeId}`,
        workerData,
        transferList: [end.port, end.syncPort],
        // Some flags of this process, such as `--input-type`, would prevent the worker from
        // starting.
        execArgv: [],
      });
    } catch (cause) {
      const error = isKommanderError(cause) ? cause : threadFailed('could not be started', cause);
      this.channel.close(error);
      throw error;
    }
    this.failure = new Promise((resolve) => {
      const fail = (cause: unknown): void => {
        if (this.endedBy !== undefined) return;
        this.endedBy = threadFailed('has ended', cause);
        resolve(this.endedBy);
        this.channel.close(this.endedBy);
      };
      this.#worker.on('error', fail).on('exit', (code) => fail(`exit code ${code}`));
    });
  }

  /** @throws QUEUE_FULL, NODE_CLOSED, THREAD_FAILED, and what the method throws */
  call<Name extends keyof Methods>(
    name: Name,
    given: Parameters<Methods[Name]>,
    trace?: CallbackId<TraceStep>,
  ): ReturnType<Methods[Name]>;
  call(name: keyof Methods, given: unknown[], trace?: CallbackId<TraceStep>): Promise<unknown> {
    if (this.endedBy !== undefined) return Promise.reject(withoutEffect(this.endedBy));
    if (this.channel.unreadBytes >= unreadBytesMax && name !== 'close')
      return Promise.reject(queueFull());
    // An `AbortSignal` cannot cross threads. So it is taken out of its argument and sent as an id,
    // and a later abort is sent as a message with that id.
    const at = given.findIndex(hasSignal);
    if (at < 0) return this.channel.call('call', name, given, undefined, trace);
    const { signal, ...options } = given[at] as Required<WaitOptions>;
    const id = ++this.#lastSignalId;
    const abort = (): void => this.channel.tell('abort', id);
    signal.addEventListener('abort', abort);
    return this.channel
      .call('call', name, given.with(at, options), { id, at, isAborted: signal.aborted }, trace)
      .catch((error: unknown) => {
        if (!isKommanderError(error, 'ABORTED')) throw error;
        const { message, code, details, mayHaveCommitted } = error;
        throw new UntypedKommanderError(message, {
          code,
          details,
          mayHaveCommitted,
          cause: signal.reason,
        });
      })
      .finally(() => signal.removeEventListener('abort', abort));
  }

  /**
   * Blocks until the thread has answered, which it does between two of its turns.
   *
   * @throws NODE_CLOSED, THREAD_FAILED, and what the handler throws
   */
  callSync<Name extends keyof ThreadHandlers>(
    name: Name,
    ...given: Parameters<ThreadHandlers[Name]>
  ): ReturnType<ThreadHandlers[Name]> {
    const asked =
      this.endedBy === undefined ? this.channel.callSync(askMsMax, name, ...given) : undefined;
    if (asked !== undefined) return asked.answer as ReturnType<ThreadHandlers[Name]>;
    throw withoutEffect(
      this.endedBy ?? threadFailed('does not answer', 'it has ended, or its disk hangs'),
    );
  }

  async end(): Promise<void> {
    this.endedBy ??= new KommanderError('this node is closed', { code: 'NODE_CLOSED' });
    this.channel.close(this.endedBy);
    await this.#worker.terminate();
  }
}

/** A `signal` that is no AbortSignal is sent like any other value, and the node refuses it. */
function hasSignal(argument: unknown): boolean {
  if (typeof argument !== 'object' || argument === null) return false;
  const { signal }: WaitOptions = argument;
  return typeof signal?.aborted === 'boolean' && 'addEventListener' in signal;
}

function threadFailed(what: string, cause: unknown): KommanderError {
  return new KommanderError(
    `the thread of this node ${what} (${String(cause)}); close the node and open it again`,
    { code: 'THREAD_FAILED', cause },
  );
}

function queueFull(): KommanderError {
  return new KommanderError(
    `${unreadBytesMax} bytes of calls wait for the thread of this node; the call had no effect. Try again later`,
    { code: 'QUEUE_FULL' },
  );
}
