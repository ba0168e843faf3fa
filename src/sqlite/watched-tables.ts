// The node reads timers and journal outside of commands too. Damage that such a read meets must end
// the use of the database, as if a query had met it.

import type { JournalTable, TimerTable } from '../typed/service/store.ts';

export interface Tables {
  readonly timers: TimerTable;
  readonly journal: JournalTable;
}

/** @param noted takes the error of a read, and returns what is thrown */
export function watchedTables(
  { timers, journal }: Tables,
  noted: (error: unknown) => unknown,
): Tables {
  const watched = <Result>(read: () => Result): Result => {
    try {
      return read();
    } catch (error) {
      throw noted(error);
    }
  };
  const after: JournalTable['after'] = function* (...given) {
    try {
      yield* journal.after(...given);
    } catch (error) {
      throw noted(error);
    }
  };
  return {
    timers: { ...timers, first: () => watched(() => timers.first()) },
    journal: {
      get byteCount() {
        return journal.byteCount;
      },
      get tally() {
        return watched(() => journal.tally);
      },
      after,
      eventBytes: (...given) => watched(() => journal.eventBytes(...given)),
      append: (record) => journal.append(record),
      dropThrough: (...given) => journal.dropThrough(...given),
      delete: (record) => journal.delete(record),
    },
  };
}
