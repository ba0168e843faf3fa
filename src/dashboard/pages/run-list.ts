// The page of the workflows, or of one: their counts, and their runs by status, newest first.

import { html, nothing, type TemplateResult } from 'lit-html';
import type { ClusterOverview } from '../../index.ts';
import type { RunCounts, RunStatus, RunSummary } from '../../workflows/index.ts';
import { hrefOf, type Query } from '../address.ts';
import { sum } from '../history.ts';
import { type Listing, listedItemsMax, listingOf } from '../item-actions.ts';
import { itemList } from '../item-list.ts';
import { type Column, countCell, listTable } from '../list-table.ts';
import { hrefWith } from '../navigation.ts';
import type { Page } from '../page.ts';
import {
  emptyState,
  heading,
  loading,
  pager,
  relativeTime,
  searchForm,
  statusBadge,
  tabs,
} from '../page-parts.ts';
import { timeoutSignal } from '../requests.ts';
import { hasEnded, runHref, runKind, runStatuses, runTones } from '../run-actions.ts';
import { capitalized, formatDuration } from '../words.ts';
import { callWorkflows } from '../workflow-calls.ts';

interface RunFilter {
  readonly workflow: string | undefined;
  readonly status: RunStatus | undefined;
  readonly unsettled: true | undefined;
  readonly before: string | undefined;
  /** Runs with this id are shown in place of the list. */
  readonly id: string | undefined;
}

interface RunListData {
  readonly counts: readonly RunCounts[];
  readonly runs: readonly RunSummary[];
  readonly hasOlder: boolean;
}

const limits = { shownMax: 20, listedMax: 1_000, workflowsMax: 200 } as const;

export function runsPage(workflow: string | undefined, query: Query): Page<RunListData> {
  const filter: RunFilter = {
    workflow,
    status: runStatuses.find((each) => each === query.status),
    unsettled: query.status === 'unsettled' || undefined,
    before: query.before || undefined,
    id: query.id || undefined,
  };
  const title = workflow ?? 'Workflows';
  const breadcrumbs = workflow === undefined ? [] : [['Workflows', hrefOf(['workflows'])] as const];
  const hrefFor = (id: string): string =>
    workflow && id ? runHref({ workflow, id }) : hrefWith({ id, before: '', status: '' });
  return {
    title,
    needsFullAccess: true,
    read: (signal, cluster) => fetchRuns(filter, cluster, signal),
    view: (answer, cluster) =>
      html`${heading({ title, breadcrumbs, tools: searchForm('Id of a run', hrefFor, filter.id) })}
        ${answer ? answerView(filter, answer, cluster) : loading()}`,
  };
}

export function runCondition({ status, isStopping, isUnsettled }: RunSummary): TemplateResult {
  const words = [status, isStopping && 'undoing', isUnsettled && 'unsettled'];
  return statusBadge(isUnsettled ? 'warning' : runTones[status], words.filter(Boolean).join(', '));
}

function hasWorkflows({ services = [] }: ClusterOverview): boolean {
  return services.some(({ machine }) => machine === 'workflows');
}

async function fetchRuns(
  { id, ...listing }: RunFilter,
  cluster: ClusterOverview,
  signal: AbortSignal,
): Promise<RunListData> {
  const all = hasWorkflows(cluster) ? await callWorkflows<RunCounts[]>('counts', {}, signal) : [];
  const counts = (all ?? []).filter(({ workflow }) => workflow === (listing.workflow ?? workflow));
  if (counts.length === 0) return { counts, runs: [], hasOlder: false };
  if (id !== undefined) {
    const found = counts
      .slice(0, limits.workflowsMax)
      .map(({ workflow }) => callWorkflows<RunSummary>('timeline', { workflow, id }, signal));
    return { counts, runs: (await Promise.all(found)).flatMap((it) => it ?? []), hasOlder: false };
  }
  const limit = limits.shownMax + 1;
  const runs = (await callWorkflows<RunSummary[]>('list', { ...listing, limit }, signal)) ?? [];
  return { counts, runs: runs.slice(0, limits.shownMax), hasOlder: runs.length === limit };
}

async function allRuns(
  { workflow, status }: RunFilter,
  signal: AbortSignal,
): Promise<Listing<RunSummary>> {
  const limit = limits.listedMax;
  const runs: RunSummary[] = [];
  while (runs.length <= listedItemsMax) {
    const listing = { workflow, status, limit, before: runs.at(-1)?.cursor };
    const older = (await callWorkflows<RunSummary[]>('list', listing, timeoutSignal(signal))) ?? [];
    runs.push(...older);
    if (older.length < limit) return listingOf(runs);
  }
  return listingOf(runs, true);
}

