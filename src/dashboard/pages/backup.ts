// The page of the backup: the times that can be restored, their gaps, and the command that restores
// a chosen time.

import { html, nothing, type TemplateResult } from 'lit-html';
import type { BackupTimesJson } from '../../http/operators/backup-times.ts';
import type { BackupStatus } from '../../index.ts';
import { actionButton } from '../action-dialog.ts';
import { backUp } from '../actions.ts';
import type { Query } from '../address.ts';
import { findingsOf, worstOf } from '../links.ts';
import { type Column, listTable } from '../list-table.ts';
import { hrefWith, replaceAddress } from '../navigation.ts';
import type { Page } from '../page.ts';
import {
  emptyState,
  factList,
  heading,
  loading,
  relativeTime,
  statusBadge,
  tabs,
} from '../page-parts.ts';
import { nodeName, notice } from '../parts.ts';
import { fetchJson } from '../requests.ts';
import { restoreCommand, type TimeRange, timeRangeAt, timeRangesOf } from '../restorable.ts';
import { clusterNowMs, state } from '../state.ts';
import { findingsView } from '../why.ts';
import { dateAndTime, formatAge, formatBytes, pluralize, timeOfDay } from '../words.ts';

/** The times, and the status as it was when they were read. */
interface BackupPageData {
  readonly times: BackupTimesJson;
  readonly status: BackupStatus | undefined;
  readonly nowMs: number;
}

const hourMs = 3_600_000;
const ranges = new Map([
  ['hour', hourMs],
  ['day', 24 * hourMs],
]);
const listedMax = 100;
/**
 * The node caches its list of recovery points for some seconds, so a shorter time since the last
 * one is not shown as missing.
 */
const missingMsMin = 15_000;
/** The kinds of time ranges. `lacks` is the time since the backup last had every write. */
const names = { restorable: 'can be restored', gap: 'gap', lacks: 'not in the backup' } as const;

export function backupPage(query: Query): Page<BackupPageData> {
  return {
    title: 'Backup',
    pauseMs: 5_000,
    async read(signal, { backup: status }) {
      const nowMs = clusterNowMs();
      return { times: await fetchJson('backup/times', { signal }), status, nowMs };
    },
    view(answer, cluster) {
      const { backup } = cluster;
      const tools = actionButton('Back up', backUp(cluster));
      if (backup === undefined)
        return html`${heading({ title: 'Backup', tools })}${emptyState('There is no continuous backup', html`With the option <code>backup</code>, or <code>--backup-to</code>, the cluster can be restored to an earlier time.`)}`;
      const findings = findingsOf(cluster, 'backup');
      return html`${heading({ title: 'Backup', badge: conditionOf(backup, worstOf(findings)), tools })}
        ${findingsView(findings)}${statusView(backup)}
        ${answer ? timesView(answer, backup, query) : loading()}`;
    },
  };
}

function conditionOf(backup: BackupStatus, tone: 'critical' | 'warning' | undefined): unknown {
  if (tone) return statusBadge(tone, backup.isRefused ? 'stopped' : 'in trouble');
  if (state.pageData.error) return statusBadge('warning', 'not readable');
  return backup.newestCutMs
    ? statusBadge('good', 'current')
    : statusBadge('info', 'no recovery point yet');
}

function statusView(backup: BackupStatus): TemplateResult {
  const { to, keep, shipper, ageMs, newestCutMs, heldBytes } = backup;
  return factList({
    'Behind by at most': formatAge(ageMs),
    'Newest recovery point': newestCutMs ? relativeTime(newestCutMs) : '–',
    Keeps: keep ?? '–',
    'Written by': shipper ? nodeName(shipper) : '–',
    'Log held for it': formatBytes(heldBytes),
    Destination: html`<samp>${to}</samp>`,
  });
}

function timesView(
  { times, status, nowMs }: BackupPageData,
  backup: BackupStatus,
  query: Query,
): unknown {
  const all = timeRangesOf(times, status ?? backup, nowMs);
  const timeRanges = all.filter(
    (it) => it.kind !== 'lacks' || it.untilMs - it.fromMs >= missingMsMin,
  );
  const [first, last] = [timeRanges[0], timeRanges.at(-1)];
  if (first === undefined || last === undefined)
    return emptyState(
      'No time can be restored',
      'The store has no complete recovery point of this cluster.',
    );
  const { untilMs } = last;
  const fromMs = Math.max(first.fromMs, untilMs - (ranges.get(query.range ?? '') ?? Infinity));
  const newestMs = timeRanges.findLast(({ kind }) => kind === 'restorable')?.untilMs ?? untilMs;
  const atMs = Date.parse(query.at ?? '') || newestMs;
  const gapCount = timeRanges.filter(({ kind }) => kind === 'gap').length;
  const choices = ['', 'day', 'hour'].map((range) => ({
    text: range ? `Last ${range}` : 'All',
    href: hrefWith({ range }),
    isCurrent: range === (query.range ?? ''),
  }));
  const shown = timeRanges.filter((each) => each.untilMs >= fromMs);
  return html`${times.isDamaged ? notice('critical', 'The newest records are damaged, and their recovery points are lost. Run `kommander backup check`.') : nothing}
    <section>
      <header class="wrapping">
        <h2>Times that can be restored <small>${formatAge(untilMs - first.fromMs)}, ${gapCount > 0 ? pluralize(gapCount, 'gap') : 'no gap'}</small></h2>
        ${tabs('Range', choices)}
      </header>
      <div class="card restorable">
        ${barView(shown, { fromMs, untilMs, atMs })}
        ${choiceView(atMs, adviceView(timeRangeAt(all, atMs), atMs, backup.to))}
      </div>
      <small>The times are in ${new Intl.DateTimeFormat().resolvedOptions().timeZone}. They are what the newest record lists; <code>kommander backup check</code> reads and verifies them.</small>
    </section>
    ${shown.length > 1 ? listView(shown) : nothing}`;
}

