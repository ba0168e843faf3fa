// The page of one queue: its jobs by state, in their order.

import { html, type TemplateResult } from 'lit-html';
import type { FoundItem } from '../../recipes/jobs/job-search.ts';
import type { JobState } from '../../recipes/queues/types.ts';
import type { Overview } from '../../recipes/watching/overview.ts';
import { actionButton } from '../action-dialog.ts';
import { countIn, hrefOf, type Query } from '../address.ts';
import { type Listing, listedItemsMax, listingOf } from '../item-actions.ts';
import { itemList } from '../item-list.ts';
import { type Column, countCell } from '../list-table.ts';
import { cutText } from '../long-texts.ts';
import { hrefWith } from '../navigation.ts';
import type { Page } from '../page.ts';
import {
  emptyState,
  heading,
  loading,
  pager,
  relativeTime,
  searchForm,
  tabs,
} from '../page-parts.ts';
import { callRecipe, drainQueue, jobKind, pauseQueue } from '../recipe-actions.ts';
import { fetchJson, timeoutSignal } from '../requests.ts';
import { state } from '../state.ts';
import { capitalized, formatInteger } from '../words.ts';
import { jobStates, queueCondition } from './queue-list.ts';

type QueueStatus = Overview['queues']['first'][number];

interface Jobs {
  readonly queue: QueueStatus;
  readonly shown: JobState;
  readonly offset: number;
  readonly jobs: readonly FoundItem[];
}

/** `listedMax` and `offsetMax` repeat the node's limits. */
const limits = { shownMax: 20, listedMax: 1_000, offsetMax: 100_000 } as const;

export function queuePage(name: string, query: Query): Page<Jobs | 'absent'> {
  const breadcrumbs = [['Queues', hrefOf(['queues'])]] as const;
  return {
    title: name,
    needsFullAccess: true,
    async read(signal) {
      const earlier = state.pageData.answer as Partial<Jobs> | undefined;
      // The node forgets a queue with its last job, which a user of this page has just removed.
      const queue = (await statusOf(name, signal)) ?? (earlier?.queue && emptyQueue(name));
      if (queue === undefined) return 'absent';
      // Keeps the tab, so that it does not change by itself when a retry empties its list.
      const shown =
        jobStates.find((each) => each === query.state) ??
        earlier?.shown ??
        jobStates.find((each) => queue[each] > 0) ??
        'ready';
      const offset = Math.min(countIn(query.from), limits.offsetMax);
      const call = { kind: 'queue.jobs', name, state: shown, offset, limit: limits.shownMax };
      return { queue, shown, offset, jobs: await callRecipe(call, signal) };
    },
    view(answer) {
      if (typeof answer !== 'object')
        return html`${heading({ title: name, breadcrumbs })}${answer ? emptyState('No job is in a queue of this name', 'A queue is kept only while it has jobs or is paused.') : loading()}`;
      const { queue } = answer;
      const tools = html`${searchForm('Id or unique id', (id) => hrefOf(['queues', name, id]))}
        ${actionButton(queue.isPaused ? 'Resume' : 'Pause', pauseQueue(name, !queue.isPaused))}
        ${actionButton('Drain', drainQueue(name))}`;
      return html`${heading({ title: name, breadcrumbs, badge: queueCondition(queue), tools })}${jobsView(answer)}`;
    },
  };
}

/**
 * The status of one queue. The overview lists only a few of the queues with a prefix. If it has
 * left this one out, the route `queues` is asked instead.
 */
async function statusOf(name: string, signal: AbortSignal): Promise<QueueStatus | undefined> {
  const prefix = new URLSearchParams({ prefix: name });
  const { first, count } = (await fetchJson<Overview>(`recipes?${prefix}`, { signal })).queues;
  const listedQueue = first.find((each) => each.name === name);
  if (listedQueue !== undefined || count === first.length) return listedQueue;
  const { queues } = await fetchJson<{ queues: QueueStatus[] }>(`queues?${prefix}&limit=1`, {
    signal,
  });
  return queues.find((each) => each.name === name);
}

function emptyQueue(name: string): QueueStatus {
  const counts = { ready: 0, taken: 0, delayed: 0, failed: 0 };
  return { name, ...counts, readySinceMs: undefined, isPaused: false, isStalled: false };
}

function jobsView({ queue, shown, offset, jobs: items }: Jobs): TemplateResult {
  const { name } = queue;
  const count = queue[shown];
  const end = offset + items.length;
  const pageHref = (to: number): string =>
    hrefWith({ state: shown, from: to > 0 ? String(to) : '' });
  const choices = jobStates.map((each) => ({
    text: capitalized(each),
    href: hrefWith({ state: each, from: '' }),
    isCurrent: each === shown,
    count: queue[each],
    tone: each === 'failed' ? ('warning' as const) : undefined,
  }));
  // Ready and taken jobs move while they are listed, so no action is offered for all of them. To
  // remove all ready jobs, the user drains the queue.
  const isStable = shown === 'failed' || shown === 'delayed';
  const list = (signal: AbortSignal): Promise<Listing<FoundItem>> => allJobs(name, shown, signal);
  return html`<section>
    ${tabs('State', choices)}
    ${itemList({
      kind: jobKind(name),
      columns: columnsOf(name),
      items,
      all: isStable ? { status: shown, owner: `“${name}”`, count, list } : undefined,
      emptyText: `No ${offset > 0 ? 'further ' : ''}job is ${shown}.`,
      footer: pager(
        items.length > 0
          ? `${formatInteger(offset + 1)}–${formatInteger(end)} of ${formatInteger(count)}`
          : '',
        {
          First: offset > 0 && pageHref(0),
          Previous: offset > 0 && pageHref(offset - limits.shownMax),
          Next: items.length > 0 && end < Math.min(count, limits.offsetMax) && pageHref(end),
        },
      ),
    })}
  </section>`;
}

/** Without their values and errors, which may be large. */
async function allJobs(
  name: string,
  shown: JobState,
  signal: AbortSignal,
): Promise<Listing<FoundItem>> {
  const jobs = new Map<number, FoundItem>();
  let offset = 0;
  while (offset <= listedItemsMax) {
    const call = { kind: 'queue.jobs', name, state: shown, offset, limit: limits.listedMax };
    const found = await callRecipe<FoundItem[]>(call, timeoutSignal(signal));
    if (found.length === 0) break;
    for (const job of found)
      jobs.set(job.item.id, { ...job, error: '', item: { ...job.item, json: '' } });
    offset += found.length;
  }
  return listingOf([...jobs.values()], offset > listedItemsMax);
}

function columnsOf(name: string): Column<FoundItem>[] {
  return [
    {
      title: 'Job',
      style: 'name',
      cell: ({ item }) => html`<a href=${hrefOf(['queues', name, item.id])}>${item.id}</a>`,
    },
    { title: 'Unique id', cell: ({ item }) => item.uniqueId },
    {
      title: 'Value',
      style: 'text',
      cell: ({ item }) => cutText('Value', item.json, { isCode: true }),
    },
    { title: 'Error', style: 'text', cell: ({ error }) => error },
    { title: 'Worker', cell: ({ owner }) => owner },
    { title: 'Attempts', style: 'number', cell: ({ item }) => countCell(item.attempt) },
    { title: 'Due', cell: ({ dueMs }) => dueMs && relativeTime(dueMs) },
    { title: 'Failed', cell: ({ failedAtMs }) => failedAtMs && relativeTime(failedAtMs) },
  ];
}
