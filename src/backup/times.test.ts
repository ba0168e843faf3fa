// Times as people type them: what they mean, and why some are refused.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { timeOf, understoodText } from './times.ts';

const nowMs = Date.parse('2026-12-27T09:30:00Z');
const read = (text: string, zone = 'Europe/Berlin'): string =>
  new Date(timeOf(text, nowMs, { localZone: zone })).toISOString();

test('a time is read as people type it, in the local zone unless it names one', () => {
  const meanings: Record<string, string[]> = {
    '2026-12-26T13:03:00.000Z': [
      ...['2026-12-26 14:03', ' 2026-12-26T14:03:00 ', '2026/12/26 14:03', '2026-12-26_14:03'],
      ...['2026-12-26T13:03Z', '2026-12-26 13:03 utc', '2026-12-26T14:03:00+01:00', '1798290180'],
      ...['2026-12-26 08:03:00-05', '2026-12-26 18:33 +0530', '2026-12-26 15:03 UTC+2'],
      ...['2026-12-26 08:03 America/New_York', '2026-12-26T14:03+01:00[Europe/Berlin]'],
      ...['20261226T130300Z', '20261226T1303Z', '20261226T1403', '1798290180000'],
      ...['26.12.2026 14:03', '12/26/2026, 2:03 PM', '26 Dec 2026 14:03', '14:03 2026-12-26'],
      ...['December 26th, 2026 at 2:03pm', 'Sat Dec 26 13:03:00 UTC 2026', 'yesterday 14:03'],
      ...['Sat, 26 Dec 2026 13:03:00 GMT', 'Yesterday at 2:03 p.m.', '2026-12-26T08:03-05:00'],
      'Sat Dec 26 2026 14:03:00 GMT+0100 (Central European Standard Time)',
    ],
    '2026-12-27T09:20:00.000Z': [
      ...['10m-ago', '10 minutes ago', '10min ago', '-10m', 'now-600s', '10-minutes-ago'],
      ...['10:20', 'today 10:20', '9:20 UTC'],
    ],
    '2026-12-27T08:00:00.000Z': ['1h30m-ago', '1.5 hours ago', '1h 30m ago', '9am'],
    '2026-12-27T08:30:00.000Z': ['an hour ago'],
    '2026-12-27T09:30:00.000Z': ['now'],
    '2026-12-26T23:05:00.000Z': ['12:05 am'],
    '2026-12-26T13:03:05.120Z': ['2026-12-26 14:03:05.12', '2026-12-26T13:03:05,120999Z'],
    '2026-07-07T12:03:00.000Z': ['2026-07-07 14:03', '7/7/2026 14:03'],
    '2026-10-25T00:30:00.000Z': ['2026-10-25 02:30+02:00'],
    '2026-10-25T02:00:00.000Z': ['2026-10-25 03:00'],
  };
  for (const [meaning, texts] of Object.entries(meanings))
    for (const text of texts) assert.equal(read(text), meaning, text);
  assert.equal(read('today 23:00', 'Pacific/Honolulu'), '2026-12-27T09:00:00.000Z');
});

test('a time with two meanings, or with none, is refused with the way out', () => {
  const refusals: [RegExp, ...string[]][] = [
    [/may mean 2026-03-04 or 2026-04-03/, '03/04/2026 14:03', '3.4.2026 14:03'],
    [/occurs twice in Europe\/Berlin.* add \+02:00 or \+01:00/, '2026-10-25 02:30'],
    [/occurs twice in America.* add -04:00 or -05:00/, '2026-11-01 01:00 America/New_York'],
    [/never occurs in Europe\/Berlin/, '2026-03-29 02:30'],
    [/abbreviation/, '2026-12-26 14:03 CST', 'Sat Dec 26 14:03:00 IST 2026', '9:00 EST'],
    [/is a whole day/, '2026-12-26', 'yesterday'],
    [/minutes or months/, '3M-ago'],
    [/still to come: 2026-12-27 14:03:00 in Europe/, '14:03', '2026-12-27 14:03', '13:03Z'],
    [/unknown zone Europe\/Atlantis/, '2026-12-26 14:03 Europe/Atlantis'],
    [/date that does not exist/, '2026-02-30 14:03', '2026-26-12 14:03', '0026-12-26 14:03'],
    [/time of day that does not exist/, '2026-12-26 24:00', '2026-12-26 14:60', '13:00 pm'],
    [/weekday/, 'Fri, 26 Dec 2026 13:03:00 GMT'],
    [/more than 14 hours/, '2026-12-26 14:03+25:00'],
    [/no span/, '10-ago', '2 months ago', '1,5h ago', '-'.repeat(3)],
    [/before 1970/, '9999999w-ago'],
    [/write it like/, '', '10m', 'soon', '26/12/26 14:03', '1403', '9'.repeat(101), 'friday 14:03'],
  ];
  for (const [message, ...texts] of refusals)
    for (const text of texts)
      assert.throws(() => read(text), { code: 'INVALID_OPTION', message }, text);
});

test('what was understood is said in the local zone, in UTC, and from now', () => {
  assert.equal(
    understoodText(Date.parse('2026-12-26T13:03Z'), nowMs, 'Europe/Berlin'),
    '2026-12-26 14:03:00 in Europe/Berlin, 2026-12-26 13:03:00 UTC, 20 h ago',
  );
  assert.equal(
    understoodText(nowMs + 600_500, nowMs, 'UTC'),
    '2026-12-27 09:40:00.500 UTC, 10 min from now',
  );
});