function answerView(filter: RunFilter, answer: RunListData, cluster: ClusterOverview): unknown {
  const { workflow, id } = filter;
  if (!hasWorkflows(cluster))
    return emptyState('This node has no workflows', 'It has no service that is named workflows.');
  if (answer.counts.length === 0)
    return workflow === undefined
      ? emptyState('No run is kept', 'A workflow appears here with its first run.')
      : emptyState('There is no such workflow', 'No run of a workflow with this name is kept.');
  const hasCounts = workflow === undefined && id === undefined;
  return html`${hasCounts ? countsView(answer.counts) : nothing}
    <section>
      ${hasCounts ? html`<header><h2>Runs</h2></header>` : nothing}
      ${tabsView(filter, answer)}${runsView(filter, answer)}
    </section>`;
}

function toneOf(status: RunStatus): 'warning' | undefined {
  return runTones[status] === 'warning' ? 'warning' : undefined;
}

function countsView(counts: readonly RunCounts[]): TemplateResult {
  const columns: Column<RunCounts>[] = [
    {
      title: 'Workflow',
      style: 'name',
      cell: ({ workflow }) => html`<a href=${hrefOf(['workflows', workflow])}>${workflow}</a>`,
    },
    ...runStatuses.map(
      (status): Column<RunCounts> => ({
        title: capitalized(status),
        style: 'number',
        cell: (each) =>
          countCell(each[status], {
            href: hrefOf(['workflows', each.workflow], { status }),
            tone: toneOf(status),
          }),
      }),
    ),
  ];
  const isTroubled = ({ failed, stuck }: RunCounts): number => Number(failed + stuck > 0);
  const items = counts.toSorted((one, other) => isTroubled(other) - isTroubled(one));
  return html`<div class="card scrolling">${listTable({ label: 'Workflows', columns, items, keyOf: (it) => it.workflow })}</div>`;
}

function countOf({ counts }: RunListData, statuses: readonly RunStatus[]): number {
  return sum(counts.flatMap((each) => statuses.map((status) => each[status])));
}

function tabsView(filter: RunFilter, answer: RunListData): TemplateResult {
  const current = filter.id ?? (filter.unsettled ? 'unsettled' : (filter.status ?? ''));
  const tab = (status: string) => ({
    text: capitalized(status || 'all'),
    href: hrefWith({ status, before: '', id: '' }),
    isCurrent: filter.id === undefined && status === current,
  });
  return tabs('Status', [
    { ...tab(''), count: countOf(answer, runStatuses) },
    ...runStatuses.map((it) => ({ ...tab(it), count: countOf(answer, [it]), tone: toneOf(it) })),
    tab('unsettled'),
  ]);
}

function runsView(filter: RunFilter, answer: RunListData): TemplateResult {
  const { workflow, status, unsettled, before, id } = filter;
  const { runs: items, hasOlder } = answer;
  const columns: Column<RunSummary>[] = [
    { title: 'Run', style: 'name', cell: (run) => html`<a href=${runHref(run)}>${run.id}</a>` },
    { title: 'Workflow', cell: (run) => (workflow === undefined ? run.workflow : undefined) },
    { title: 'Status', style: 'state', cell: runCondition },
    {
      title: 'Error or wait',
      style: 'text',
      cell: ({ error, waitsFor }) => error ?? (waitsFor && `at “${waitsFor}”`),
    },
    { title: 'Started', style: 'number', cell: ({ startedAtMs }) => relativeTime(startedAtMs) },
    {
      title: 'Took',
      style: 'number',
      cell: (run) => (hasEnded(run) ? formatDuration(run.sinceMs - run.startedAtMs) : undefined),
    },
  ];
  const all = status && {
    status,
    owner: workflow,
    count: countOf(answer, [status]),
    list: (signal: AbortSignal) => allRuns(filter, signal),
  };
  const state = unsettled ? 'unsettled' : (status ?? 'kept');
  return itemList({
    kind: runKind,
    columns,
    items,
    all: id === undefined ? all : undefined,
    emptyText: id
      ? `No run with the id “${id}” is kept.`
      : `No ${before ? 'older ' : ''}run is ${state}.`,
    footer: pager('The newest come first.', {
      Newest: before !== undefined && hrefWith({ before: '' }),
      Older: hasOlder && hrefWith({ before: items.at(-1)?.cursor }),
    }),
  });
}
