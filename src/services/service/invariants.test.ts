// The check of a service's invariants notices each kind of broken state.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { uniformSpans } from '../../base/hash-spans.ts';
import { JournalList } from '../memory/journal-list.ts';
import { FailureIndex } from './failure-index.ts';
import { firstHeader } from './header.ts';
import { checkServiceInvariants } from './invariants.ts';
import { addConsumer, type Consumer } from './journal-watermarks.ts';
import type { JournalRecord, Timer, TimerTable } from './store.ts';

const consumer = (name: string): Consumer => {
  return { name, isHold: false, positions: uniformSpans(1), claims: [] };
};
const record = (position: number): JournalRecord => {
  return { position, key: 'k', timeMs: 0, kind: 'event', name: 'sold', data: '1' };
};
const timer = (id: string, dueMs: number): Timer => {
  return { key: 'k', id, dueMs, command: 'expire', input: '1' };
};

function soundStore() {
  const header = firstHeader(1);
  header.marks.lastPosition = 3;
  addConsumer(header.marks, consumer('mails'));
  const pending = [timer('one', 5), timer('two', 7)];
  const timers: TimerTable = {
    get: () => undefined,
    failures: () => new FailureIndex(),
    set() {},
    delete() {},
    count: () => 0,
    first: () => pending[0],
    all: () => pending,
  };
  return { header, journal: new JournalList([record(2), record(3)]), timers, pending };
}

test('a service whose journal, consumers or timers are out of step is noticed', () => {
  checkServiceInvariants(soundStore());
  const cases: [RegExp, (store: ReturnType<typeof soundStore>) => unknown][] = [
    [/records are in order/, ({ journal }) => journal.records.reverse()],
    [/above lastPosition/, ({ journal }) => journal.append(record(4))],
    [/counts each kind/, ({ journal }) => journal.records.pop()],
    [/above their floor/, ({ journal }) => Object.assign(journal.tally.floors, { event: 2 })],
    [/ascend by name/, ({ header }) => header.marks.consumers.push(consumer('audit'))],
    [
      /only an upgraded journal/,
      ({ header }) => addConsumer(header.marks, { ...consumer('audit'), guarded: ['event'] }),
    ],
    [/first timer is the earliest/, ({ pending }) => pending.reverse()],
    [/one timer with each id/, ({ pending }) => pending.push(timer('one', 9))],
  ];
  for (const [rule, spoil] of cases) {
    const store = soundStore();
    spoil(store);
    assert.throws(() => checkServiceInvariants(store), rule);
  }
});

test('a second consumer of one name, or the drop of an uncounted record, is refused at once', () => {
  const { header, journal } = soundStore();
  assert.throws(() => addConsumer(header.marks, consumer('mails')), /one consumer/);
  assert.throws(() => journal.tally.count(record(2), 1_000, -1), /only counted records/);
});
