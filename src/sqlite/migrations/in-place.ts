// Lets a migration's child process write to a partition's database, in one transaction, while the
// node's own connection only reads. A process that is killed before its commit leaves nothing
// behind.

import { fullError, isFull } from '../health.ts';
import { walSettings } from '../log-limits.ts';
import type { OpenDatabase } from '../open-database.ts';
import { ownStatements } from '../own-tables.ts';
import type { Span } from '../schema.ts';
import type { MigrationSeed, RemoteConnection } from './remote.ts';

/** One attempt at a dry run of a migration, or at the real one (the switch). */
export interface Job {
  readonly database: OpenDatabase;
  readonly span: Span;
  /** Lends a process, which is ended when the attempt is no longer wanted. */
  readonly withRemote: (use: (remote: RemoteConnection) => Promise<void>) => Promise<void>;
  /** Called with a short description of each step before it runs. */
  readonly onStep: (step: string, sql?: string) => void;
}

/** Runs `work` in a transaction, which is undone unless `work` commits it. */
export async function inPlace(
  { database, withRemote }: Job,
  seed: MigrationSeed,
  work: (remote: RemoteConnection) => Promise<void>,
): Promise<void> {
  const { files, log } = database;
  await withRemote(async (remote) => {
    try {
      log.checkAttached();
      await remote.open(files.path, seed);
      await remote.exec([...walSettings(files), 'BEGIN IMMEDIATE']);
      // If the write-ahead log was deleted meanwhile, the process has made one of its own, and
      // the node would see none of its writes.
      log.checkAttached();
      await remote.run(ownStatements.resetCounters);
      await work(remote);
    } catch (error) {
      // Classify the error now. An exceeded quota is an I/O error to SQLite, and is recognised
      // only while the disk is still full. After the rollback has freed space, it would look like
      // damage.
      if (!isFull(error, files)) throw error;
      throw fullError((error as Error).message);
    }
    // The work is done, so it does not matter if the process is killed now.
    await remote.close().catch(() => remote.end());
  });
}
