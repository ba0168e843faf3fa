// The pages of what has failed in a service: its messages, and the events of one consumer. The node
// lists only the oldest of them, and the later ones move up as the oldest are retried or removed.

import { html, type TemplateResult } from 'lit-html';
import type { FailedMessage } from '../../index.ts';
import { countIn, hrefOf, type Query } from '../address.ts';
import type { Kind, Verb } from '../item-actions.ts';
import { itemList } from '../item-list.ts';
import type { Column } from '../list-table.ts';
import { hrefWith } from '../navigation.ts';
import type { Page } from '../page.ts';
import { heading, loading, pager, relativeTime, valueBlock } from '../page-parts.ts';
import { fetchJsonWithNulls, timeoutSignal } from '../requests.ts';
import { clusterNowMs } from '../state.ts';

interface Failed {
  readonly id: string;
  readonly failedAtMs: number;
  readonly timer?: string;
}

interface FailedEvent extends Failed {
  readonly attempt: number;
  readonly error: string;
  readonly event?: { readonly name: string; readonly key: string; readonly data: unknown };
  readonly refused?: { readonly command: string; readonly key: string; readonly input: unknown };
}

interface FailureSource<Item> {
  readonly noun: 'message' | 'event';
  readonly title: string;
  /** The fields that every request of this page has in its body. */
  readonly requestFields: { readonly service: string; readonly consumer?: string };
  readonly retryEffect: string;
  readonly nameOf: (item: Item) => string;
  readonly columns: readonly Column<Item>[];
}

/** One page of the list. */
interface Listed<Item> {
  readonly from: number;
  readonly items: readonly Item[];
  readonly hasMore: boolean;
}

const limits = { shownMax: 20, listedMax: 1_000 } as const;

export function failedMessagesPage(service: string, query: Query): Page<Listed<FailedMessage>> {
  return failedPage<FailedMessage>(query, {
    noun: 'message',
    title: 'Failed messages and timers',
    requestFields: { service },
    retryEffect:
      'The command of a message or timer runs again. If it fails again, it returns to this list.',
    nameOf: ({ command, key }) => `${command} ${key}`.trim(),
    columns: [
      { title: 'Command', style: 'name', cell: ({ command }) => command },
      { title: 'Key', cell: ({ key }) => key || undefined },
      {
        title: 'From',
        cell: ({ from, timer }) =>
          html`${timer === undefined ? from.service : 'timer'} <small>${timer ?? from.key}</small>`,
      },
      {
        title: 'Input',
        style: 'text',
        cell: ({ input }) =>
          input === undefined
            ? undefined
            : html`<samp>${JSON.stringify(input).slice(0, 300)}</samp>`,
      },
      {
        title: 'Failure',
        style: 'text',
        cell: ({ id, refusal, error, input }) =>
          collapsible(error ?? refusal.code, { Input: input, Details: refusal.details, Id: id }),
      },
    ],
  });
}

export function failedEventsPage(
  service: string,
  consumer: string,
  query: Query,
): Page<Listed<FailedEvent>> {
  const titleOf = ({ event, refused }: FailedEvent): string =>
    event?.name ?? `refused ${refused?.command}`;
  const keyOf = ({ event, refused }: FailedEvent): string => (event ?? refused)?.key ?? '';
  return failedPage<FailedEvent>(query, {
    noun: 'event',
    title: `Failed events of ${consumer}`,
    requestFields: { service, consumer },
    retryEffect:
      'The consumer gets an event again, with all attempts, after the events that its key has by now.',
    nameOf: (item) => `${titleOf(item)} ${keyOf(item)}`.trim(),
    columns: [
      { title: 'Event', style: 'name', cell: titleOf },
      { title: 'Key', cell: (item) => keyOf(item) || undefined },
      {
        title: 'Error',
        style: 'text',
        cell: ({ id, error, event, refused }) =>
          collapsible(error, { Data: event?.data, Input: refused?.input, Id: id }),
      },
      { title: 'Attempts', style: 'number', cell: ({ attempt }) => attempt },
    ],
  });
}

