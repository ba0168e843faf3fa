// Hot reload for `sharedNode`: a slot holds the one node that a process has for a data directory,
// and reopens it with edited code. A framework may evaluate the calling module several times, and
// an edit looks the same as another evaluation of unchanged code. So in development the newest
// evaluation always wins. A graceful close leaves no command to replay, so the edited code begins
// with the state as it was. A member of a cluster never changes its code in this way.

import process from 'node:process';
import { sharedValue } from '../base/copies.ts';
import { KommanderError } from '../base/errors.ts';
import { developmentId } from '../base/node-limits.ts';
import { usageError } from '../base/usage-error.ts';
import { waitUnless } from '../base/wait-unless.ts';
import type { KommanderNode } from '../node/shared/api/node.ts';
import { guardedObserver } from '../ports/observer.ts';
import { systemClock } from '../time/system-clock.ts';
import { standardErrorLog } from './defaults.ts';
import { openNode } from './open.ts';
import type { StartOptions } from './options.ts';

/** What one call of `sharedNode` was given. Its `data` is absolute. */
interface Evaluation {
  readonly options: StartOptions;
  readonly onOpen: ((node: KommanderNode) => void) | undefined;
  /**
   * The `openNode` of the copy of this package that the evaluation loaded, since its machines
   * belong to that copy.
   */
  readonly openNode: (options: StartOptions) => Promise<KommanderNode>;
}

/** Milliseconds for which a reload waits for the calls that are under way. */
const drainMsMax = 5_000;

/** Finds or creates the slot for the evaluation's directory, and offers it the evaluation. */
export function slotFor(given: Omit<Evaluation, 'openNode'>): NodeSlot {
  const slots = sharedValue('nodeSlots', new Map<string, NodeSlot>());
  const evaluation = { ...given, openNode };
  const slot = slots.get(given.options.data) ?? new NodeSlot(evaluation);
  slots.set(given.options.data, slot);
  slot.offer(evaluation);
  // The development servers of Next.js and Vite set this variable. Tests open many directories.
  if (process.env.NODE_ENV === 'development')
    for (const other of slots.values()) slot.waitFor(other.giveWayTo(given.options));
  return slot;
}

export class NodeSlot {
  #latestEvaluation: Evaluation;
  /** The node that is open or opening. Undefined before the first use, and after a failure. */
  #current: { readonly evaluation: Evaluation; readonly node: Promise<KommanderNode> } | undefined;
  /** The calls that use the present node. */
  #calls = new Set<Promise<unknown>>();
  /** Resolves when every earlier node has released the directory. */
  #released: Promise<unknown> = Promise.resolve();
  #closing: Promise<void> | undefined;
  /** The directory whose node has taken the place of this one. */
  #successor: string | undefined;
  /** True while the module that has just named this directory is still being evaluated. */
  #isJustNamed = false;
  #hasWarned = false;

  constructor(first: Evaluation) {
    this.#latestEvaluation = first;
  }

  offer(evaluation: Evaluation): void {
    // A production server evaluates the same code for each kind of route.
    if (process.env.NODE_ENV === 'production') return;
    this.#closing = undefined;
    this.#successor = undefined;
    this.#isJustNamed = true;
    queueMicrotask(() => {
      this.#isJustNamed = false;
    });
    const { options } = this.#current?.evaluation ?? {};
    const obstacle = options && optionPreventingReload(options);
    if (options === undefined || obstacle === undefined) this.#latestEvaluation = evaluation;
    else if (process.env.NODE_ENV === 'development') this.#warnOnce(options, obstacle);
  }

