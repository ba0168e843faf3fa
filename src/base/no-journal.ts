// Turns the rollback journal of a throwaway SQLite database off. The program of a child process
// includes this file, so it imports nothing.

/** The part of `DatabaseSync` that is needed. Older versions of Node.js lack the second method. */
interface Journaled {
  prepare(sql: string): { get(): Readonly<Record<string, unknown>> | undefined };
  enableDefensive?(isOn: boolean): void;
}

/**
 * Call it outside of transactions. Since Node.js 24.14 a connection is defensive by default, and
 * then ignores the pragma. The defence is lifted only for the pragma, so that the connection goes
 * on refusing the same statements as any other.
 */
export function turnJournalOff(database: Journaled): void {
  const tryPragma = (): boolean =>
    database.prepare('PRAGMA journal_mode = OFF').get()?.journal_mode === 'off';
  if (tryPragma()) return;
  database.enableDefensive?.(false);
  tryPragma();
  database.enableDefensive?.(true);
}
