// The live plots, as SVG. All share one axis of time, and show the values at the moment that the
// user points at, or the newest.

import { html, nothing, svg, type TemplateResult } from 'lit-html';
import { historyMsMax, type MetricName, type Point, ticksOf } from './history.ts';
import { state, update } from './state.ts';
import { formatAge, formatCompact, formatLatency, shortId, timeOfDay } from './words.ts';

interface Plot {
  readonly title: string;
  /** Formats a value for the legend and the axis. */
  readonly text: (value: number) => string;
  /** The metric that each line shows, by its label. */
  readonly lines: Readonly<Record<string, MetricName>>;
}

const plots: readonly Plot[] = [
  {
    title: 'Requests per second',
    text: formatCompact,
    lines: { writes: 'writes', reads: 'reads', failed: 'failures' },
  },
  {
    title: 'Latency',
    text: formatLatency,
    lines: { 'write p50': 'writeMedianMs', 'write p99': 'writeTailMs', 'read p99': 'readTailMs' },
  },
  {
    title: 'Disk sync',
    text: formatLatency,
    lines: { p50: 'syncMedianMs', 'worst p99': 'syncTailMs' },
  },
  { title: 'Lag in entries', text: formatCompact, lines: { 'slowest replica': 'lagEntries' } },
];

export function plotsView(): TemplateResult {
  const shown = nearestPoint(state.pointedMs ?? endMs());
  const clearPointer = (): void => update({ pointedMs: undefined });
  const isPointed = state.pointedMs !== undefined && shown;
  return html`<section>
    <header>
      <h2>Activity</h2>
      <span class="muted">${isPointed ? `at ${timeOfDay(shown.atMs)}` : `last ${formatAge(spanMs())}`}</span>
    </header>
    <div class="plots" tabindex="0" role="group" aria-label="Plots; the arrow keys move in time"
      @keydown=${onArrowKey} @blur=${clearPointer} @pointerleave=${clearPointer}>
      ${plots.map((plot) => plotView(plot, shown))}
    </div>
  </section>`;
}

function plotView({ title, text, lines }: Plot, shown: Point | undefined): TemplateResult {
  const metrics = Object.values(lines);
  const values = state.points.flatMap((point) => metrics.flatMap((metric) => point[metric] ?? []));
  const top = roundedUp(Math.max(1, ...values));
  const colour = (metric: MetricName): string =>
    metric === 'failures' ? 'failures' : `line-${metrics.indexOf(metric)}`;
  const legend = Object.entries(lines).map(([label, metric]) => {
    const value = shown?.[metric];
    const nodeId = metric === 'syncTailMs' ? shown?.slowestDisk : undefined;
    return html`<div>
      <dt class="name ${colour(metric)}">${label}${nodeId && `, on ${shortId(nodeId, state.cluster?.nodes ?? [])}`}</dt>
      <dd>${value === undefined ? '–' : text(value)}</dd>
    </div>`;
  });
  // A red line is drawn only if something has failed.
  const drawn = metrics.filter(
    (metric) => metric !== 'failures' || state.points.some(({ failures }) => failures),
  );
  const ticks = ticksOf(endMs(), spanMs()).map((atMs) => ({ atMs, x: xOf({ atMs }) }));
  return html`<figure class="card">
    <figcaption>${title}</figcaption>
    <dl>${legend}</dl>
    <small>${values.length > 0 ? text(top) : 'nothing measured yet'}</small>
    <svg viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true" @pointermove=${point}>
      <path class="rule" d="M0 0H100M0 50H100M0 100H100${ticks.map(({ x }) => `M${x} 0V106`).join('')}" />
      ${drawn.map((metric) => svg`<g class=${colour(metric)}>${curvesOf(metric, top)}</g>`)}
      ${shown && state.pointedMs !== undefined ? svg`<path class="pointer" d="M${xOf(shown)} 0V100" />` : nothing}
    </svg>
    <div class="axis" aria-hidden="true">
      ${ticks.filter(({ x }) => x > 4 && x < 96).map(({ atMs, x }) => html`<small .style=${`left: ${x}%`}>${timeOfDay(atMs)}</small>`)}
    </div>
  </figure>`;
}

/** One curve for each stretch without a gap. */
function curvesOf(metric: MetricName, top: number): TemplateResult[] {
  const stretches: [number, number][][] = [[]];
  for (const each of state.points) {
    const value = each[metric];
    if (value === undefined || xOf(each) < 0) stretches.push([]);
    else stretches.at(-1)?.push([xOf(each), 100 - (100 * value) / top]);
  }
  return stretches
    .filter((coordinates) => coordinates.length > 0)
    .map((coordinates) => {
      const line = `M${coordinates.join('L')}h0`;
      if (coordinates.length === 1) return svg`<path class="dot" d=${line} />`;
      return svg`<path class="area" d="${line}V100H${coordinates[0]?.[0]}z" /><path d=${line} />`;
    });
}

function roundedUp(value: number): number {
  const unit = 10 ** Math.floor(Math.log10(value));
  return unit * Math.ceil(value / unit);
}

function endMs(): number {
  return state.staleReason ? state.nowMs : state.answeredMs;
}

/** The axis grows with the history. The first point has no rates. */
function spanMs(): number {
  return Math.min(historyMsMax, Math.max(30_000, endMs() - (state.points[1]?.atMs ?? endMs())));
}

function xOf({ atMs }: Point): number {
  return 100 - (100 * (endMs() - atMs)) / spanMs();
}

function nearestPoint(atMs: number): Point | undefined {
  return state.points.toSorted((a, b) => Math.abs(a.atMs - atMs) - Math.abs(b.atMs - atMs))[0];
}

function point({ currentTarget, clientX }: PointerEvent): void {
  const { right, width } = (currentTarget as Element).getBoundingClientRect();
  update({ pointedMs: nearestPoint(endMs() - (spanMs() * (right - clientX)) / width)?.atMs });
}

function onArrowKey({ key }: KeyboardEvent): void {
  const { points, pointedMs = state.answeredMs } = state;
  if (key === 'ArrowLeft')
    update({ pointedMs: points.findLast(({ atMs }) => atMs < pointedMs)?.atMs ?? pointedMs });
  if (key === 'ArrowRight')
    update({ pointedMs: points.find(({ atMs }) => atMs > pointedMs)?.atMs });
}
