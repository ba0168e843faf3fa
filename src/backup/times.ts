// Reads the time of a restore as people type it, or copy it from a log. An ambiguous time is
// refused, and both meanings are named, because a restore to the wrong time looks like a success.

import { invalidOption } from '../base/errors.ts';
import { shownJson } from '../base/shown-json.ts';
import { durationText, timeText } from '../base/wording.ts';

const dayMs = 86_400_000;
const lengthMax = 100;
const examples = 'write it like "2026-12-26 14:03", "2026-12-26T14:03:00+01:00" or "10m-ago"';
const units: readonly (readonly [RegExp, number])[] = [
  [/^(?:ms|milliseconds?)$/, 1],
  [/^(?:s|secs?|seconds?)$/, 1_000],
  [/^(?:m|mins?|minutes?)$/, 60_000],
  [/^(?:h|hrs?|hours?)$/, 3_600_000],
  [/^(?:d|days?)$/, dayMs],
  [/^(?:w|weeks?)$/, 7 * dayMs],
];
const months =
  'january february march april may june july august september october november december'.split(
    ' ',
  );
const weekdays = 'sunday monday tuesday wednesday thursday friday saturday'.split(' ');

/** A fixed offset in milliseconds, or a name of the IANA database. */
type Zone = number | string;
type Refuse = (what: string) => never;

/** Caches the formatter of the last zone, because creating one is far slower than using it. */
let lastFormat: { readonly zone: string; readonly format: Intl.DateTimeFormat } | undefined;

/**
 * @param localZone for times without a zone. Default: that of this host
 * @returns milliseconds since 1970
 * @throws INVALID_OPTION of the option `at`
 */
export function timeOf(
  text: string,
  nowMs: number,
  { localZone = hostZone(), option = 'at' }: { localZone?: string; option?: string } = {},
): number {
  const refuse: Refuse = (what) => {
    throw invalidOption(option, `is ${shownJson(text, lengthMax)}, which ${what}`);
  };
  const given = text.trim();
  if (given === '' || given.length > lengthMax) refuse(`is no time; ${examples}`);
  if (/^now$/i.test(given)) return nowMs;
  // Seconds or milliseconds since 1970. With a first digit of 1, they cannot be a date.
  if (/^1\d{9}(?:\.\d+)?$/.test(given)) return Math.floor(Number(given) * 1_000);
  if (/^1\d{12}$/.test(given)) return Number(given);
  const span = (/^(.+?)[\s_-]*ago$/i.exec(given) ?? /^(?:now\s*)?-\s*(.+)$/i.exec(given))?.[1];
  if (span === undefined) return calendarTime(given, { nowMs, localZone }, refuse);
  const timeMs = nowMs - spanMs(span, refuse);
  return timeMs >= 0 ? timeMs : refuse('is before 1970');
}

/** A time in the local zone, in UTC, and from now, so that a person sees a misunderstanding. */
export function understoodText(timeMs: number, nowMs: number, zone: string = hostZone()): string {
  const offsetMs = offsetAt(zone, timeMs);
  const shown = (wallMs: number): string =>
    new Date(wallMs)
      .toISOString()
      .replace('T', ' ')
      .replace(/(?:\.000)?Z/, '');
  const local = offsetMs === 0 ? '' : `${shown(timeMs + offsetMs)} in ${zone}, `;
  const distance = `${durationText(Math.abs(nowMs - timeMs))} ${timeMs > nowMs ? 'from now' : 'ago'}`;
  return `${local}${shown(timeMs)} UTC, ${distance}`;
}

function spanMs(span: string, refuse: Refuse): number {
  if (/\d\s*M(?![a-zA-Z])/.test(span)) refuse('may mean minutes or months; write min, or days');
  let sumMs = 0;
  const rest = span
    .toLowerCase()
    .replace(/^an?[\s-]/, '1')
    .replace(/(\d+(?:\.\d+)?)[\s-]*([a-z]+)[\s-]*/g, (part, count: string, unit: string) => {
      const unitMs = units.find(([names]) => names.test(unit))?.[1];
      sumMs += Number(count) * (unitMs ?? 0);
      return unitMs === undefined ? part : '';
    });
  return rest === ''
    ? Math.round(sumMs)
    : refuse("is no span of s, m, h, d or w, like '1h30m-ago'");
}

