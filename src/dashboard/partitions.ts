// The list of partitions. Only the rows in sight exist in the document, so their number does not
// slow scrolling. The focus stays on the list element, which names its active row with
// `aria-activedescendant`.

import { html, nothing, type TemplateResult } from 'lit-html';
import { guard } from 'lit-html/directives/guard.js';
import { repeat } from 'lit-html/directives/repeat.js';
import type { ClusterOverview } from '../index.ts';
import { findKey, keyButtons } from './key-search.ts';
import { machinesOf } from './machines.ts';
import { hrefWith, navigateTo, replaceAddress } from './navigation.ts';
import { heading } from './page-parts.ts';
import { mapView } from './partition-map.ts';
import { columns, type Row, rowsOf, rowsWithHealth } from './partition-rows.ts';
import { state, update } from './state.ts';
import { formatInteger } from './words.ts';

const rowPx = 38;
const visibleRows = 14;
/**
 * Extra rows above and below the visible ones, because the browser scrolls before it sends the
 * event.
 */
const overscanRows = 12;
const moves: Readonly<Record<string, number>> = {
  ArrowDown: 1,
  ArrowUp: -1,
  PageDown: visibleRows,
  PageUp: -visibleRows,
  End: Number.POSITIVE_INFINITY,
  Home: Number.NEGATIVE_INFINITY,
};

let all: readonly Row[] = [];
let rows: readonly Row[] = [];
/**
 * The inputs from which `all` and `rows` were computed; they are recomputed only when these change.
 */
let sources: readonly unknown[] = [];

export function partitionsView(
  cluster: ClusterOverview,
  failedJobs: string | undefined,
): TemplateResult {
  const { sortColumn: order } = state;
  const { filter = '' } = state.address.query;
  const inputs = [cluster, filter, order];
  if (cluster !== sources[0]) all = rowsWithHealth(cluster);
  if (inputs.some((input, at) => input !== sources[at]))
    rows = rowsOf(cluster, all, { filter, order });
  sources = inputs;
  const first = Math.max(0, Math.floor(state.scrollPx / rowPx) - overscanRows);
  const drawn = rows.slice(first, first + visibleRows + 2 * overscanRows);
  const cursor = cursorAt();
  const views = repeat(
    drawn,
    (_, at) => first + at,
    (row, at) => guard([row, cursor], () => rowView(row, first + at, first + at === cursor)),
  );
  const map = guard([rows, innerWidth, failedJobs], () =>
    mapView({
      all,
      shown: rows,
      filter,
      failedJobs,
      onFilter: setFilter,
      onOpen: open,
    }),
  );
  const badge = html`<span class="muted">${filter && `${formatInteger(rows.length)} of `}${formatInteger(cluster.partitions.length)}</span>`;
  const tools = html`<input id="filter" type="search" aria-label="Filter" placeholder="Id, leader, state or key"
    autocapitalize="off" .value=${filter} @keydown=${onFilterKey}
    @input=${({ target }: Event) => setFilter((target as HTMLInputElement).value)} />`;
  return html`${heading({ title: 'Partitions', badge, tools })}<section>
    ${map}
    <div id="list" class="card list" role="grid" tabindex="0" aria-label="Partitions"
      aria-rowcount=${rows.length + 1} aria-activedescendant="row-${cursor}"
      .style=${`--row: ${rowPx}px; --rows: ${visibleRows + 1}`} @keydown=${onKey}
      @scroll=${onScroll}>
      <div role="row" class="titles" aria-rowindex="1">${titles()}</div>
      <div role="rowgroup" .style=${`height: ${rows.length * rowPx}px`}>
        ${views}
      </div>
    </div>
    ${filter ? keyButtons(cluster, filter) : nothing}
  </section>`;
}

function titles(): TemplateResult[] {
  return Object.entries(columns).map(([title, { className, isDescending }]) => {
    const direction = isDescending ? 'descending' : 'ascending';
    return html`<div role="columnheader" class=${className} aria-sort=${title === state.sortColumn ? direction : nothing}>
      <button @click=${() => setOrder(title)}>${title}</button>
    </div>`;
  });
}

function rowView(row: Row, at: number, isActive: boolean): TemplateResult {
  return html`<div role="row" id="row-${at}" aria-rowindex=${at + 2} aria-selected=${isActive}
    .style=${`top: ${at * rowPx}px`} @click=${() => open(row)}>
    ${Object.values(columns).map(({ cell, className }) => html`<div role="gridcell" class=${className}>${cell(row)}</div>`)}
    <div role="gridcell" class="link"><span class="wide">Why?</span> ›</div>
  </div>`;
}

function onScroll(): void {
  const scrollPx = list().scrollTop;
  if (Math.abs(scrollPx - state.scrollPx) > (overscanRows * rowPx) / 2) update({ scrollPx });
}

function onKey(event: KeyboardEvent): void {
  const move = event.key === 'Enter' ? 0 : moves[event.key];
  if (move === undefined || event.target !== list()) return;
  event.preventDefault();
  const at = Math.max(0, Math.min(rows.length - 1, cursorAt() + move));
  const row = rows[at];
  if (row === undefined) return;
  if (move === 0) return open(row);
  list().scrollTop = Math.min(
    at * rowPx,
    Math.max(list().scrollTop, (at + 1 - visibleRows) * rowPx),
  );
  update({ cursorId: row.partitionId, scrollPx: list().scrollTop });
}

function onFilterKey(event: KeyboardEvent): void {
  if (event.key !== 'Enter' && event.key !== 'ArrowDown') return;
  event.preventDefault();
  if (event.key === 'ArrowDown') list().focus();
  else if (rows[0]) open(rows[0]);
  else if (state.cluster) findKey(state.address.query.filter, machinesOf(state.cluster)[0]);
}

function open({ partitionId }: Row): void {
  update({ cursorId: partitionId });
  navigateTo(hrefWith({ partition: String(partitionId) }));
}

function setFilter(filter: string): void {
  setOrder(state.sortColumn);
  replaceAddress(hrefWith({ filter }));
}

function setOrder(sortColumn: string): void {
  list().scrollTop = 0;
  update({ sortColumn, scrollPx: 0, cursorId: undefined });
}

function cursorAt(): number {
  if (state.cursorId === undefined) return 0;
  return Math.max(
    0,
    rows.findIndex(({ partitionId }) => partitionId === state.cursorId),
  );
}

function list(): HTMLElement {
  return document.getElementById('list') as HTMLElement;
}
