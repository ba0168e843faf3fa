// The page of one service: its findings, version, size and timers, its builds, consumers and calls.

import { html, nothing, type TemplateResult } from 'lit-html';
import type { ClusterOverview, ServiceOverview } from '../../index.ts';
import { hrefOf } from '../address.ts';
import { type CallRow, callRows } from '../calls.ts';
import { findingsOf } from '../links.ts';
import { type Column, countCell, listTable } from '../list-table.ts';
import type { Page } from '../page.ts';
import { emptyState, factList, heading, statusBadge } from '../page-parts.ts';
import { notice } from '../parts.ts';
import { state } from '../state.ts';
import { findingsView } from '../why.ts';
import {
  formatAge,
  formatBytes,
  formatCompact,
  formatInteger,
  formatLatency,
  pluralize,
} from '../words.ts';
import { serviceCondition } from './service-list.ts';

/** The nodes look at their timers about once a second, so a shorter delay means nothing. */
const lateMs = 5_000;

const troubles = {
  stuck: ['warning', 'falls behind'],
  blocking: ['critical', 'blocks commands'],
  overtaken: ['critical', 'has lost events'],
} as const;

const above = [['Services', hrefOf(['services'])]] as const;

export function servicePage(title: string): Page {
  return {
    title,
    view(_, cluster) {
      const service = cluster.services?.find(({ machine }) => machine === title);
      if (service !== undefined) return serviceView(cluster, service);
      return html`${heading({ title, breadcrumbs: above })}${emptyState('There is no such service', `Node ${cluster.nodeId} has none of this name in its option machines.`)}`;
    },
  };
}

function serviceView(cluster: ClusterOverview, service: ServiceOverview): TemplateResult {
  const { machine, versions, partitionCount, unreportedCount, stateBytes, consumers } = service;
  const unreportedNotice = `Size, timers and consumers lack ${pluralize(unreportedCount, 'partition')} without a report.`;
  const link = (page: string, text: string): TemplateResult =>
    html`<a class="button" href=${hrefOf(['services', machine, page])}>${text}</a>`;
  const data = machine === 'workflows' ? nothing : link('data', 'Data');
  const tools = state.access === 'full' ? [data, link('messages', 'Failed messages')] : nothing;
  const calls = callRows(state.reports, cluster).filter((row) => row.machine === machine);
  return html`${heading({ title: machine, breadcrumbs: above, badge: serviceCondition(cluster, service), tools })}
    ${service.progress?.running.map((each) => migrationView(each, service))}
    ${unreportedCount > 0 ? notice('warning', unreportedNotice) : nothing}
    ${factList({
      Version: versions.join(' → ') || '–',
      Size: formatBytes(stateBytes),
      Partitions: html`<a href=${hrefOf(['partitions'], { filter: machine })}>${formatInteger(partitionCount)}</a>`,
      Timers: timersView(service.timers),
    })}
    ${findingsView([...findingsOf(cluster, 'services', machine), ...(machine === 'workflows' ? findingsOf(cluster, 'workflows') : [])])}
    ${service.builds ? buildsView(service.builds) : nothing}
    ${consumers.length > 0 ? consumersView(service) : nothing}
    ${callsView(calls)}`;
}

type Running = NonNullable<ServiceOverview['progress']>['running'][number];

function migrationView(running: Running, { progress }: ServiceOverview): TemplateResult {
  const { nodeId, partitionId, version, stage, elapsedMs, step } = running;
  const what = `partition ${partitionId} to version ${version}, for ${formatAge(elapsedMs)} so far${step === undefined ? '' : ` (${step})`}`;
  if (stage === 'switch')
    return notice('warning', `Node ${nodeId} migrates ${what}. Calls to that partition wait.`);
  const passed = `${progress?.passedCount} of ${progress?.trialCount} dry runs have passed`;
  return notice('info', `Node ${nodeId} tries the migration of ${what}. ${passed}.`);
}