/** Takes the time of day and the zone out of the text, in any order. What is left is the date. */
function calendarTime(
  text: string,
  { nowMs, localZone }: { readonly nowMs: number; readonly localZone: string },
  refuse: Refuse,
): number {
  let remainingText = text
    .replace(/^(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)?/i, '$1-$2-$3 $4:$5:$6')
    // JavaScript's dates repeat their offset in words.
    .replace(/(?<=GMT[+-]\d{4}) \([a-z ]+\)$/i, '')
    .replace(/(?<=\d)[T_](?=\d)|:(?!\d)/gi, ' ');
  const take = (pattern: RegExp): (string | undefined)[] | undefined => {
    const match = pattern.exec(remainingText) ?? undefined;
    // An @ marks where the match stood, because an offset counts only after the time of day.
    remainingText = remainingText.replace(pattern, ' @');
    return match;
  };
  if (remainingText.includes('@')) refuse(`is no time; ${examples}`);
  const clockMatch =
    take(/(?<![\d:+])(\d\d?):(\d\d)(?::(\d\d)(?:[.,](\d+))?)?(?![\d:])(?:\s*([ap])\.?m\b\.?)?/i) ??
    take(/(?<![\d:.])(\d\d?)()()()\s*([ap])\.?m\b\.?/i);
  const offset = take(/@\s*(?:(?:UTC|GMT)?\s*([+-])(\d\d?)(?::?([0-5]\d))?|Z|UTC|GMT)(?![\w:/])/i);
  const zoneName = take(/\[?\b([a-z]+(?:\/[a-z][\w+-]*)+)\]?/i)?.[1];
  if (
    offset === undefined &&
    /@\s*(?:(?!oct|sat|sept|at)[a-z]{2,4}t|[cemp]t|msk)\b/i.test(remainingText)
  )
    refuse(
      'has the abbreviation of a zone, which may have several meanings; give an offset like +01:00, or a zone like Europe/Berlin',
    );
  if (zoneName !== undefined && !isZone(zoneName)) refuse(`has the unknown zone ${zoneName}`);
  const [, sign, hours = 0, minutes = 0] = offset ?? [];
  if (Number(hours) > 14) refuse('has an offset of more than 14 hours');
  const offsetMs = (sign === '-' ? -60_000 : 60_000) * (Number(hours) * 60 + Number(minutes));
  const zone = offset === undefined ? (zoneName ?? localZone) : offsetMs;

  const words = remainingText.toLowerCase().match(/[^\s,@]+/g) ?? [];
  const todayMs = Math.floor((nowMs + offsetAt(zone, nowMs)) / dayMs) * dayMs;
  const dateMs = dateOf(words, todayMs, refuse);
  if (clockMatch === undefined)
    refuse('is a whole day; add the time of day, such as 00:00 or 23:59:59');
  const timeMs = instantOf(dateMs + timeOfDay(clockMatch, refuse), zone, refuse);
  // A time in the future probably means another zone than this host's. It would restore the
  // newest recovery point, and with it the mistake that the restore is meant to undo.
  if (timeMs > nowMs && (words.length === 0 || (offset ?? zoneName) === undefined))
    refuse(
      `is still to come: ${understoodText(timeMs, nowMs, localZone)}; give the date and the zone`,
    );
  return timeMs;
}

function timeOfDay(clock: readonly (string | undefined)[], refuse: Refuse): number {
  const [hour = 0, minute = 0, second = 0] = clock.slice(1, 4).map((part) => Number(part ?? 0));
  const [fraction = '', meridiem] = clock.slice(4);
  if (minute > 59 || second > 59 || (meridiem ? hour < 1 || hour > 12 : hour > 23))
    refuse('has a time of day that does not exist');
  const hours = meridiem ? (hour % 12) + (meridiem.toLowerCase() === 'p' ? 12 : 0) : hour;
  return (
    ((hours * 60 + minute) * 60 + second) * 1_000 + Number(fraction.padEnd(3, '0').slice(0, 3))
  );
}