  /**
   * Closes the node if `next` gives its machines another directory. Otherwise its live queries
   * would go stale unnoticed. Its handles then fail instead of switching to the new node, because a
   * call that was meant for one directory must never reach another.
   */
  giveWayTo(next: StartOptions): Promise<void> | undefined {
    const { options } = this.#latestEvaluation;
    if (this.#isJustNamed || !isSameNode(options, next)) return undefined;
    const obstacle = optionPreventingReload(options);
    if (obstacle !== undefined) {
      this.#warnOnce(options, obstacle);
      return undefined;
    }
    this.#successor = next.data;
    return this.close();
  }

  /** The next node opens only after this, because it may need the same port. */
  waitFor(closing: Promise<void> | undefined): void {
    if (closing === undefined) return;
    this.#released = Promise.allSettled([this.#released, closing]).then(() => {});
  }

  /** @throws NODE_CLOSED, INVALID_OPTION during a build, and what `openNode` throws */
  open(): Promise<KommanderNode> {
    if (this.#closing !== undefined) {
      const details = { code: 'NODE_CLOSED', mayHaveCommitted: false } as const;
      const why =
        this.#successor === undefined
          ? ''
          : `, because sharedNode has moved its machines to ${this.#successor}; if these are two nodes, give their machines different names, or use openNode`;
      return Promise.reject(new KommanderError(`the node was closed${why}`, details));
    }
    if (this.#current?.evaluation === this.#latestEvaluation) return this.#current.node;
    // Ignore a failed close: if it matters, opening the next node fails too.
    void this.#retire().catch(() => {});
    const evaluation = this.#latestEvaluation;
    const present = { evaluation, node: this.#released.then(() => openEvaluation(evaluation)) };
    this.#current = present;
    present.node.catch(() => {
      if (this.#current === present) this.#current = undefined;
    });
    return present.node;
  }

  /** Runs a call on the node. A reload waits for it, up to `drainMsMax`. */
  use<Result>(call: (node: KommanderNode) => Promise<Result>): Promise<Result> {
    const result = this.open().then(call);
    const calls = this.#calls.add(result);
    return result.finally(() => calls.delete(result));
  }

  close(): Promise<void> {
    this.#closing ??= this.#retire();
    return this.#closing;
  }

  /** Closes the present node after its calls. @throws what its `close` throws */
  #retire(): Promise<void> {
    const [present, calls, released] = [this.#current, this.#calls, this.#released];
    this.#current = undefined;
    this.#calls = new Set();
    const closed = released.then(async () => {
      const node = await present?.node.catch(() => undefined);
      const { clock = systemClock } = present?.evaluation.options ?? {};
      const endMs = clock.monotonicMs() + drainMsMax;
      await waitUnless(clock, Promise.allSettled(calls), () => clock.monotonicMs() >= endMs);
      await node?.close();
    });
    this.#released = closed.catch(() => {});
    return closed;
  }

  #warnOnce({ logger, nodeId = developmentId }: StartOptions, obstacle: string): void {
    if (this.#hasWarned) return;
    this.#hasWarned = true;
    const advice = `A node with ${obstacle} runs the code that it was opened with. Restart the server after an edit, or leave ${obstacle} out in development.`;
    const observe = guardedObserver(logger ?? standardErrorLog(nodeId));
    observe({ level: 'warn', name: 'reload-ignored', fields: { advice } });
  }
}

function isSameNode(one: StartOptions, other: StartOptions): boolean {
  const namesIn = ({ machines }: StartOptions) => String(Object.keys(machines ?? {}).sort());
  return one.nodeId === other.nodeId && namesIn(one) !== '' && namesIn(one) === namesIn(other);
}

/**
 * Names an option that rules out hot reload, because with it other nodes, or a restore, may replay
 * this node's log with different code.
 */
function optionPreventingReload(options: StartOptions): string | undefined {
  return (['nodeId', 'listen', 'backup'] as const).find((name) => options[name] !== undefined);
}

async function openEvaluation({ options, onOpen, openNode }: Evaluation): Promise<KommanderNode> {
  const advice = adviceInBuild();
  if (advice !== undefined)
    throw usageError(
      `no node is opened during a build, whose pages would show old data permanently. ${advice}`,
      { option: 'data' },
    );
  const node = await openNode(options);
  try {
    onOpen?.(node);
  } catch (error) {
    await node.close();
    throw error;
  }
  return node;
}

/** Undefined unless this process renders pages for a build. */
function adviceInBuild(): string | undefined {
  if (process.env.NEXT_PHASE === 'phase-production-build')
    return 'In a page or route that calls the node, first await connection() of next/server';
  if (process.env.SVELTEKIT_FORK !== undefined)
    return 'Do not prerender a page that calls the node, and let the hook init return while building is true';
  return undefined;
}
