// A card for each service: its version, size and timers, its calls by name, and its consumers.

import { html, nothing, type TemplateResult } from 'lit-html';
import type { ClusterOverview, ServiceOverview } from '../index.ts';
import { type CallRow, callRows } from './calls.ts';
import { icon, notice, table } from './parts.ts';
import { state } from './state.ts';
import { age, counted, latency, roughly, size, whole } from './words.ts';

/** The nodes look at their timers about once a second, so a shorter delay means nothing. */
const lateMs = 5_000;

const troubles = {
  stuck: ['warning', 'falls behind'],
  blocking: ['critical', 'blocks commands'],
  overtaken: ['critical', 'has lost events'],
} as const;

export function servicesView(cluster: ClusterOverview): TemplateResult | typeof nothing {
  const { services = [] } = cluster;
  if (services.length === 0) return nothing;
  // Most commands of the workflows run only for timers and messages, and are never called.
  const rows = callRows(state.reports, cluster).filter(
    ({ machine, count }) => count > 0 || machine !== 'workflows',
  );
  const calls = Map.groupBy(rows, ({ machine }) => machine);
  return html`<section>
    <header><h2>Services</h2></header>
    ${services.map((service) => card(service, calls.get(service.machine) ?? []))}
    <small>Counts are those since the start of each node, rates and times those of the last minute. Commands that run for timers and messages are not counted; messages that wait or have failed are findings.</small>
  </section>`;
}

function card(service: ServiceOverview, calls: readonly CallRow[]): TemplateResult {
  const { machine, versions, partitionCount, unreportedCount, stateBytes, consumers } = service;
  const gap = `Size, timers and consumers lack ${counted(unreportedCount, 'partition')} without a report.`;
  return html`<article class="card service" aria-label="Service ${machine}">
    <header>
      <h3>${machine}</h3>
      <dl>
        <div><dt>Version</dt><dd>${versions.join(' → ') || '–'}</dd></div>
        <div><dt>Size</dt><dd>${size(stateBytes)} <small>in ${counted(partitionCount, 'partition')}</small></dd></div>
        <div><dt>Timers</dt><dd>${timersView(service.timers)}</dd></div>
      </dl>
    </header>
    ${service.progress?.running.map((each) => migrationView(each, service))}
    ${unreportedCount > 0 ? notice('warning', gap) : nothing}
    ${calls.length > 0 ? callsView(calls) : nothing}
    ${consumers.length > 0 ? consumersView(consumers) : nothing}
  </article>`;
}

type Running = NonNullable<ServiceOverview['progress']>['running'][number];

function migrationView(running: Running, { progress }: ServiceOverview): TemplateResult {
  const { nodeId, partitionId, version, stage, elapsedMs, step } = running;
  const what = `partition ${partitionId} to version ${version}, for ${age(elapsedMs)} so far${step === undefined ? '' : ` (${step})`}`;
  if (stage === 'switch')
    return notice('warning', `Node ${nodeId} migrates ${what}. Calls to that partition wait.`);
  const passed = `${progress?.passedCount} of ${progress?.trialCount} trials have passed`;
  return notice('info', `Node ${nodeId} tries the migration of ${what}. ${passed}.`);
}

function timersView({ count, dueInMs, failedCount }: ServiceOverview['timers']): TemplateResult {
  const next =
    dueInMs !== undefined && dueInMs < -lateMs
      ? html`<small class="marked warning">${age(-dueInMs)} late</small>`
      : html`<small>${dueInMs === undefined ? '' : `next in ${age(dueInMs)}`}</small>`;
  const failed = html`<small class="marked warning">· ${whole(failedCount)} failed</small>`;
  return html`${whole(count)} ${next} ${failedCount > 0 ? failed : nothing}`;
}

function callsView(calls: readonly CallRow[]): TemplateResult {
  const time = (ms: number | undefined): string => (ms === undefined ? '–' : latency(ms));
  const titles = ['Calls', 'Per second', 'Refused', 'Bugs', 'Failed', 'Median', '99 %'];
  return figures(
    ['Command or query', ...titles],
    calls.map((row) => [
      row.name,
      whole(row.count),
      row.perSecond === undefined ? '–' : roughly(row.perSecond),
      whole(row.refused),
      marked(row.bug, 'critical'),
      marked(row.failed, 'warning'),
      time(row.medianMs),
      time(row.tailMs),
    ]),
  );
}

function consumersView(consumers: ServiceOverview['consumers']): TemplateResult {
  return figures(
    ['Consumer', 'Oldest unread', 'Journal unread', 'Failed events'],
    consumers.map(({ name, delayMs, fullness, failedCount, trouble }) => {
      const [tone, text] = trouble === undefined ? [] : troubles[trouble];
      return [
        html`${name} ${tone ? html`<span class="condition ${tone}">${icon(tone)}<span>${text}</span></span>` : nothing}`,
        delayMs > 0 ? age(delayMs) : '–',
        `${Math.round(100 * fullness)} %`,
        marked(failedCount, 'warning'),
      ];
    }),
  );
}

/** On a phone, each figure has its title beside it instead of above its column. */
function figures(titles: readonly string[], rows: readonly (readonly unknown[])[]): TemplateResult {
  const titled = (cell: unknown, at: number): unknown =>
    at === 0 ? cell : html`<small class="narrow">${titles[at]}</small>${cell}`;
  return table([titles, ...rows.map((row) => row.map(titled))]);
}

function marked(count: number, tone: 'warning' | 'critical'): TemplateResult {
  return html`<span class=${count > 0 ? `marked ${tone}` : ''}>${whole(count)}</span>`;
}
