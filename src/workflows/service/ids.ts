// Remembers the ids of finished runs that are no longer kept, so that they prevent a second start
// for their whole lifetime. There may be millions, so each is a line of 31 to 87 characters in one
// of 1,024 strings, called pages, which each shard (hash bucket of runs) has. So an id is no object
// that the garbage collector must trace, or that a checkpoint must capture.

import { hash } from 'node:crypto';
import { assert } from '../../base/assert.ts';
import { canonicalText, valueIn, valueText } from './value-text.ts';

/** Logs are replayed with these numbers, so they change only with a new version of the service. */
export const idLimits = {
  /** Seven days. */
  usualLifetimeMs: 604_800_000,
  pageCount: 1_024,
  /** Characters of all lines of a shard. */
  sizeMax: 8_388_608,
  /** Characters of a result that is remembered with its id. */
  resultLengthMax: 56,
} as const;

/** The ids of one shard. */
export interface Ids {
  /**
   * The page of an id follows from a hash of the run's key. Invariant: the lines of a page ascend
   * by the time at which their ids expire.
   */
  readonly pages: Map<number, string>;
  /** Invariant: equals the number of characters in all pages. */
  size: number;
  /** The id that `sizeMax` has dropped last: when that was, and when it would have expired. */
  dropped?: { readonly atMs: number; readonly untilMs: number };
}

/** How the run of a remembered id has ended. */
export interface RememberedOutcome {
  readonly status: keyof typeof statusLetters;
  readonly result?: unknown;
  /** The result was too large to be remembered. */
  readonly isPartial?: boolean;
}

/** A run that is about to be deleted. */
export interface Remembered extends RememberedOutcome {
  readonly key: string;
  readonly input: unknown;
  /** In place of an input that was dropped. */
  readonly inputHash?: string | undefined;
  readonly untilMs: number;
}

const statusLetters = { completed: 'c', failed: 'f', cancelled: 'x' } as const;
const partialLetter = 'p';

/**
 * The offsets of the fields in a line. Layout: line feed, 96 bits of the key's hash (base64), 36
 * bits of the input's hash (base64), expiry time (seconds, base 36), status letter, result.
 */
const fieldOffsets = { input: 17, until: 23, status: 30, result: 31 } as const;

export function noIds(): Ids {
  return { pages: new Map(), size: 0 };
}

/**
 * Remembers an id, which must not be remembered already. Its page drops the ids that have expired.
 */
export function rememberId(ids: Ids, run: Remembered, timeMs: number): void {
  if (run.untilMs <= timeMs) return;
  const { page, head } = pageAndPrefixOf(run.key);
  const line = lineOf(head, run);
  const oldPage = ids.pages.get(page) ?? '';
  // Drop lines from the front: the expired ones, then unexpired ones while `sizeMax` is exceeded.
  let keptFrom = 0;
  for (; keptFrom < oldPage.length; keptFrom = endOf(oldPage, keptFrom)) {
    const untilMs = untilMsAt(oldPage, keptFrom);
    if (untilMs <= timeMs) continue;
    if (ids.size - keptFrom + line.length <= idLimits.sizeMax) break;
    ids.dropped = { atMs: timeMs, untilMs };
  }
  // Search backwards for the position that keeps the page sorted by expiry.
  let insertAt = oldPage.length;
  for (const untilMs = untilMsAt(line, 0); insertAt > keptFrom;) {
    const previous = oldPage.lastIndexOf('\n', insertAt - 1);
    if (untilMsAt(oldPage, previous) <= untilMs) break;
    insertAt = previous;
  }
  // Unlike `+`, this makes a string that does not keep the former page alive.
  setPage(ids, page, [oldPage.slice(keptFrom, insertAt), line, oldPage.slice(insertAt)].join(''));
}

