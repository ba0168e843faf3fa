// All partitions at a glance: how many are in each state, and a map with a cell for each. All cells
// that look alike form one SVG path, so 10,000 partitions need no more DOM elements than ten.

import { html, svg, type TemplateResult } from 'lit-html';
import type { Row } from './partition-rows.ts';
import { icon } from './parts.ts';
import { formatInteger, pluralize } from './words.ts';

/** Cells shrink until the map is about this high, and then the map grows. */
const heightPx = 130;
const cellPx = { min: 6, max: 24 };
const tones = ['critical', 'warning', 'good'];

/** Within a cell of 10 by 10. As with icons, nothing depends on colour alone. */
const shapes: Readonly<Record<string, string>> = {
  critical: 'm0 0h9v9h-9z',
  warning: 'm4.5 0l4.5 9h-9z',
  good: 'm1 4.5a3.5 3.5 0 0 0 7 0a3.5 3.5 0 0 0-7 0z',
};

export interface MapOptions {
  /** All partitions, by their ids. */
  readonly all: readonly Row[];
  /** Those that pass the filter. */
  readonly shown: readonly Row[];
  readonly filter: string;
  /** Such as `3 jobs`, once the queues have been read. */
  readonly failedJobs: string | undefined;
  readonly onFilter: (filter: string) => void;
  readonly onOpen: (row: Row) => void;
}

export function mapView(options: MapOptions): TemplateResult {
  return html`<div class="card map">${countsView(options)}${cellsView(options)}</div>`;
}

function countsView({ all, filter, failedJobs, onFilter }: MapOptions): TemplateResult {
  const states = [...Map.groupBy(all, ({ condition }) => condition)]
    .map(([condition, rows]) => ({ condition, count: rows.length, tone: rows[0]?.tone ?? 'good' }))
    .sort(
      (a, b) =>
        tones.indexOf(a.tone) - tones.indexOf(b.tone) || a.condition.localeCompare(b.condition),
    );
  // A number before a problem, as in "1 runs failed", would seem to count its subject.
  const textOf = (condition: string, count: number, tone: string): TemplateResult => {
    if (tone === 'good') return html`<b>${formatInteger(count)}</b> ${condition}`;
    if (condition === 'jobs failed' && failedJobs) return html`<b>${failedJobs}</b> failed`;
    return html`${condition} in <b>${pluralize(count, 'partition')}</b>`;
  };
  const buttons = states.map(
    ({ condition, count, tone }) => html`<button aria-pressed=${filter === condition}
      class=${condition === 'idle' ? 'idle' : ''} @click=${() => onFilter(filter === condition ? '' : condition)}>
      ${icon(tone)}${textOf(condition, count, tone)}
    </button>`,
  );
  return html`<div class="counts" role="group" aria-label="Partitions by state">${buttons}</div>`;
}

function cellsView({ all, shown, onOpen }: MapOptions): TemplateResult {
  // The SVG is scaled to its container, so an estimate of the width is enough.
  const widthPx = Math.max(200, Math.min(1_360, innerWidth * 0.95) - 34);
  const fittingPx = Math.sqrt((widthPx * heightPx) / all.length);
  const columns = Math.floor(widthPx / Math.max(cellPx.min, Math.min(cellPx.max, fittingPx)));
  const passing = new Set(shown);
  const kinds = Map.groupBy(all.entries(), ([, row]) =>
    [row.tone, row.condition === 'idle' ? 'idle' : '', passing.has(row) ? '' : 'filtered'].join(
      ' ',
    ),
  );
  const paths = [...kinds].map(([kind, cells]) => {
    const outlines = cells.map(
      ([at, { tone }]) => `M${10 * (at % columns)} ${10 * Math.floor(at / columns)}${shapes[tone]}`,
    );
    return svg`<path class=${kind} d=${outlines.join('')} />`;
  });
  function rowAt({ currentTarget, clientX, clientY }: MouseEvent): Row | undefined {
    const { left, top, width } = (currentTarget as Element).getBoundingClientRect();
    const cellOf = (px: number): number => Math.floor((px * columns) / width);
    return all[cellOf(clientY - top) * columns + cellOf(clientX - left)];
  }
  function showTooltip(event: MouseEvent): void {
    const row = rowAt(event);
    (event.currentTarget as HTMLElement).title = row
      ? `Partition ${row.partitionId}: ${row.condition}`
      : '';
  }
  function open(event: MouseEvent): void {
    const row = rowAt(event);
    if (row) onOpen(row);
  }
  return html`<div class="cells" @pointermove=${showTooltip} @click=${open}>
    <svg viewBox="0 0 ${10 * columns} ${10 * Math.ceil(all.length / columns)}" role="img"
      aria-label="Map of all partitions, in the order of their ids">${paths}</svg>
  </div>`;
}
