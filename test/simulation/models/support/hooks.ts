// A consumer with attempts, run on every node of the model of subscriptions. Its handler is slow at
// times, fails once at some events, and always at others.

import { isKommanderError } from '../../../../src/base/errors.ts';
import type { KommanderNode } from '../../../../src/index.ts';
import { oneOf } from '../../../../src/testing/simulation/plan/options.ts';
import type { ModelProcess, ModelRun } from './model.ts';
import type { Retention } from './retention.ts';

export const hookCounters = {
  attempts: 'further attempts of the consumer with a handler',
  failed: 'events at which it failed permanently',
  unbegun: 'events that failed permanently by lost claims alone, before any handler had begun them',
  guarded: 'runs in which it had commands refused instead of events dropped',
} as const;

interface Counting {
  readonly commands: unknown;
  readonly queries: unknown;
  readonly events: unknown;
}

interface KeyHistory {
  /** Earlier events may have gone before the consumer was opened. */
  readonly first: number;
  /** The highest count that has been delivered. */
  last: number;
  /** The counts that were handled, or found among the failed. */
  readonly settled: Set<number>;
}

export interface Hooks {
  readonly run: ModelRun<keyof typeof hookCounters>;
  readonly service: Counting;
  readonly whenFull: 'drop' | 'refuse';
  readonly retention: Retention;
  readonly keys: Map<string, KeyHistory>;
  /** Whether the journal may still drop its events. */
  mayDrop: boolean;
  isGone: boolean;
}

const consumer = 'hooks';
const attempts = 4;

export async function runHooks(
  hooks: Hooks,
  process: ModelProcess,
  end: Promise<unknown>,
): Promise<void> {
  const { run, service, whenFull, keys } = hooks;
  const { node, random } = process;
  const ending = new AbortController();
  void end.then(() => ending.abort());
  function begin(key: string, count: number): KeyHistory {
    const history = keys.get(key) ?? { first: count, last: count, settled: new Set<number>() };
    keys.set(key, history);
    const rule = 'A consumer begins the events of a key in order';
    run.check(count <= history.last + 1, rule, () => `${key}: ${history.last}, ${count}`);
    history.last = Math.max(history.last, count);
    return history;
  }
  /**
   * A process may die between its claim and its handler, which nobody can tell from a death in the
   * handler. An event that has lost all its attempts so is only reported, and its key goes on.
   */
  function onError(_error: unknown, delivery?: { event: unknown; attempt: number }): void {
    if (delivery === undefined || delivery.attempt <= attempts) return;
    const { key, data } = delivery.event as { key: string; data: number };
    if (data > (keys.get(key)?.last ?? 0)) run.count('unbegun');
    begin(key, data);
  }
  async function handle(key: string, count: number, attempt: number): Promise<void> {
    const history = begin(key, count);
    if (attempt > 1) run.count('attempts');
    if (hooks.mayDrop && whenFull === 'refuse') await noteGuarded(hooks, node);
    if (random.below(8) === 0) await process.sleep(oneOf(random, [1, 30, 400]));
    // This handler outlasts splits and merges, while the other keys fill the journal.
    if (key === run.key(0) && count % 16 === 3) await process.sleep(3_000);
    if (count % 17 === 0 || (count % 5 === 0 && attempt === 1)) throw new Error('rejected');
    history.settled.add(count);
  }
  if (hooks.isGone) return;
  try {
    await node.consume(
      service,
      ({ event, attempt }) => {
        const { key, data } = event as { key: string; data: number };
        return handle(key, data, attempt);
      },
      {
        ...{ consumer, from: 'oldest', leaseMs: 1_000, signal: ending.signal },
        // To refuse is the default.
        ...(whenFull === 'drop' && { whenFull }),
        ...{ attempts, backoffMs: 10, concurrency: oneOf(random, [1, 3, 16]), onError },
      },
    );
  } catch (error) {
    if (!isKommanderError(error)) throw error;
    if (error.code !== 'CURSOR_GONE') return;
    run.check(
      hooks.mayDrop,
      'A consumer that has commands refused loses no event',
      () => error.message,
    );
    const rule = 'A consumer ends only if it has lost an event';
    run.check(hooks.retention.isOvertaken(consumer), rule, () => error.message);
    hooks.isGone = true;
  }
}

/** A handler runs only when all partitions know `whenFull`. */
async function noteGuarded(hooks: Hooks, node: KommanderNode): Promise<void> {
  const all = await node.consumers(hooks.service).catch(() => []);
  if (!hooks.mayDrop || all.find(({ name }) => name === consumer)?.isOvertaken !== false) return;
  hooks.mayDrop = false;
  hooks.run.count('guarded');
}

/** Notes the events that have failed permanently, and makes room for others. */
export async function clearFailed(
  { run, service, keys }: Hooks,
  node: KommanderNode,
): Promise<void> {
  for (const { event, id, attempt } of await node.failedEvents(service, consumer)) {
    const { key, data } = event as object as { key: string; data: number };
    const rule = 'An event fails permanently only after all its attempts';
    run.check(attempt >= attempts, rule, () => `${key}: ${data} after ${attempt}`);
    keys.get(key)?.settled.add(data);
    if (await node.removeFailedEvent(service, consumer, id)) run.count('failed');
  }
}

/** The first event of a key that is neither handled nor among the failed, if it counts. */
export function unsettledOf(hooks: Hooks, key: string, count: number): number | undefined {
  const history = hooks.keys.get(key);
  if (hooks.isGone || history === undefined) return undefined;
  for (let each = history.first; each <= count; each++) if (!history.settled.has(each)) return each;
  return undefined;
}
