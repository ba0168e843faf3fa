// Applies a switch (the log entry that upgrades a service's version) whose migration runs in a
// child process, so that it does not block the event loop.
//
// The tables, the service's timers and the summary (the library's row with the applied index) must
// change in one transaction. That transaction belongs to the process, but only the node can compute
// the new timers and summary. So the node applies the entry twice, each time with a stand-in: a
// function that is called in place of the migration.
//
// 1. In a rehearsal, the node notes the new timers and summary, and rolls back.
// 2. The process (`remote`) runs the migration, writes those timers and that summary, and commits.
// 3. The node applies the entry again, to load the committed state into memory.

import { assert, must } from '../../base/assert.ts';
import { isKommanderError } from '../../base/errors.ts';
import type { CommittedEntry } from '../../ports/state-machine.ts';
import { seedOf } from '../../services/service/context.ts';
import type { Sources, Timer, TimerTable } from '../../services/service/store.ts';
import { migrateTimers } from '../../services/service/timer-migration.ts';
import { noteSums, unwatch, watch } from '../digest.ts';
import { begin, type OpenDatabase, tablesOf } from '../open-database.ts';
import { ownStatements, type Summary, summaryText, timerRow } from '../own-tables.ts';
import { stagesOf } from '../schema.ts';
import { inPlace, type Job } from './in-place.ts';
import type { RemoteConnection, Values } from './remote.ts';

/** The most rows in one request to the process. */
const rowsPerRequest = 1_024;

/** What a store does in `switchTo` in place of the migration. */
export type StandIn = (sources: Sources) => void;

/** The entry of a switch, and the ways to apply it. */
export interface SwitchEntry {
  readonly entry: CommittedEntry;
  /** Applies it within the open transaction. */
  dryRun(standIn: StandIn): void;
  /** Applies and commits it. */
  apply(standIn: StandIn): void;
  /** Makes queries wait. @returns the function that lets them continue */
  holdQueries(): () => void;
}

interface Rehearsal {
  readonly summary: Summary;
  readonly timeMs: number;
  /**
   * The timers that change, by key and id. `place` is that pair. If `timer` is absent, the timer is
   * deleted.
   */
  readonly timers: ReadonlyMap<string, { readonly place: Values; readonly timer?: Timer }>;
}

/**
 * Entries wait meanwhile. Queries see the old version until the commit.
 * @throws what the migration throws, a `ProcessFailure`, or the reason of the signal
 */
export function switchRemotely(job: Job, switchEntry: SwitchEntry): Promise<void> {
  const { database, span, onStep } = job;
  const { connection, own, versions, checkpoints } = database;
  // `runExternalWrite` makes entries and SQLite's checkpoints wait while the child process writes.
  return checkpoints.runExternalWrite(async () => {
    const rehearsal = runRehearsal(job, switchEntry);
    const { secret } = rehearsal.summary.header;
    const seed = { seed: seedOf(switchEntry.entry, 0, secret), timeMs: rehearsal.timeMs };
    // Remove the triggers that hash changes (`digest.ts`) now. That would be impossible once the
    // process has dropped their table.
    unwatch(connection, own.summary);
    let isWatched = false;
    const adoptCommittedState: StandIn = () => {
      own.reload();
      assert(
        own.summary.index === switchEntry.entry.index,
        'the node sees the commit of its process',
      );
      own.summary.sums = rehearsal.summary.sums;
      connection.forgetStatements();
      watch(connection, tablesOf(versions, own.summary), own.summary);
      isWatched = true;
    };
    try {
      await inPlace(job, seed, async (remote) => {
        // A child process from before a restart may have outlived its node, and committed.
        assert(own.storedIndex() < switchEntry.entry.index, 'a migration runs once');
        await remote.runStages(stagesOf(versions, span), onStep);
        onStep('committing');
        await writeOwnTables(remote, rehearsal);
        // The code of one version must never see the tables of another.
        const releaseQueries = switchEntry.holdQueries();
        try {
          await commit(database, remote, switchEntry.entry);
          switchEntry.apply(adoptCommittedState);
        } finally {
          releaseQueries();
        }
      });
    } finally {
      if (!isWatched && connection.failure === undefined)
        watch(connection, tablesOf(versions, own.summary), own.summary);
    }
  });
}

function runRehearsal({ database, span }: Job, switchEntry: SwitchEntry): Rehearsal {
  const { connection, own, versions } = database;
  const timers = new Map<string, { readonly place: Values; readonly timer?: Timer }>();
  const recordingTimers: TimerTable = {
    ...own.timers,
    set(timer) {
      const place = [timer.key, timer.id];
      timers.set(JSON.stringify(place), { place, timer });
      own.timers.set(timer);
    },
    delete(...place) {
      timers.set(JSON.stringify(place), { place });
      own.timers.delete(...place);
    },
  };
  let timeMs: number | undefined;
  begin(database);
  try {
    switchEntry.dryRun((sources) => {
      timeMs = sources.timeMs;
      own.summary.header.version = span.to;
      migrateTimers(versions, recordingTimers, span);
    });
    noteSums(connection, own.summary);
    const summary = structuredClone(own.summary);
    // The running sums of the digest (`digest.ts`), for the tables that the new version has.
    const known = new Map(summary.sums);
    summary.sums = tablesOf(versions, summary).map(({ name }) => [name, known.get(name) ?? 0]);
    summary.index = switchEntry.entry.index;
    return { summary, timers, timeMs: must(timeMs, 'the entry is a switch') };
  } catch (error) {
    // Unwraps the error, because applying the entry will wrap it again.
    throw isKommanderError(error, 'APPLY_FAILED') ? (error.cause ?? error) : error;
  } finally {
    if (connection.raw.isTransaction) connection.raw.exec('ROLLBACK');
    own.reload();
  }
}

async function writeOwnTables(
  remote: RemoteConnection,
  { summary, timers }: Rehearsal,
): Promise<void> {
  const changes = [...timers.values()];
  for (let from = 0; from < changes.length; from += rowsPerRequest) {
    const part = changes.slice(from, from + rowsPerRequest);
    const deleted = part.flatMap(({ place, timer }) => (timer === undefined ? [place] : []));
    const set = part.flatMap(({ timer }) => (timer === undefined ? [] : [timerRow(timer)]));
    await remote.run(ownStatements.deleteTimer, deleted);
    await remote.run(ownStatements.setTimer, set);
  }
  await remote.run(ownStatements.saveSummary, [[summaryText(summary)]]);
}

/**
 * A process that is killed may have committed without saying so. So after an error, the index in
 * the file decides whether it has.
 */
async function commit(
  { own }: OpenDatabase,
  remote: RemoteConnection,
  { index }: CommittedEntry,
): Promise<void> {
  try {
    await remote.exec(['COMMIT']);
  } catch (error) {
    await remote.end();
    if (own.storedIndex() >= index) return;
    throw error;
  }
}