function timersView({ count, dueInMs, failedCount }: ServiceOverview['timers']): TemplateResult {
  const next =
    dueInMs !== undefined && dueInMs < -lateMs
      ? html`<small class="marked warning">${formatAge(-dueInMs)} late</small>`
      : html`<small>${dueInMs === undefined ? '' : `next in ${formatAge(dueInMs)}`}</small>`;
  const failed = html`<small class="marked warning">· ${formatInteger(failedCount)} failed</small>`;
  return html`${formatInteger(count)} ${next} ${failedCount > 0 ? failed : nothing}`;
}

function buildsView(items: NonNullable<ServiceOverview['builds']>): TemplateResult {
  const columns: Column<(typeof items)[number]>[] = [
    { title: 'Build', style: 'name', cell: ({ build }) => build },
    { title: 'State', cell: ({ isRunning }) => (isRunning ? 'runs' : 'does not run yet') },
    { title: 'Deployed on', cell: ({ nodeIds }) => nodeIds.join(', ') || undefined },
  ];
  return html`<section>
    <header><h2>Builds</h2></header>
    <div class="card">${listTable({ label: 'Builds', columns, items, keyOf: ({ build }) => build })}</div>
  </section>`;
}

const look = 'number';
const time = (ms: number | undefined): unknown =>
  ms === undefined ? undefined : formatLatency(ms);
const callColumns: readonly Column<CallRow>[] = [
  { title: 'Command or query', style: 'name', cell: ({ name }) => name },
  { title: 'Calls', style: look, cell: ({ count }) => formatInteger(count) },
  {
    title: 'Per second',
    style: look,
    cell: (row) => (row.perSecond ? formatCompact(row.perSecond) : undefined),
  },
  { title: 'Refused', style: look, cell: ({ refused }) => countCell(refused) },
  { title: 'Bugs', style: look, cell: ({ bug }) => countCell(bug, { tone: 'critical' }) },
  { title: 'Failed', style: look, cell: ({ failed }) => countCell(failed, { tone: 'warning' }) },
  { title: 'Median', style: look, cell: ({ medianMs }) => time(medianMs) },
  { title: '99 %', style: look, cell: ({ tailMs }) => time(tailMs) },
];

function callsView(calls: readonly CallRow[]): TemplateResult {
  const items = calls.filter(({ count }) => count > 0);
  const idle = calls.filter(({ count }) => count === 0).map(({ name }) => name);
  const table = listTable({ label: 'Calls', columns: callColumns, items, keyOf: (it) => it.name });
  return html`<section>
    <header><h2>Calls</h2></header>
    <div class="card">${items.length > 0 ? table : html`<p class="none">Nothing was called since the nodes have started.</p>`}</div>
    ${idle.length > 0 ? html`<p class="muted">Not called: ${idle.join(', ')}</p>` : nothing}
    <small>Counts are those since the start of each node, rates and times those of the last minute. Commands that run for timers and messages are not counted.</small>
  </section>`;
}

function consumersView({ machine, consumers: items }: ServiceOverview): TemplateResult {
  const hrefFor = (name: string): string | undefined =>
    state.access === 'full' ? hrefOf(['services', machine, 'events', name]) : undefined;
  const columns: Column<(typeof items)[number]>[] = [
    { title: 'Consumer', style: 'name', cell: ({ name }) => name },
    {
      title: 'State',
      style: 'state',
      cell: ({ trouble }) => trouble && statusBadge(troubles[trouble][0], troubles[trouble][1]),
    },
    {
      title: 'Oldest unread',
      style: look,
      cell: (it) => (it.delayMs > 0 ? formatAge(it.delayMs) : undefined),
    },
    {
      title: 'Journal unread',
      style: look,
      cell: ({ fullness }) => `${Math.round(100 * fullness)} %`,
    },
    {
      title: 'Failed events',
      style: look,
      cell: (each) => countCell(each.failedCount, { tone: 'warning', href: hrefFor(each.name) }),
    },
  ];
  return html`<section>
    <header><h2>Consumers</h2></header>
    <div class="card">${listTable({ label: 'Consumers', columns, items, keyOf: ({ name }) => name })}</div>
  </section>`;
}
