// Ends the consumers of a node before it closes, so that they store their progress and give up
// their claims (leases on partitions). The other nodes then go on at once, and need not wait until
// those claims run out. A claim stays if its handler outlasts the wait, because another node would
// otherwise handle the same key at the same time.

import { AsyncLocalStorage } from 'node:async_hooks';
import { onAbort } from '../../base/on-abort.ts';
import { partOf } from '../../base/parts.ts';
import { waitAtMost, waitUnless } from '../../base/wait-unless.ts';
import type { Attachment } from '../../node/shared/index.ts';
import { isCutOff, isLeftAlone } from '../../node/shared/index.ts';
import type { Owner } from '../calls/typed-handles.ts';

/** How long a node that closes waits for its consumers. */
export const handOverLimits = {
  /** For the handlers of `consume`; as long as for requests to its HTTP port. */
  handlersMs: 5_000,
  /**
   * For the body of a loop over `subscribe`. A busy body cannot be told from one that is closing
   * the node, or from an iterator that was abandoned, so those wait in vain.
   */
  loopMs: 2_000,
} as const;

/** One call of `consume`, or of `subscribe` with the option `consumer`. */
export interface ConsumerRun {
  /** Aborted by the caller's signal, and when the node begins to close. */
  readonly signal: AbortSignal;
  /** Calls a handler. If that closes the node, the node does not wait for this run. */
  handle(call: () => unknown): unknown;
  /**
   * Called after the run's last write.
   *
   * @returns whether closing has ended the run. The node has then closed, so that the caller cannot
   *   begin again on it.
   */
  end(): Promise<boolean>;
}

interface Runs extends Attachment {
  /** What aborts each run, and how to wait for its last write. */
  readonly all: Map<AbortController, () => Promise<unknown>>;
  readonly closed: Promise<void>;
}

/** The run whose handler has made the present call. */
const handlingRun = new AsyncLocalStorage<{ run: AbortController | undefined }>();

export function beginRun(
  owner: Owner,
  callerSignal: AbortSignal | undefined,
  waitMsMax: number,
): ConsumerRun {
  const runs = partOf(owner, newRuns);
  const ending = new AbortController();
  const lastWrite = Promise.withResolvers<void>();
  const release = onAbort(callerSignal, () => ending.abort(callerSignal?.reason));
  runs.all.set(ending, () => waitAtMost(owner.timing.clock, waitMsMax, lastWrite.promise));
  owner.lifecycle.attach(runs);
  return {
    signal: ending.signal,
    async handle(call) {
      const context: { run: AbortController | undefined } = { run: ending };
      try {
        return await handlingRun.run(context, call);
      } finally {
        // A timer or a connection that the handler has made keeps the context.
        context.run = undefined;
      }
    },
    async end() {
      release();
      lastWrite.resolve();
      runs.all.delete(ending);
      if (runs.all.size === 0 && !owner.lifecycle.isClosing) owner.lifecycle.detach(runs);
      if (!ending.signal.aborted || callerSignal?.aborted) return false;
      await runs.closed;
      return true;
    },
  };
}

function newRuns({ node, timing: { clock } }: Owner): Runs {
  const all: Runs['all'] = new Map();
  const closed = Promise.withResolvers<void>();
  const hasStopped = (): boolean => node.status({ limit: 0 }).state !== 'running';
  let ended: Promise<unknown> | undefined;
  return {
    all,
    closed: closed.promise,
    async beforeClose() {
      const caller = handlingRun.getStore()?.run;
      const waits = [...all].flatMap(([run, wait]) => (run === caller ? [] : wait));
      for (const run of all.keys()) run.abort();
      if (isCutOff(node) || hasStopped()) return;
      ended = Promise.all(waits.map((wait) => wait()));
      await waitUnless(clock, ended, () => isLeftAlone(node) || hasStopped());
    },
    // A node that was left alone closes first, which fails the calls that its handlers wait for.
    async afterClose() {
      closed.resolve();
      const alive = clock.keepAlive?.();
      await ended;
      alive?.cancel();
    },
  };
}
