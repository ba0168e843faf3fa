// The invariants of what a service keeps beside the application's state: its timers, its journal
// (events, refusals and messages), and the journal's watermarks and consumers (`marks`). The
// simulator checks them after every batch, restore, split and merge. The checks visit every record
// and timer. Those invariants that are cheap to check are also asserted in production, by the code
// that changes the data.

import { isDeepStrictEqual } from 'node:util';
import { assert } from '../../base/assert.ts';
import { FailureIndex } from './failure-index.ts';
import { JournalTally, type RecordKind, recordBytes } from './journal-tally.ts';
import { gapCountMax, isJournalUpgraded, isMarks, type Marks } from './journal-watermarks.ts';
import { neverMs, type ServiceStore } from './store.ts';

type CheckedStore = Pick<ServiceStore, 'header' | 'journal' | 'timers'>;

/** @throws AssertionError naming the broken invariant, and what reading the store throws */
export function checkServiceInvariants(store: CheckedStore): void {
  checkMarks(store.header.marks);
  checkConsumers(store.header.marks);
  checkJournal(store);
  checkTimers(store);
}

/**
 * A position is the number of a record in the journal. `leaps` are the gaps of positions that a
 * restore or merge has skipped, and `dropped…` are the last positions that were trimmed.
 */
function checkMarks(marks: Marks): void {
  const { lastPosition, leaps, droppedEvents, droppedRefusals } = marks;
  assert(isMarks(marks), 'Invariant: a restore would accept the marks');
  assert(leaps.length <= gapCountMax, 'Invariant: leaps.length <= gapCountMax');
  for (const [at, { after, through }] of leaps.entries()) {
    assert(after < through, 'Invariant: a gap goes forward');
    assert(through <= (leaps[at + 1]?.through ?? lastPosition), 'Invariant: gaps are in order');
  }
  for (const { value } of [...droppedEvents, ...droppedRefusals])
    assert(value <= lastPosition, 'Invariant: only what was recorded is dropped');
}

/**
 * A consumer is a named subscriber. A runner is one of its subscriptions, and a claim is a runner's
 * lease on the partition. `guarded`, `deliveries` and `taken` exist only in the journal's later
 * ("upgraded") format, which counts delivery attempts.
 */
function checkConsumers(marks: Marks): void {
  for (const [at, { name, claims, guarded, deliveries }] of marks.consumers.entries()) {
    const next = marks.consumers[at + 1];
    assert(next === undefined || name < next.name, 'Invariant: consumers ascend by name');
    const runners = new Set(claims.map(({ runner }) => runner));
    assert(runners.size === claims.length, 'Invariant: a runner has one claim');
    const hasNoAttempts = !guarded && !deliveries && claims.every(({ taken }) => !taken);
    assert(
      hasNoAttempts || isJournalUpgraded(marks),
      'Invariant: only an upgraded journal has attempts',
    );
  }
}

/** Recounts the journal's running totals (`tally`). All records of a kind lie above its floor. */
function checkJournal({ header: { marks, timeMs }, journal }: CheckedStore): void {
  const { tally } = journal;
  const counted = new JournalTally();
  let position = 0;
  for (const record of journal.recordsAfter(0)) {
    assert(position <= record.position, 'Invariant: records are in order');
    position = record.position;
    assert(position <= marks.lastPosition, 'Invariant: no record is above lastPosition');
    assert(position > tally.floors[record.kind], 'Invariant: records are above their floor');
    assert(record.timeMs <= timeMs, 'Invariant: no record is from the future');
    counted.count(record, recordBytes(record));
  }
  for (const kind of Object.keys(counted.bytes) as RecordKind[]) {
    assert(counted.bytes[kind] === tally.bytes[kind], 'Invariant: the tally counts each kind');
    assert(
      isDeepStrictEqual(counted.blocks[kind], tally.blocks[kind]),
      'Invariant: the tally counts blocks',
    );
  }
  assert(counted.byteCount === journal.byteCount, 'Invariant: the journal counts its bytes');
  assert(counted.messageCount === tally.messageCount, 'Invariant: the tally counts messages');
  assert(
    isDeepStrictEqual(counted.failedCounts, tally.failedCounts),
    'Invariant: the tally counts the failed events of each consumer',
  );
}

function checkTimers({ timers }: CheckedStore): void {
  let firstMs = neverMs;
  const names = new Set<string>();
  const seen = new FailureIndex();
  for (const timer of timers.all()) {
    const { key, id, dueMs } = timer;
    seen.add(timer);
    const name = JSON.stringify([key, id]);
    assert(!names.has(name), 'Invariant: a key has one timer with each id');
    names.add(name);
    firstMs = Math.min(firstMs, dueMs);
  }
  assert(
    (timers.first()?.dueMs ?? neverMs) === firstMs,
    'Invariant: the first timer is the earliest',
  );
  const { count, bytes = seen.bytes } = timers.failures();
  assert(
    seen.count === count && seen.bytes === bytes,
    'Invariant: the index has the failed timers',
  );
}
