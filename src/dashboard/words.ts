// Formats numbers, times and lists for display.

import type { RetentionLimits } from '../index.ts';

const exact = new Intl.NumberFormat('en');
const rounded = new Intl.NumberFormat('en', { notation: 'compact' });
const time = new Intl.DateTimeFormat('en-GB', { timeStyle: 'medium' });
const date = new Intl.DateTimeFormat('en-GB', { dateStyle: 'medium' });
const runsMax = 8;

export const formatInteger = (value: number): string => exact.format(value);
export const formatCompact = (value: number): string => rounded.format(value);
export const timeOfDay = (wallMs: number): string => time.format(wallMs);
export const dateAndTime = (wallMs: number): string =>
  `${date.format(wallMs)}, ${timeOfDay(wallMs)}`;

export function pluralize(count: number, one: string, many = `${one}s`): string {
  return `${formatInteger(count)} ${count === 1 ? one : many}`;
}

export function formatBytes(bytes: number): string {
  const power = Math.min(4, Math.floor(Math.log10(Math.max(1, bytes)) / 3));
  return `${formatCompact(bytes / 1_024 ** power)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power] ?? ''}`;
}

export function formatLatency(ms: number): string {
  if (ms < 1) return `${Number(ms.toPrecision(1))} ms`;
  return ms < 999.5 ? `${formatCompact(ms)} ms` : `${formatCompact(ms / 1_000)} s`;
}

export function formatAge(ms: number): string {
  const seconds = Math.max(0, Math.round(ms / 1_000));
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7_200) return `${Math.floor(seconds / 60)} min`;
  return seconds < 172_800
    ? `${Math.floor(seconds / 3_600)} h`
    : `${Math.floor(seconds / 86_400)} days`;
}

/** As `formatAge`, but exact for what has taken less than a minute. */
export function formatDuration(ms: number): string {
  return ms < 60_000 ? formatLatency(Math.max(0, ms)) : formatAge(ms);
}

/** The limits of a named log. */
export function formatLimits({ bytes, ms }: RetentionLimits): string {
  const limits = [bytes && formatBytes(bytes), ms && formatDuration(ms)];
  return limits.filter(Boolean).join(' or ') || 'no limit';
}

type Nodes = readonly { readonly nodeId: string }[];

/** Capitalises the first letter, unless the text begins with the id of a node. */
export function capitalized(text: string, nodes: Nodes = []): string {
  if (nodes.some(({ nodeId }) => text.startsWith(`${nodeId} `))) return text;
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** What follows a colon in the summary of a finding is detail, which the finding itself shows. */
export function shortSummary(summary: string): string {
  return summary.replace(/: .*/, '');
}

export interface TextLimits {
  /** In characters, so that no emoji is cut in half. */
  readonly lengthMax: number;
  readonly linesMax: number;
}

/** The text itself if it is within the limits, and otherwise its beginning with an ellipsis. */
export function beginningOf(text: string, { lengthMax, linesMax }: TextLimits): string {
  const characters = Array.from(text.slice(0, 2 * lengthMax)).slice(0, lengthMax);
  const beginning = characters.join('').split('\n', linesMax).join('\n');
  return beginning === text ? text : `${beginning}…`;
}

export function sentence(text: string, nodes?: Nodes): string {
  return capitalized(text.endsWith('.') ? text : `${text}.`, nodes);
}

/**
 * For narrow columns: the id without the long beginning that all nodes share, such as `…-2` for
 * `kommander-2`.
 */
export function shortId(nodeId: string, nodes: Nodes): string {
  const shared = [...nodeId.matchAll(/(?<=.{4})[-._]/g)].findLast(({ index }) =>
    nodes.every((node) => node.nodeId.startsWith(nodeId.slice(0, index + 1))),
  );
  return shared && nodes.length > 1 ? `…${nodeId.slice(shared.index)}` : nodeId;
}

/** Such as `1–3, 7`. */
export function formatIdRanges(ids: readonly number[]): string {
  const all = new Set(ids);
  const sorted = [...all].sort((a, b) => a - b);
  const lasts = sorted.filter((id) => !all.has(id + 1));
  const runs = sorted
    .filter((id) => !all.has(id - 1))
    .map((first, at) => [...new Set([first, lasts[at]])].join('–'));
  return (
    runs.slice(0, runsMax).join(', ') +
    (runs.length > runsMax ? `, … (${formatInteger(all.size)} in all)` : '')
  );
}
