// Rehearses a migration and discards the result (a dry run), to learn whether the real one will
// succeed. The SQL runs in a child process, to which `remote` is the connection.
//
// Usually it runs on a copy of the database, while entries continue to be applied. In two cases it
// runs on the database itself, in a transaction that is rolled back, and entries wait: if space is
// short, and in the last dry run before the real migration (`isLast`), for which the writes wait
// anyway.

import { createPrivateFile } from '../../wal/directory/private-files.ts';
import { removeFile } from '../files.ts';
import { isFull } from '../health.ts';
import { ownStatements } from '../own-tables.ts';
import { type DryRunChecks, dryRunStages } from './dry-run-checks.ts';
import { inPlace, type Job } from './in-place.ts';
import type { MigrationSeed } from './remote.ts';

/** @throws what the migration throws, a `ProcessFailure`, or the reason of the signal */
export async function dryRunInProcess(
  job: Job,
  checks: DryRunChecks,
  isLast: boolean,
): Promise<void> {
  const { database } = job;
  // The seed decides `'now'` and `random()`. A dry run has no log entry, so it gets a dummy.
  const seed = { seed: '', timeMs: database.own.summary.header.timeMs };
  if (!isLast && database.log.hasSpaceForCopies() && (await tryOnCopy(job, checks, seed))) return;
  // If the dry run fills the disk, the checkpoint of SQLite's write-ahead log that frees its space
  // must have little to copy.
  await database.checkpoints.run();
  // `runExternalWrite` makes entries and WAL checkpoints wait while the child process writes.
  await database.checkpoints.runExternalWrite(() =>
    inPlace(job, seed, (remote) =>
      remote.runStages(dryRunStages(checks, { isCopy: false }), job.onStep),
    ),
  );
}

/** @returns false if the disk was full, or the copy does not show whether the switch will fit */
async function tryOnCopy(job: Job, checks: DryRunChecks, seed: MigrationSeed): Promise<boolean> {
  const { database, withRemote, onStep } = job;
  const { files, log } = database;
  let hasSpace = true;
  const work = async (): Promise<void> => {
    await removeFile(files, files.triedPath);
    await withRemote(async (remote) => {
      const stages = dryRunStages(checks, { isCopy: true });
      try {
        await log.runRead(async () => {
          await remote.open(files.path, seed, true);
          onStep('copying the database');
          await remote.exec(['PRAGMA synchronous = OFF']);
          createPrivateFile(files.triedPath);
          await remote.run('VACUUM INTO ?', [[files.triedPath]]);
          await remote.close();
        });
        await remote.open(files.triedPath, seed);
        await remote.turnJournalOff();
        await remote.exec(['PRAGMA synchronous = OFF', 'BEGIN', ownStatements.resetCounters]);
        await remote.runStages(stages, onStep);
        await remote.close();
      } catch (error) {
        hasSpace = !isFull(error, files);
        throw error;
      }
    });
  };
  try {
    // `track` makes the closing of the database wait for this work.
    await log.track(async () => {
      try {
        await work();
      } finally {
        await removeFile(files, files.triedPath);
      }
    });
  } catch (error) {
    if (hasSpace) throw error;
  }
  return hasSpace && (checks.space === undefined || checks.space.need !== undefined);
}
