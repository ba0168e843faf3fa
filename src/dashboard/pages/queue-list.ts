// The page of the queues, schedules and locks.

import { html, nothing, type TemplateResult } from 'lit-html';
import type { JobState } from '../../recipes/queues/types.ts';
import type { Overview } from '../../recipes/watching/overview.ts';
import { actionButton } from '../action-dialog.ts';
import { hrefOf, type Query } from '../address.ts';
import { type Column, countCell, listTable } from '../list-table.ts';
import { hrefWith, replaceAddress } from '../navigation.ts';
import type { Page } from '../page.ts';
import { emptyState, heading, loading, relativeTime, statusBadge } from '../page-parts.ts';
import { removeSchedule } from '../recipe-actions.ts';
import { fetchJson, Refusal } from '../requests.ts';
import { clusterNowMs, state } from '../state.ts';
import { capitalized, formatAge, formatInteger } from '../words.ts';

type Entry<Name extends 'queues' | 'schedules' | 'locks'> = Overview[Name]['first'][number];

/** The states that need attention most come first. */
export const jobStates: readonly JobState[] = ['failed', 'ready', 'taken', 'delayed'];

export function queuesPage({ prefix = '' }: Query): Page<Overview | 'absent'> {
  const onFilterInput = ({ target }: Event): void =>
    replaceAddress(hrefWith({ prefix: (target as HTMLInputElement).value }));
  const tools = html`<input id="filter" type="search" maxlength="256" autocapitalize="off" .value=${prefix}
    aria-label="Names that begin with" placeholder="Names that begin with…" @input=${onFilterInput} />`;
  return {
    title: 'Queues',
    read: (signal) =>
      fetchJson<Overview>(`recipes?${new URLSearchParams({ prefix })}`, { signal }).catch(
        (error: unknown) => {
          if (error instanceof Refusal && error.code === 'ROUTE_NOT_FOUND') return 'absent';
          throw error;
        },
      ),
    view: (answer) =>
      answer === 'absent'
        ? html`${heading({ title: 'Queues' })}${emptyState('This node has no queues', 'For queues, schedules and locks, add recipeMachine to its option machines.')}`
        : html`${heading({ title: 'Queues', tools })}${answer ? listsView(answer, prefix) : loading()}`,
  };
}

export function queueCondition(queue: {
  readonly failed: number;
  readonly isPaused: boolean;
  readonly isStalled?: boolean;
}): TemplateResult {
  const { isPaused, isStalled, failed } = queue;
  const words = [isPaused && 'paused', isStalled && 'behind', failed > 0 && 'failed jobs'];
  const tone = isStalled || failed > 0 ? 'warning' : isPaused ? 'info' : 'good';
  return statusBadge(tone, words.filter(Boolean).join(', ') || 'open');
}

function listsView({ queues, schedules, locks }: Overview, prefix: string): unknown {
  if (queues.count + schedules.count + locks.count === 0)
    return prefix === ''
      ? emptyState(
          'Nothing is here now',
          'A queue is listed while it has jobs, and a lock while it is held.',
        )
      : emptyState(
          'No name begins with this text',
          'Names are matched from their first character.',
        );
  return [
    listView('Queues', queues, queueColumns),
    listView('Schedules', schedules, scheduleColumns),
    listView('Locks', locks, lockColumns),
  ];
}

function listView<Item extends { readonly name: string }>(
  label: string,
  { first: items, count }: { readonly first: readonly Item[]; readonly count: number },
  columns: readonly Column<Item>[],
): TemplateResult | undefined {
  if (count === 0) return undefined;
  return html`<section>
    ${label === 'Queues' ? nothing : html`<header><h2>${label}</h2></header>`}
    <div class="card">${listTable({ label, columns, items, keyOf: ({ name }) => name })}</div>
    ${count > items.length ? html`<small>${items.length} of ${formatInteger(count)}, those in trouble first. Type the beginning of a name for others.</small>` : nothing}
  </section>`;
}

/** Only a token with full access gets the link, because jobs are data of the application. */
function jobsHref(name: string, shown?: JobState): string | undefined {
  return state.access === 'full' ? hrefOf(['queues', name], { state: shown }) : undefined;
}

const queueColumns: readonly Column<Entry<'queues'>>[] = [
  {
    title: 'Queue',
    style: 'name',
    cell: ({ name }) => html`<a href=${jobsHref(name) ?? nothing}>${name}</a>`,
  },
  { title: 'State', style: 'state', cell: queueCondition },
  ...jobStates.map(
    (each): Column<Entry<'queues'>> => ({
      title: capitalized(each),
      style: 'number',
      cell: (queue) =>
        countCell(queue[each], {
          href: jobsHref(queue.name, each),
          tone: each === 'failed' ? 'warning' : undefined,
        }),
    }),
  ),
  {
    title: 'Longest wait',
    style: 'number',
    cell: ({ readySinceMs }) => readySinceMs && formatAge(clusterNowMs() - readySinceMs),
  },
];

const scheduleColumns: readonly Column<Entry<'schedules'>>[] = [
  { title: 'Schedule', style: 'name', cell: ({ name }) => name },
  {
    title: 'State',
    style: 'state',
    cell: ({ state: scheduleState }) =>
      statusBadge(
        scheduleState === 'overdue' || scheduleState === 'failed' ? 'warning' : 'good',
        scheduleState,
      ),
  },
  { title: 'Times', cell: ({ cron, timeZone }) => html`${cron} <small>${timeZone}</small>` },
  { title: 'Next run', cell: ({ nextMs }) => nextMs && relativeTime(nextMs) },
  {
    title: 'Last run',
    cell: ({ last }) =>
      last && html`${last.outcome} ${relativeTime(last.endedMs ?? last.startedMs)}`,
  },
  {
    title: 'Error',
    style: 'text',
    cell: ({ last }) => last?.error || undefined,
  },
  { title: '', style: 'buttons', cell: ({ name }) => actionButton('Remove', removeSchedule(name)) },
];

const lockColumns: readonly Column<Entry<'locks'>>[] = [
  { title: 'Lock', style: 'name', cell: ({ name }) => name },
  { title: 'Holder', cell: ({ nodeId }) => nodeId || undefined },
  { title: 'Token', style: 'number', cell: ({ token }) => token },
  { title: 'Waiting', style: 'number', cell: (lock) => countCell(lock.waiting) },
];