/** The midnight that begins the date, as if in UTC. */
function dateOf(words: readonly string[], todayMs: number, refuse: Refuse): number {
  const indexIn = (names: readonly string[], word: string): number =>
    word.length < 3 ? -1 : names.findIndex((name) => name.startsWith(word));
  const weekday = words.length > 1 ? indexIn(weekdays, words[0] ?? '') : -1;
  const text = words
    .slice(weekday < 0 ? 0 : 1)
    .filter((word) => word !== 'at')
    .join(' ');
  if (weekday < 0 && /^(?:today|yesterday)?$/.test(text))
    return text === 'yesterday' ? todayMs - dayMs : todayMs;
  const parts = text.replace(/(?<=\d)(?:st|nd|rd|th)\b/, '').split(/[\s./-]+/);
  const monthName = parts.find((part) => indexIn(months, part) >= 0);
  const numbers = parts.filter((part) => part !== monthName);
  const year = numbers.find((part) => /^\d{4}$/.test(part));
  const [first = 0, second = 0] = numbers.filter((part) => /^\d\d?$/.test(part)).map(Number);
  const isComplete = first > 0 && (monthName !== undefined || (second > 0 && year !== parts[1]));
  if (parts.length !== 3 || year === undefined || !isComplete)
    refuse(`is no date with a year of four digits; ${examples}`);
  // The possible [month, day] pairs. With the year last, 03/04 may be read either way.
  const readings = monthName ? [[indexIn(months, monthName) + 1, first]] : [[first, second]];
  if (!monthName && year !== parts[0] && first !== second) readings.push([second, first]);
  const [dateMs, otherMs] = readings.flatMap(([month = 0, day = 0]) => {
    const date = new Date(Date.UTC(Number(year), month - 1, day));
    return date.getUTCMonth() === month - 1 && Number(year) >= 1970 ? date.getTime() : [];
  });
  if (dateMs === undefined) refuse('has a date that does not exist, or is before 1970');
  if (otherMs !== undefined)
    refuse(
      `may mean ${timeText(dateMs).slice(0, 10)} or ${timeText(otherMs).slice(0, 10)}; write one of these`,
    );
  if (weekday >= 0 && new Date(dateMs).getUTCDay() !== weekday)
    refuse('has a weekday that is not that of its date');
  return dateMs;
}

/** The moment at which the clocks of a zone show a time. */
function instantOf(wallMs: number, zone: Zone, refuse: Refuse): number {
  const offsets = [...new Set([-dayMs, dayMs].map((stepMs) => offsetAt(zone, wallMs + stepMs)))];
  const [validOffset, secondValidOffset] = offsets.filter(
    (each) => offsetAt(zone, wallMs - each) === each,
  );
  if (validOffset !== undefined && secondValidOffset === undefined) return wallMs - validOffset;
  const choices = offsets.map(
    (each) => `${each < 0 ? '-' : '+'}${timeText(Math.abs(each)).slice(11, 16)}`,
  );
  const what = validOffset === undefined ? 'never occurs' : 'occurs twice';
  return refuse(`${what} in ${zone}, where the clocks change; add ${choices.join(' or ')}`);
}

function offsetAt(zone: Zone, timeMs: number): number {
  if (typeof zone === 'number') return zone;
  if (lastFormat?.zone !== zone) {
    const options = { timeZone: zone, timeZoneName: 'longOffset' } as const;
    lastFormat = { zone, format: new Intl.DateTimeFormat('en-US', options) };
  }
  const { format } = lastFormat;
  const [, sign, hours = 0, minutes = 0] = /GMT([+-])(\d+):(\d+)/.exec(format.format(timeMs)) ?? [];
  return (sign === '-' ? -60_000 : 60_000) * (Number(hours) * 60 + Number(minutes));
}

function isZone(name: string): boolean {
  try {
    offsetAt(name, 0);
    return true;
  } catch (error) {
    if (error instanceof RangeError) return false;
    throw error;
  }
}

/** With a variable `TZ` that it does not know, Node.js names no valid zone, and counts in UTC. */
function hostZone(): string {
  const name: string | undefined = new Intl.DateTimeFormat().resolvedOptions().timeZone;
  return name !== undefined && isZone(name) ? name : 'UTC';
}
