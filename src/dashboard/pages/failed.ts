// The pages of what has failed in a service: its messages, and the events of one consumer.

import { html, nothing, type TemplateResult } from 'lit-html';
import type { FailedMessage } from '../../index.ts';
import { countIn, hrefOf, type Query } from '../address.ts';
import {
  allFailures,
  type Failed,
  type FailureSource,
  failureKind,
  listedMax,
  oldestOf,
} from '../failed-actions.ts';
import { itemList } from '../item-list.ts';
import type { Column } from '../list-table.ts';
import { cutText, inLists, textBlock, valueBlock } from '../long-texts.ts';
import { hrefWith } from '../navigation.ts';
import type { Page } from '../page.ts';
import { heading, loading, pager, relativeTime } from '../page-parts.ts';
import { beginningOf } from '../words.ts';

interface FailedEvent extends Failed {
  readonly attempt: number;
  readonly error: string;
  readonly event?: { readonly name: string; readonly key: string; readonly data: unknown };
  readonly refused?: { readonly command: string; readonly key: string; readonly input: unknown };
}

interface FailureList<Item> extends FailureSource<Item> {
  readonly title: string;
  readonly columns: readonly Column<Item>[];
}

/** One page of the list. */
interface Listed<Item> {
  readonly from: number;
  readonly items: readonly Item[];
  readonly hasMore: boolean;
}

const limits = { shownMax: 20, listedMax } as const;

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
            : cutText('Input', JSON.stringify(input), { isCode: true }),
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
  source: FailureList<Item>,
): Page<Listed<Item>> {
  const { noun, title, requestFields } = source;
  const { service, consumer } = requestFields;
  const kind = failureKind(source);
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
      const list = (signal: AbortSignal) => allFailures(source, signal);
      const all = { status: 'failed', count, list };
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

function collapsible(text: string, values: Readonly<Record<string, unknown>>): TemplateResult {
  const beginning = beginningOf(text, inLists);
  return html`<details>
    <summary>${beginning}</summary>
    ${beginning === text ? nothing : textBlock('Error', text)}
    ${Object.entries(values).map(([title, value]) => valueBlock(title, value))}
  </details>`;
}
