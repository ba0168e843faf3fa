// Looks into the journal of a replica, without the code that trims it.

import { must } from '../../src/base/assert.ts';
import { spanAt } from '../../src/base/hash-spans.ts';
import { hashOfKey } from '../../src/cluster/hash-ranges.ts';
import type { StateMachine } from '../../src/ports/state-machine.ts';
import { instanceOf } from '../../src/services/machine.ts';
import { recordBytes } from '../../src/services/service/journal-tally.ts';
import type { JournalRecord, ServiceStore } from '../../src/services/service/store.ts';

export function storeOf(machine: StateMachine): ServiceStore {
  return must(instanceOf(machine)?.inspect?.(), 'the machine is a service') as ServiceStore;
}

export function eventsOf({ journal }: ServiceStore): JournalRecord[] {
  return [...journal.recordsAfter(0)].filter(({ kind }) => kind === 'event');
}

export function bytesOf(records: readonly JournalRecord[]): number {
  return records.reduce((sum, record) => sum + recordBytes(record), 0);
}

/** Those of `events` that a consumer has not acknowledged, once the journal sweeps. */
export function unhandledOf(
  { header: { marks } }: ServiceStore,
  name: string,
  events: readonly JournalRecord[],
): JournalRecord[] {
  const consumer = marks.consumers.find((each) => each.name === name);
  if (consumer === undefined || marks.sweeps === undefined) return [];
  const { keyRouting } = marks.sweeps;
  return events.filter(({ key, position, again }) => {
    const handled = spanAt(consumer.positions, hashOfKey(key, keyRouting)).value;
    return handled > 0 && position > handled && (again?.consumer ?? name) === name;
  });
}

/** How many records each walk through the journal reads, until `work` returns. */
export function walksOf({ journal }: ServiceStore, work: () => void): number[] {
  const recordsAfter = journal.recordsAfter.bind(journal);
  const own = Object.getOwnPropertyDescriptor(journal, 'recordsAfter');
  const walks: number[] = [];
  journal.recordsAfter = function* (position, kind) {
    const at = walks.push(0) - 1;
    for (const record of recordsAfter(position, kind)) {
      walks[at] = (walks[at] ?? 0) + 1;
      yield record;
    }
  };
  try {
    work();
  } finally {
    if (own === undefined) Reflect.deleteProperty(journal, 'recordsAfter');
    else Object.defineProperty(journal, 'recordsAfter', own);
  }
  return walks;
}