function choose(timeMs: number): void {
  if (Number.isFinite(timeMs)) replaceAddress(hrefWith({ at: new Date(timeMs).toISOString() }));
}

function barView(
  timeRanges: readonly TimeRange[],
  { fromMs, untilMs, atMs }: Readonly<Record<'fromMs' | 'untilMs' | 'atMs', number>>,
): TemplateResult {
  const lengthMs = Math.max(1, untilMs - fromMs);
  const percent = (ms: number): number => (100 * Math.max(0, ms - fromMs)) / lengthMs;
  const pieces = timeRanges.map((each) => {
    const [from, until] = [percent(each.fromMs), percent(each.untilMs)];
    return html`<i class=${each.kind} .style=${`--from: ${from}%; --width: ${until - from}%`}
      title="${names[each.kind]}: ${dateAndTime(each.fromMs)} to ${dateAndTime(each.untilMs)}"></i>`;
  });
  const pick = ({ currentTarget, clientX }: MouseEvent): void => {
    const { left, width } = (currentTarget as Element).getBoundingClientRect();
    choose(1_000 * Math.round((fromMs + (lengthMs * (clientX - left)) / width) / 1_000));
  };
  const label = lengthMs < 24 * hourMs ? timeOfDay : dateAndTime;
  const ticks = [0, 1, 2, 3, 4].map(
    (at) =>
      html`<small class=${at % 4 === 0 ? '' : 'wide'}>${label(fromMs + (at * lengthMs) / 4)}</small>`,
  );
  const isInSight = atMs >= fromMs && atMs <= untilMs;
  return html`<div>
    <div class="track" role="img" aria-label="The times that can be restored, and their gaps" @click=${pick}>
      ${pieces}${isInSight ? html`<b .style=${`--from: ${percent(atMs)}%`}></b>` : nothing}
    </div>
    <div class="ticks">${ticks}</div>
  </div>`;
}

function choiceView(atMs: number, advice: unknown): TemplateResult {
  const local = new Date(atMs - 60_000 * new Date(atMs).getTimezoneOffset());
  // Until a time is chosen, the field follows the newest restorable time. Focus pins its value, so
  // that an update does not overwrite what the user types.
  const pin = (): void => choose(atMs);
  return html`<label>Restore to
      <input type="datetime-local" step="1" .value=${local.toISOString().slice(0, 19)} @focus=${pin}
        @change=${({ target }: Event) => choose(Date.parse((target as HTMLInputElement).value))} />
    </label>
    <div aria-live="polite">${advice}</div>`;
}

function adviceView(timeRange: TimeRange | undefined, atMs: number, to: string): TemplateResult {
  if (timeRange?.kind === 'restorable')
    return html`<small>This makes a read-only copy of that time, beside the running cluster:</small>
      <code class="command">${restoreCommand(to, atMs)}</code>`;
  if (timeRange === undefined) return notice('warning', 'The backup does not reach this time.');
  const link = (ms: number): TemplateResult =>
    html`<a href=${hrefWith({ at: new Date(ms).toISOString() })}>${dateAndTime(ms)}</a>`;
  return html`${notice('warning', timeRange.kind === 'gap' ? 'This time lies in a gap.' : 'The backup may lack this time.')}
    <p>The last time before it is ${link(timeRange.fromMs)}${timeRange.kind === 'gap' ? html`, and the first after it ${link(timeRange.untilMs)}` : nothing}.</p>`;
}

function listView(timeRanges: readonly TimeRange[]): TemplateResult {
  const columns: Column<TimeRange>[] = [
    {
      title: 'Period',
      style: 'state',
      cell: ({ kind }) => statusBadge(kind === 'restorable' ? 'good' : 'warning', names[kind]),
    },
    { title: 'From', cell: ({ fromMs }) => dateAndTime(fromMs) },
    { title: 'Until', cell: ({ untilMs }) => dateAndTime(untilMs) },
    {
      title: 'Length',
      style: 'number',
      cell: ({ fromMs, untilMs }) => formatAge(untilMs - fromMs),
    },
  ];
  const items = timeRanges.slice(-listedMax).reverse();
  const keyOf = ({ kind, fromMs }: TimeRange): string => `${kind} ${fromMs}`;
  return html`<section>
    <header><h2>Periods and gaps <small>${timeRanges.length > listedMax ? `the last ${listedMax}` : ''}</small></h2></header>
    <div class="card scrolling">${listTable({ label: 'Periods and gaps', columns, items, keyOf })}</div>
  </section>`;
}
