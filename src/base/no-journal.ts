// Turns the rollback journal of a throwaway SQLite database off. The program of a child process
// includes this file, so it imports nothing.

/** The part of `DatabaseSync` that is needed. */
interface Journaled {
  exec(sql: string): void;
  enableDefensive(isOn: boolean): void;
}

/**
 * Call it outside of transactions. A connection is defensive by default, and then ignores the
 * pragma. The defence is lifted only for the pragma, so that the connection goes on refusing the
 * same statements as any other.
 */
export function turnJournalOff(database: Journaled): void {
  database.enableDefensive(false);
  database.exec('PRAGMA journal_mode = OFF');
  database.enableDefensive(true);
}
