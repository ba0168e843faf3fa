// The page of all services, a row for each.

import { html } from 'lit-html';
import type { ClusterOverview, ServiceOverview } from '../../index.ts';
import { hrefOf } from '../address.ts';
import { callRows } from '../calls.ts';
import { sum } from '../history.ts';
import { findingsOf, worstOf } from '../links.ts';
import { type Column, countCell, listTable } from '../list-table.ts';
import { isServiceAbsent } from '../margin.ts';
import type { Page } from '../page.ts';
import { emptyState, heading, statusBadge } from '../page-parts.ts';
import { state } from '../state.ts';
import { formatBytes, formatCompact, formatInteger } from '../words.ts';

export const servicesPage: Page = {
  title: 'Services',
  view(_, cluster) {
    const { services: items = [] } = cluster;
    const columns = columnsOf(cluster);
    const stopped = cluster.partitions.filter((each) => isServiceAbsent(cluster, each));
    const absent = [...new Set(stopped.map(({ machine }) => machine))].map(
      (name) =>
        html`<p>${statusBadge('warning', 'service absent')} The cluster has <strong>${name}</strong>, but this node's image does not.</p>`,
    );
    return html`${heading({ title: 'Services' })}${absent}
      ${
        items.length === 0
          ? emptyState('This node has no services', 'They are those of its option machines.')
          : html`<div class="card">${listTable({ label: 'Services', columns, items, keyOf: ({ machine }) => machine })}</div>`
      }`;
  },
};

export function serviceCondition(cluster: ClusterOverview, service: ServiceOverview): unknown {
  const { machine, unreportedCount, progress } = service;
  const problems = [
    ...findingsOf(cluster, 'services', machine),
    ...(machine === 'workflows' ? findingsOf(cluster, 'workflows') : []),
  ].filter(({ severity }) => severity !== 'info');
  const tone = worstOf(problems);
  const causes = new Set(problems.map(({ cause }) => cause.replaceAll('-', ' ')));
  if (tone) return statusBadge(tone, [...causes].join(', '));
  const servicePartitions = cluster.partitions.filter((each) => each.machine === machine);
  if (servicePartitions.some(({ leader }) => leader === undefined))
    return statusBadge('warning', 'no known leader');
  if (unreportedCount > 0) return statusBadge('unknown', 'not all reported');
  return progress?.running.length
    ? statusBadge('info', 'migrating')
    : statusBadge('good', 'in order');
}

function columnsOf(cluster: ClusterOverview): Column<ServiceOverview>[] {
  const calls = Map.groupBy(callRows(state.reports, cluster), ({ machine }) => machine);
  const total = ({ machine }: ServiceOverview, field: 'count' | 'perSecond' | 'bug'): number =>
    sum((calls.get(machine) ?? []).map((row) => row[field] ?? 0));
  const style = 'number';
  return [
    {
      title: 'Service',
      style: 'name',
      cell: ({ machine }) => html`<a href=${hrefOf(['services', machine])}>${machine}</a>`,
    },
    { title: 'State', style: 'state', cell: (service) => serviceCondition(cluster, service) },
    { title: 'Version', style, cell: ({ versions }) => versions.join(' → ') || undefined },
    { title: 'Partitions', style, cell: ({ partitionCount }) => formatInteger(partitionCount) },
    { title: 'Size', style, cell: ({ stateBytes }) => formatBytes(stateBytes) },
    { title: 'Calls', style, cell: (service) => countCell(total(service, 'count')) },
    {
      title: 'Per second',
      style,
      cell: (each) =>
        total(each, 'perSecond') > 0 ? formatCompact(total(each, 'perSecond')) : undefined,
    },
    { title: 'Bugs', style, cell: (each) => countCell(total(each, 'bug'), { tone: 'critical' }) },
    { title: 'Timers', style, cell: ({ timers }) => countCell(timers.count) },
  ];
}
