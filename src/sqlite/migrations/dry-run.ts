// Tries a migration in a process. A dry run usually runs on a copy of the database, while entries
// go on being applied. It runs on the database itself if there is no room for a copy. So does the
// last dry run before the switch, for which the writes wait anyway.

import { removeFile } from '../files.ts';
import { isFull } from '../health.ts';
import type { OpenDatabase } from '../open-database.ts';
import { ownStatements } from '../own-tables.ts';
import { stagesOf } from '../schema.ts';
import { inPlace, type Job } from './in-place.ts';
import type { MigrationSeed } from './remote.ts';

/** @throws what the migration throws, a `ProcessFailure`, or the reason of the signal */
export async function tryRemotely(job: Job, isLast: boolean): Promise<void> {
  const { database } = job;
  const entry = { partitionId: 0, index: 0, term: 0, timestamp: 0 };
  const moment = { entry, timeMs: database.own.summary.header.timeMs };
  if (!isLast && database.log.hasRoomForCopies() && (await tryOnCopy(job, moment))) return;
  await database.log.lending((dropUncommitted) =>
    inPlace(job, { moment, dropUncommitted }, (remote) =>
      remote.runStages(dryRunStages(database, job), job.onStep),
    ),
  );
}

/** @returns false if the disk had no room */
async function tryOnCopy(job: Job, moment: MigrationSeed): Promise<boolean> {
  const { database, withRemote, onStep } = job;
  const { files, log } = database;
  let hasRoom = true;
  const work = async (): Promise<void> => {
    await removeFile(files, files.triedPath);
    await withRemote(async (remote) => {
      try {
        await log.reading(async () => {
          await remote.open(files.path, moment, true);
          onStep('copying the database');
          await remote.exec(['PRAGMA synchronous = OFF']);
          await remote.run('VACUUM INTO ?', [[files.triedPath]]);
          await remote.close();
        });
        await remote.open(files.triedPath, moment);
        await remote.exec([
          'PRAGMA journal_mode = OFF',
          'PRAGMA synchronous = OFF',
          'BEGIN',
          ownStatements.resetCounters,
        ]);
        await remote.runStages(dryRunStages(database, job), onStep);
        await remote.close();
      } catch (error) {
        hasRoom = !isFull(error, files);
        throw error;
      }
    });
  };
  try {
    await log.beside(async () => {
      try {
        await work();
      } finally {
        await removeFile(files, files.triedPath);
      }
    });
  } catch (error) {
    if (hasRoom) throw error;
  }
  return hasRoom;
}

function dryRunStages({ versions }: OpenDatabase, { span }: Job): ReturnType<typeof stagesOf> {
  return stagesOf(versions, { ...span, isDryRun: true });
}