/** Looks up a remembered id. Undefined if it is unknown or has expired. */
export function recalledId(
  ids: Ids | undefined,
  key: string,
  timeMs: number,
): { readonly outcome: RememberedOutcome; hasInput(input: unknown): boolean } | undefined {
  const found = ids && find(ids, key);
  if (found === undefined) return undefined;
  const line = found.text.slice(found.at, endOf(found.text, found.at));
  if (untilMsAt(line, 0) <= timeMs) return undefined;
  const hasInput = (input: unknown): boolean =>
    line.startsWith(inputHashOf(input), fieldOffsets.input);
  return { outcome: outcomeIn(line), hasInput };
}

/** Also deletes an id that has expired. */
export function forgetId(ids: Ids | undefined, key: string): void {
  const found = ids && find(ids, key);
  if (ids === undefined || found === undefined) return;
  const { page, text, at } = found;
  setPage(ids, page, [text.slice(0, at), text.slice(endOf(text, at))].join(''));
}

function find(ids: Ids, key: string): { page: number; text: string; at: number } | undefined {
  const { page, head } = pageAndPrefixOf(key);
  const text = ids.pages.get(page) ?? '';
  const at = text.indexOf(head);
  return at === -1 ? undefined : { page, text, at };
}

function setPage(ids: Ids, page: number, text: string): void {
  ids.size += text.length - (ids.pages.get(page)?.length ?? 0);
  assert(ids.size >= text.length, 'Invariant: size counts all pages');
  if (text === '') ids.pages.delete(page);
  else ids.pages.set(page, text);
}

function pageAndPrefixOf(key: string): { readonly page: number; readonly head: string } {
  const digest = hash('sha256', key, 'buffer');
  const page = digest.readUInt16BE(12) % idLimits.pageCount;
  return { page, head: `\n${digest.toString('base64', 0, 12)}` };
}

/** What tells whether a second start has the same input. */
export function inputHashOf(input: unknown): string {
  return hash('sha256', canonicalText(input), 'base64').slice(
    0,
    fieldOffsets.until - fieldOffsets.input,
  );
}

function lineOf(head: string, { input, inputHash, untilMs, status, result }: Remembered): string {
  const until = Math.ceil(untilMs / 1_000).toString(36);
  assert(
    until.length <= fieldOffsets.status - fieldOffsets.until,
    'a life ends before the year 4000',
  );
  const text = result === undefined ? '' : shortTextOf(result);
  const outcome = text === undefined ? partialLetter : statusLetters[status] + text;
  return (
    head +
    (inputHash ?? inputHashOf(input)) +
    until.padStart(fieldOffsets.status - fieldOffsets.until, '0') +
    outcome
  );
}

/**
 * The result as ASCII; undefined if it is too long. One character beyond ASCII could double the
 * memory of a whole page.
 */
function shortTextOf(result: unknown): string | undefined {
  const { resultLengthMax } = idLimits;
  const escaped = (character: string): string =>
    `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`;
  const text = valueText(result, resultLengthMax)?.replace(/[^ -~]/g, escaped);
  if (text === undefined || text.length > resultLengthMax) return undefined;
  // V8 keeps two bytes for each character of a string that was made from one that needed them, so
  // the text is copied into one byte for each.
  return Buffer.from(text, 'latin1').toString('latin1');
}

function outcomeIn(line: string): RememberedOutcome {
  const letter = line.charAt(fieldOffsets.status);
  if (letter === partialLetter) return { status: 'completed', isPartial: true };
  if (letter === statusLetters.failed) return { status: 'failed' };
  if (letter === statusLetters.cancelled) return { status: 'cancelled' };
  const text = line.slice(fieldOffsets.result);
  return { status: 'completed', result: text === '' ? undefined : valueIn(text) };
}

function untilMsAt(text: string, at: number): number {
  return Number.parseInt(text.slice(at + fieldOffsets.until, at + fieldOffsets.status), 36) * 1_000;
}

function endOf(text: string, at: number): number {
  const next = text.indexOf('\n', at + 1);
  return next === -1 ? text.length : next;
}