function failedPage<Item extends Failed>(
  query: Query,
  source: FailureSource<Item>,
): Page<Listed<Item>> {
  const { noun, title, requestFields } = source;
  const { service, consumer } = requestFields;
  const kind = kindOf(source);
  const columns: Column<Item>[] = [
    ...source.columns,
    { title: 'Failed', style: 'number', cell: ({ failedAtMs }) => relativeTime(failedAtMs) },
  ];
  return {
    title,
    needsFullAccess: true,
    async read(signal) {
      const from = Math.min(countIn(query.from), limits.listedMax - limits.shownMax);
      const end = from + limits.shownMax;
      const oldest = await oldestOf(source, Math.min(end + 1, limits.listedMax), signal);
      return { from, items: oldest.slice(from, end), hasMore: oldest.length > end };
    },
    view(listed, { services }) {
      const serviceInfo = services?.find(({ machine }) => machine === service);
      const breadcrumbs = [
        ['Services', hrefOf(['services'])],
        ...(serviceInfo ? [[service, hrefOf(['services', service])] as const] : []),
      ] as const;
      if (listed === undefined) return html`${heading({ title, breadcrumbs })}${loading()}`;
      const { from, items, hasMore } = listed;
      const count = serviceInfo?.consumers.find(({ name }) => name === consumer)?.failedCount;
      const all = { text: `failed ${noun}s`, count, groups: () => groupsOf(source) };
      const pageHref = (to: number): string => hrefWith({ from: to > 0 ? String(to) : '' });
      const footer = pager('The oldest come first, and up to 1,000 are listed.', {
        First: from > 0 && pageHref(0),
        Previous: from > 0 && pageHref(from - limits.shownMax),
        Next: hasMore && pageHref(from + items.length),
      });
      const emptyText = `${consumer === undefined ? service : `A consumer named “${consumer}”`} has no ${from > 0 ? 'further ' : ''}failed ${noun}s.`;
      return html`${heading({ title, breadcrumbs })}<section>${itemList({ kind, columns, items, all, emptyText, footer })}</section>`;
    },
  };
}

function kindOf<Item extends Failed>(source: FailureSource<Item>): Kind<Item> {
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
        effects: [`The ${noun} is deleted permanently, and nothing will act on it.`],
        isFinal: true,
        ...verbFor('remove'),
      },
    ],
  };
}

async function oldestOf<Item>(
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

/**
 * All failed items, in groups. Those that fail from now on are left out, or the retries of a broken
 * command would never end.
 */
async function* groupsOf<Item extends Failed>(source: FailureSource<Item>): AsyncGenerator<Item[]> {
  const seen = new Set<string>();
  const startMs = clusterNowMs();
  let items = await oldestOf(source, limits.listedMax, timeoutSignal());
  // The clock of a partition's leader may be ahead, so a listed failure may be dated after
  // `startMs`.
  const untilMs = Math.max(startMs, ...items.map(({ failedAtMs }) => failedAtMs));
  while (items.length > 0) {
    for (const { id } of items) seen.add(id);
    yield [...items];
    const listed = await oldestOf(source, limits.listedMax, timeoutSignal());
    items = listed.filter(({ id, failedAtMs }) => !seen.has(id) && failedAtMs <= untilMs);
  }
}

/** Retries the timers in the node's own steps, if it can. Yields their counts, then the rest. */
async function* retriesOf<Item extends Failed>(
  source: FailureSource<Item>,
): AsyncGenerator<Item[] | number> {
  let step: { readonly count?: number; readonly next?: unknown } = {};
  do {
    const body = { ...source.requestFields, after: step.next };
    step = await fetchJsonWithNulls('messages/retry-timers', { body, signal: timeoutSignal() });
    yield step.count ?? 0;
  } while (step.next !== undefined);
  for await (const group of groupsOf(source))
    yield group.filter(({ timer }) => timer === undefined || step.count === undefined);
}

function collapsible(text: string, values: Readonly<Record<string, unknown>>): TemplateResult {
  return html`<details>
    <summary>${text}</summary>
    ${Object.entries(values).map(([title, value]) => valueBlock(title, value))}
  </details>`;
}
