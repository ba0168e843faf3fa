// The actions on failed messages and events. The node lists only the oldest of them, and the later
// ones move up as the oldest are retried or removed.

import type { Check, NodeStep } from './batch.ts';
import type { Kind, Listing, Verb } from './item-actions.ts';
import { fetchJsonWithNulls, timeoutSignal } from './requests.ts';
import { clusterNowMs } from './state.ts';
import { pluralize, timeOfDay } from './words.ts';

export interface Failed {
  readonly id: string;
  readonly failedAtMs: number;
  readonly timer?: string;
}

export interface FailureSource<Item> {
  readonly noun: 'message' | 'event';
  /** The fields that every request has in its body. */
  readonly requestFields: { readonly service: string; readonly consumer?: string };
  readonly retryEffect: string;
  readonly nameOf: (item: Item) => string;
}

interface FailureListing<Item> extends Listing<Item> {
  readonly groups: () => AsyncIterable<readonly Item[]>;
}

export const listedMax = 1_000;
/**
 * The node also ends a list at about 1 MiB as it stores it, and does not say so. A list with less
 * JSON than this counts as whole. If it is not, the action is only for fewer items.
 */
const wholeLengthMax = 262_144;

export function failureKind<Item extends Failed>(source: FailureSource<Item>): Kind<Item> {
  const { noun, requestFields, nameOf, retryEffect } = source;
  let lastTimer: Promise<unknown> = Promise.resolve();
  const verbFor = (route: string): Pick<Verb<Item>, 'suits' | 'apply'> => ({
    suits: () => true,
    async apply({ id, timer }, signal) {
      const body = { ...requestFields, id };
      const send = () =>
        fetchJsonWithNulls<{ found: boolean }>(`${noun}s/${route}`, { body, signal });
      if (timer === undefined || route !== 'retry') return (await send()).found;
      // Concurrent requests might pass each other.
      const sending = lastTimer.then(send, send);
      lastTimer = sending;
      return (await sending).found;
    },
  });
  return {
    noun,
    nameOf,
    keyOf: ({ id }) => id,
    verbs: [
      {
        name: 'Retry',
        participle: 'retried',
        effects: [retryEffect],
        ...verbFor('retry'),
        ...(noun === 'message' && { allGroups: () => retriesOf(source) }),
      },
      {
        name: 'Remove',
        participle: 'removed',
        effects: [
          `The ${noun} is deleted permanently, unless it is retried meanwhile. Nothing will act on it.`,
        ],
        isFinal: true,
        newCheck: () => sameFailureCheck(source),
        ...verbFor('remove'),
      },
    ],
  };
}

export async function oldestOf<Item>(
  { noun, requestFields }: FailureSource<Item>,
  limit: number,
  signal: AbortSignal,
): Promise<readonly Item[]> {
  const body = { ...requestFields, limit };
  const lists = await fetchJsonWithNulls<Record<string, Item[]>>(`${noun}s/failed`, {
    body,
    signal,
  });
  return lists[`${noun}s`] ?? [];
}

/** An item keeps its id when it fails again, and nobody has seen that failure yet. */
function sameFailureCheck<Item extends Failed>(source: FailureSource<Item>): Check<Item> {
  let oldest: Promise<readonly Item[]> | undefined;
  return async ({ id, failedAtMs }) => {
    oldest ??= oldestOf(source, listedMax, timeoutSignal());
    return (await oldest).some((each) => each.id === id && each.failedAtMs === failedAtMs);
  };
}

/** All items that have failed so far. Those that the node does not list yet are told by time. */
export async function allFailures<Item extends Failed>(
  source: FailureSource<Item>,
  signal: AbortSignal,
): Promise<FailureListing<Item>> {
  const untilMs = clusterNowMs();
  const oldest = await oldestOf(source, listedMax, signal);
  const isWhole = oldest.length < listedMax && JSON.stringify(oldest).length < wholeLengthMax;
  async function* groups(): AsyncGenerator<readonly Item[]> {
    const seen = new Set<string>();
    for (let items = oldest; items.length > 0;) {
      for (const { id } of items) seen.add(id);
      yield items;
      const listed = isWhole ? [] : await oldestOf(source, listedMax, timeoutSignal());
      items = listed.filter(({ id, failedAtMs }) => !seen.has(id) && failedAtMs <= untilMs);
    }
  }
  if (isWhole) return { count: oldest.length, groups };
  const caution = `The list is too long to count. This is for its oldest ${pluralize(oldest.length, source.noun)}, and for all others that had failed by ${timeOfDay(untilMs)}.`;
  return { count: undefined, caution, groups };
}

/** Retries the timers in the node's own steps, if it can. Yields these, then the rest. */
async function* retriesOf<Item extends Failed>(
  source: FailureSource<Item>,
): AsyncGenerator<Item[] | NodeStep> {
  let step: { readonly count?: number; readonly next?: unknown } = {};
  const retryTimers: NodeStep = async () => {
    const body = { ...source.requestFields, after: step.next };
    step = await fetchJsonWithNulls('messages/retry-timers', { body, signal: timeoutSignal() });
    return step.count ?? 0;
  };
  do yield retryTimers;
  while (step.next !== undefined);
  for await (const group of (await allFailures(source, timeoutSignal())).groups())
    yield group.filter(({ timer }) => timer === undefined || step.count === undefined);
}
