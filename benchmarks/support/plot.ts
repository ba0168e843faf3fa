// Draws a curve as a small SVG file: panels side by side over the same values of x. The picture
// brings its own background, light or dark as the reader prefers, so it can be read on any page.

import { must } from '../../src/base/assert.ts';

export interface Point {
  /** The name of the line that it lies on. */
  readonly line: string;
  readonly x: number;
  /** By the title of their panel. One that is missing or not above 0 is not drawn. */
  readonly figures: Readonly<Record<string, number>>;
  /** What speaks against it, if anything; such a point is drawn hollow. */
  readonly doubts: string;
}

export interface Axis {
  readonly title: string;
  readonly scale: 'linear' | 'log' | 'bytes';
  /** The figures are shares, so 0 is drawn too, and no panel is logarithmic. */
  readonly hasShares?: boolean;
}

const panel = { width: 280, height: 208, left: 46, right: 256, top: 34, bottom: 164 };
const panelsPerRow = 3;
const legendHeight = 24;
const colors = ['#2f81f7', '#d9730d'];
/** A panel whose figures differ by more than this factor is logarithmic. Others begin at 0. */
const linearRatioMax = 30;
const style =
  'text{font:12px sans-serif;fill:#24292f}.title{font-weight:bold}.ground{fill:#fff}.grid{stroke:#888;opacity:.3}' +
  '@media(prefers-color-scheme:dark){text{fill:#d1d7e0}.ground{fill:#0d1117}}';
const compact = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 });

export function plot(axis: Axis, points: readonly Point[]): string {
  const titles = Object.keys(must(points[0], 'a curve has points').figures);
  const width = Math.min(titles.length, panelsPerRow) * panel.width;
  const height = Math.ceil(titles.length / panelsPerRow) * panel.height + legendHeight;
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${height}" viewBox="0 0 ${width} ${height}">`,
    `<title>${titles.join(', ')} over ${axis.title}</title>`,
    `<style>${style}</style>`,
    '<rect class="ground" width="100%" height="100%" rx="6"/>',
    ...titles.flatMap((title, at) => [
      `<g transform="translate(${(at % panelsPerRow) * panel.width} ${Math.floor(at / panelsPerRow) * panel.height})">`,
      ...drawPanel(title, axis, points),
      '</g>',
    ]),
    drawLegend(points, height),
    '</svg>\n',
  ].join('\n');
}

function drawPanel(title: string, axis: Axis, points: readonly Point[]): readonly string[] {
  const { left, right, top, bottom } = panel;
  const figureOf = (point: Point): number => point.figures[title] ?? 0;
  const figures = points.map(figureOf).filter((figure) => figure > 0);
  if (figures.length === 0) return [];
  const [lowest, highest] = [Math.min(...figures), Math.max(...figures)];
  const isLog = !axis.hasShares && highest > lowest * linearRatioMax;
  const xTicks = [...new Set(points.map(({ x }) => x))];
  const yTicks = isLog ? logTicks(lowest, highest) : linearTicks(highest);
  const xOf = scale(xTicks, axis.scale !== 'linear', [left + 6, right]);
  const yOf = scale(yTicks, isLog, [bottom, top]);
  const lines = [...Map.groupBy(points, ({ line }) => line).values()].flatMap((all, at) => {
    const line = all.filter((point) => axis.hasShares || figureOf(point) > 0);
    return [
      `<g stroke="${colors[at]}" fill="${colors[at]}" stroke-width="2">`,
      `<polyline fill="none" points="${line.map((point) => `${xOf(point.x)},${yOf(figureOf(point))}`).join(' ')}"/>`,
      ...line.map((point) => {
        const hollow = point.doubts.length > 0 ? ' class="ground"' : '';
        return `<circle cx="${xOf(point.x)}" cy="${yOf(figureOf(point))}" r="3"${hollow}/>`;
      }),
      '</g>',
    ];
  });
  return [
    `<text class="title" x="${left}" y="20">${title}${isLog ? ' (log scale)' : ''}</text>`,
    ...yTicks.flatMap((y) => [
      `<path class="grid" d="M${left} ${yOf(y)}H${right + 6}"/>`,
      `<text x="${left - 5}" y="${yOf(y) + 4}" text-anchor="end">${compact.format(y)}</text>`,
    ]),
    ...xTicks.map(
      (x) =>
        `<text x="${xOf(x)}" y="${bottom + 18}" text-anchor="middle">${labelOf(x, axis)}</text>`,
    ),
    `<text x="${(left + right) / 2}" y="${bottom + 35}" text-anchor="middle">${axis.title}</text>`,
    ...lines,
  ];
}

function drawLegend(points: readonly Point[], height: number): string {
  const names = [...new Set(points.map(({ line }) => line))];
  const items = names.map((name, at) => `<tspan dx="20" fill="${colors[at]}">●</tspan> ${name}`);
  if (points.some(({ doubts }) => doubts.length > 0))
    items.push('<tspan dx="20">○</tspan> disturbed');
  return `<text x="${panel.left - 20}" y="${height - 10}">${items.join('')}</text>`;
}

/** From values to pixels, with the outer ticks at `from` and `to`. */
function scale(
  ticks: readonly number[],
  isLog: boolean,
  [from, to]: readonly [number, number],
): (value: number) => number {
  const bend = isLog ? Math.log : Number;
  const [low, high] = [bend(Math.min(...ticks)), bend(Math.max(...ticks))];
  return (value) => Math.round(from + ((to - from) * (bend(value) - low)) / (high - low || 1));
}

function linearTicks(highest: number): readonly number[] {
  const unit = 10 ** Math.floor(Math.log10(highest / 5));
  const step = unit * ([1, 2, 5].find((factor) => 5 * factor * unit >= highest) ?? 10);
  return Array.from({ length: Math.ceil(highest / step) + 1 }, (_, at) => at * step);
}

function logTicks(lowest: number, highest: number): readonly number[] {
  const [first, last] = [Math.floor(Math.log10(lowest)), Math.ceil(Math.log10(highest))];
  return Array.from({ length: last - first + 1 }, (_, at) => 10 ** (first + at));
}

function labelOf(x: number, axis: Axis): string {
  if (axis.scale !== 'bytes') return compact.format(x);
  const power = Math.floor(Math.log2(x) / 10);
  return `${x / 1_024 ** power}${['', 'Ki', 'Mi'][power]}`;
}
