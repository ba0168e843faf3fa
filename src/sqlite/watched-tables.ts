// Wraps the tables of timers and of the journal (the events kept for subscribers) for the code of
// services, and handles their errors. The node also reads them outside of commands. If such a read
// finds damage, the database must fail, as it would in a query. Any error of a write fails it too,
// so that such an error never becomes the result of a command.

import type { JournalTable, TimerTable } from '../services/service/store.ts';
import type { OpenDatabase } from './open-database.ts';

export interface Tables {
  readonly timers: TimerTable;
  readonly journal: JournalTable;
}

/** @param onReadError takes the error of a read, and returns what is thrown */
export function watchedTables(
  { connection, own: { timers, journal } }: OpenDatabase,
  onReadError: (error: unknown) => unknown,
): Tables {
  function reading<Result>(read: () => Result): Result {
    try {
      return read();
    } catch (error) {
      throw onReadError(error);
    }
  }
  function* iterating<Item>(items: Iterable<Item>): Iterable<Item> {
    try {
      yield* items;
    } catch (error) {
      throw onReadError(error);
    }
  }
  function writing(write: () => void): void {
    try {
      write();
    } catch (error) {
      throw connection.fail(error);
    }
  }
  return {
    timers: {
      set: (timer) => writing(() => timers.set(timer)),
      delete: (key, id) => writing(() => timers.delete(key, id)),
      get: (key, id) => reading(() => timers.get(key, id)),
      failures: () => reading(() => timers.failures()),
      first: () => reading(() => timers.first()),
      count: () => reading(() => timers.count()),
      all: () => iterating(timers.all()),
    },
    journal: {
      get byteCount() {
        return journal.byteCount;
      },
      get tally() {
        return reading(() => journal.tally);
      },
      append: (record) => writing(() => journal.append(record)),
      recordsAfter: (position, kind) => iterating(journal.recordsAfter(position, kind)),
      recordsOfKey: (key, after, through) => iterating(journal.recordsOfKey(key, after, through)),
      eventBytes: (after, through) => reading(() => journal.eventBytes(after, through)),
      dropThrough: (position, kind) => writing(() => journal.dropThrough(position, kind)),
      delete: (records) => writing(() => journal.delete(records)),
      deleteMessages: (places) => writing(() => journal.deleteMessages(places)),
    },
  };
}
