// Decides where the migrations of one replica run, and begins them again if their process is
// killed. A migration in SQL runs in a child process. One that is a function runs on the event
// loop, and so does SQL where no process can be started, or under the clock of a test. Both ways
// give the same database.
//
// A switch is the log entry at which the replicas migrate to a later version of the service. Each
// replica first tries the migration in a dry run, whose result is discarded. A `Span` is the two
// versions between which it migrates.
//
// When the switch runs in a child process, that process writes to the database file, but the entry
// must still pass through the store (the state machine). So the store applies the entry twice, each
// time with a stand-in, a function that it calls in place of the migration. The first time is a
// rehearsal that is rolled back: it shows what else the entry changes, so that the process can
// write that in the same transaction. The second time only loads what the process has committed
// (`switch.ts`, docs/internals/migrations.md#sql-in-a-process).

import { doubled } from '../../base/backoff.ts';
import { decode } from '../../base/codec.ts';
import { UntypedKommanderError } from '../../base/errors.ts';
import { sleep } from '../../base/sleep.ts';
import {
  type MigrationKind,
  serviceStepCodec,
  serviceStepType,
} from '../../ports/service-steps.ts';
import type { CommittedEntry, KeyRange, StrandedRows } from '../../ports/state-machine.ts';
import type { Instance } from '../../services/instance.ts';
import { runAndReportIfSlow } from '../../services/service/blocked-loop.ts';
import { isPartial, reportDeleted, StrandedTally } from '../../services/service/stranded-rows.ts';
import {
  lastNumberOf,
  type Version,
  type Versions,
  versionAt,
  versionsBetween,
} from '../../services/service/versions.ts';
import { systemClock } from '../../time/system-clock.ts';
import type { DatabaseFile, Opened } from '../database-file.ts';
import { isLocked } from '../health.ts';
import { tryVersion } from '../open-database.ts';
import { ProcessFailure, processObstacle } from '../processes/sql-process.ts';
import { type Span, schemaOf } from '../schema.ts';
import { statementsOf } from '../sql.ts';
import { tallyRows, withKeys } from '../stranded-rows.ts';
import { dryRunInProcess } from './dry-run.ts';
import { type DryRunChecks, dryRunStages } from './dry-run-checks.ts';
import { canFailOnRows } from './hazards.ts';
import type { Job } from './in-place.ts';
import { KeyCheck, mayRekeyRows } from './key-check.ts';
import { type RemoteConnection, withRemote } from './remote.ts';
import { type PassedNeeds, SpaceCheck } from './space-check.ts';
import { MigrationTiming } from './step-durations.ts';
import { type StandIn, switchRemotely } from './switch.ts';

export const migratorLimits = {
  /** After this many killed processes, a dry run fails, and a switch stops its replica. */
  attemptsMax: 5,
  /** The pause before the second attempt. It doubles for each further one. */
  pauseMs: 100,
};

/** The two ways in which a store applies the entries of a batch. */
export interface Batch {
  readonly entries: readonly CommittedEntry[];
  /** Applies one entry within the open transaction. */
  readonly outcomeOf: (entry: CommittedEntry) => unknown;
  /** Applies all entries. A switch is committed at once. */
  readonly apply: () => unknown[];
}

export class Migrator {
  /** What the process is doing, in a few words. */
  step: string | undefined;
  /** While this is set, the store's `switchTo` calls it instead of migrating. */
  migrationStub: StandIn | undefined;
  readonly #versions: Versions;
  readonly #instance: Instance<object>;
  readonly #file: DatabaseFile;
  readonly #isEmptyByVersion = new Map<Version, boolean>();
  readonly #canFail = new Map<Version, boolean>();
  #hasStartFailed = false;
  /** Ends the dry run that is under way. */
  #dryRun: AbortController | undefined;

  constructor(versions: Versions, instance: Instance<object>, file: DatabaseFile) {
    this.#versions = versions;
    this.#instance = instance;
    this.#file = file;
  }

  /**
   * How the migration to a version runs, from the one before it: `concurrent` in a child process,
   * `blocking` on the event loop, or `none` if it is empty.
   */
  kindOf(version: Version): MigrationKind {
    const { migrate = '' } = version.definition;
    if (typeof migrate !== 'string') return 'blocking';
    const isEmpty =
      this.#isEmptyByVersion.get(version) ??
      statementsOf(migrate).every(({ effect }) => effect === 'none');
    this.#isEmptyByVersion.set(version, isEmpty);
    if (isEmpty) return 'none';
    return this.#wantsProcess() && processObstacle() === undefined ? 'concurrent' : 'blocking';
  }

  /** Whether the migration to a version can fail, depending on the rows in the tables. */
  canFail(version: Version): boolean {
    const { migrate = '' } = version.definition;
    if (typeof migrate !== 'string') return true;
    const judge = (statements = statementsOf(migrate)): boolean =>
      statements.some(canFailOnRows) || mayRekeyRows(this.#versions, version, statements);
    const canFail = this.#canFail.get(version) ?? judge();
    this.#canFail.set(version, canFail);
    return canFail;
  }

  /**
   * Tries the migration to version `to`. Entries may be applied meanwhile, except in the last dry
   * run before the switch (`isLast`).
   * @param range the partition's keys
   * @throws what the switch would throw, or that it would strand rows or fill the disk;
   *   PARTITION_BUSY if the database is locked, or has changed
   */
  async tryVersion(
    to: number,
    isLast = false,
    range?: KeyRange,
    isUnchecked = false,
  ): Promise<void> {
    const database = await this.#file.attached();
    const span = { from: database?.own.summary.header.version ?? 0, to };
    if (database === undefined || span.from === 0 || span.from >= to) return;
    this.#forgetNeed();
    const isEmpty = this.#kindsOf(span).every((kind) => kind === 'none');
    const keys = isPartial(range) ? new KeyCheck(database, span, range) : undefined;
    const space = database.files.isKept
      ? new SpaceCheck(database, this.#passedNeeds(), this.#instance.home?.stores.size ?? 1)
      : undefined;
    const checks = { versions: this.#versions, span, keys, space };
    const dryRun = new AbortController();
    this.#dryRun = dryRun;
    // The result is worthless if the database was replaced or has switched meanwhile.
    const isOvertaken = (): boolean =>
      database !== this.#file.found() || database.own.summary.header.version !== span.from;
    try {
      const attempt = (job: Job): Promise<void> => {
        if (isOvertaken()) throw databaseChangedError();
        return dryRunInProcess(job, checks, isLast);
      };
      // Empty migrations need not run: the schemas were compared when the version was defined.
      if (isEmpty) await keys?.readUnchanged();
      else if (!(await this.#runInProcess(span, dryRun.signal, attempt)))
        await this.#tryInline(database, checks, isUnchecked);
      await keys?.judge();
      const isPending = (): boolean =>
        database.connection.failure === undefined &&
        database.own.summary.header.version === span.from &&
        to <= this.#versions.newest.number;
      if (space?.need !== undefined)
        this.#passedNeeds().set(this.#instance.partitionId ?? 0, { ...space.need, isPending });
    } catch (error) {
      if (isOvertaken()) throw databaseChangedError();
      if (isLocked(error))
        throw new UntypedKommanderError('another program holds the write lock of the database', {
          code: 'PARTITION_BUSY',
        });
      this.#file.noteIfDamage(error);
      throw error;
    }
  }

  /** Counts the rows that migrations have left outside `range`, while entries are applied. */
  async strandedRows(range: KeyRange): Promise<StrandedRows[]> {
    const database = await this.#file.attached();
    const { version = 0 } = database?.own.summary.header ?? {};
    if (database === undefined || version === 0 || !isPartial(range)) return [];
    const tally = new StrandedTally(range);
    await tallyRows(database, withKeys(schemaOf(versionAt(this.#versions, version)).tables), tally);
    return tally.tables;
  }

  /** Call it after a split or merge. @param lostCount the stranded rows that it has deleted */
  noteRangeChange(lostCount: number): void {
    reportDeleted(this.#instance, lostCount);
    this.#forgetNeed();
  }

  /** The space that the last dry run has found is no longer held against other partitions. */
  #forgetNeed(): void {
    this.#passedNeeds().delete(this.#instance.partitionId ?? 0);
  }

  #passedNeeds(): PassedNeeds {
    const { home } = this.#instance;
    if (home === undefined) return new Map();
    home.switchNeeds ??= new Map();
    return home.switchNeeds;
  }

  /**
   * Applies a batch. If it is a switch whose migration runs in a process, the result is a promise,
   * and later entries wait for it.
   */
  applyBatch(database: Opened, batch: Batch): unknown[] | Promise<unknown[]> {
    const span = this.#switchIn(database, batch.entries);
    if (span === undefined) return batch.apply();
    this.#dryRun?.abort(databaseChangedError());
    return this.#switch(span, batch);
  }

  /**
   * The versions between which the batch migrates, if it does. A switch always comes as a batch of
   * its own.
   */
  #switchIn({ own: { summary } }: Opened, entries: readonly CommittedEntry[]): Span | undefined {
    const [entry] = entries;
    if (entries.length !== 1 || entry?.type !== serviceStepType || entry.index <= summary.index)
      return undefined;
    const step = decode(serviceStepCodec, entry.data);
    const from = summary.header.version;
    if (step.kind !== 'switch' || from === 0 || step.version <= from) return undefined;
    // If this node lacks the version's code, the entry fails in the usual way.
    if (step.version > lastNumberOf(this.#versions)) return undefined;
    const span = { from, to: step.version };
    return this.#kindsOf(span).some((kind) => kind !== 'none') ? span : undefined;
  }

  #switch(span: Span, batch: Batch): unknown[] | Promise<unknown[]> {
    this.#file.created().transaction.commit();
    if (this.#isInline(span)) return batch.apply();
    const entry = batch.entries[0] as CommittedEntry;
    let outcomes: unknown[] | undefined;
    let hasApplied = false;
    const attempt = (job: Job): Promise<void> =>
      switchRemotely(job, {
        entry,
        dryRun: (standIn) => this.#withStub(standIn, () => batch.outcomeOf(entry)),
        apply: (standIn) => {
          hasApplied = true;
          outcomes = this.#withStub(standIn, batch.apply);
        },
        holdQueries: () => this.#holdQueries(),
      });
    return this.#runInProcess(span, undefined, attempt).then(
      () => outcomes ?? this.#whenWritable(batch.apply),
      (error: unknown) => {
        if (hasApplied) throw error;
        // Apply the entry with a stand-in that throws the error. The failure is then attributed to
        // this entry, so the node can report it and an operator can skip it.
        const fail: StandIn = () => {
          throw error;
        };
        return this.#whenWritable(() => this.#withStub(fail, batch.apply));
      },
    );
  }

  /**
   * Runs `attempt`, and retries it if its process is killed.
   * @returns false if the migration must run on the event loop
   */
  async #runInProcess(
    span: Span,
    cancelSignal: AbortSignal | undefined,
    attempt: (job: Job) => Promise<void>,
  ): Promise<boolean> {
    let hasAnswered = false;
    for (let count = 1; !this.#isInline(span); count++) {
      const database = (await this.#file.attached()) ?? this.#file.created();
      const signal = AbortSignal.any([
        database.log.closeSignal,
        ...(cancelSignal ? [cancelSignal] : []),
      ]);
      const withTrackedRemote = (use: (remote: RemoteConnection) => Promise<void>): Promise<void> =>
        withRemote(signal, (remote) =>
          use(remote).finally(() => {
            hasAnswered ||= remote.hasAnswered;
          }),
        );
      const timing = new MigrationTiming(database.connection);
      const onStep = (step: string, sql?: string): void => {
        this.step = step.toWellFormed();
        timing.step(sql);
      };
      try {
        await attempt({ database, span, withRemote: withTrackedRemote, onStep });
        return true;
      } catch (error) {
        signal.throwIfAborted();
        const isLast = count === migratorLimits.attemptsMax;
        // If no process can be started, or none has ever answered, migrate on the event loop. Try
        // again if the process has died, or if another program has deleted SQLite's write-ahead log
        // (it is no longer attached). Any other error is the migration's own.
        const hasProcessFailed = error instanceof ProcessFailure;
        if (hasProcessFailed && (!error.hasStarted || (isLast && !hasAnswered)))
          this.#fallBackToEventLoop(error);
        else if (isLast || (!hasProcessFailed && database.log.isAttached())) throw error;
        else await this.#pauseAfter(error, count);
      } finally {
        this.step = undefined;
        timing.end(this.#instance, span.to);
      }
    }
    return false;
  }

  #pauseAfter(error: unknown, count: number): Promise<void> {
    const fields = { partitionId: this.#instance.partitionId, reason: (error as Error).message };
    this.#instance.observe?.({ level: 'warn', name: 'migration-interrupted', fields });
    return sleep(systemClock, doubled(migratorLimits.pauseMs, count - 1));
  }

  #fallBackToEventLoop({ message: reason }: ProcessFailure): void {
    this.#hasStartFailed = true;
    const fields = { partitionId: this.#instance.partitionId, reason };
    this.#instance.observe?.({ level: 'warn', name: 'migration-without-process', fields });
  }

  async #tryInline(database: Opened, checks: DryRunChecks, isUnchecked: boolean): Promise<void> {
    const { to } = checks.span;
    const { connection, log, checkpoints } = database;
    // The write-ahead log sets `writePause` while this connection must not write.
    while (log.writePause !== undefined) await log.writePause;
    database.transaction.commit();
    // A transaction that is still open belongs to a split or merge.
    if (connection.raw.isTransaction) throw databaseChangedError();
    try {
      runAndReportIfSlow(this.#instance, { kind: 'migration', name: String(to) }, () =>
        tryVersion(database, to, dryRunStages(checks, { isCopy: false }), isUnchecked),
      );
    } catch (error) {
      this.#file.noteFailure(connection);
      throw error;
    } finally {
      if (connection.failure === undefined) checkpoints.noteRollback();
    }
  }

  async #whenWritable<Result>(write: () => Result): Promise<Result> {
    while (this.#file.created().log.writePause !== undefined)
      await this.#file.created().log.writePause;
    return write();
  }

  #withStub<Result>(standIn: StandIn, apply: () => Result): Result {
    this.migrationStub = standIn;
    try {
      return apply();
    } finally {
      this.migrationStub = undefined;
    }
  }

  #holdQueries(): () => void {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#instance.restoring = promise;
    return () => {
      this.#instance.restoring = undefined;
      resolve();
    };
  }

  #kindsOf({ from, to }: Span): MigrationKind[] {
    return versionsBetween(this.#versions, from, to).map((version) => this.kindOf(version));
  }

  #isInline(span: Span): boolean {
    return this.#kindsOf(span).includes('blocking');
  }

  /** A temporary database belongs to a test, and gets no process. */
  #wantsProcess(): boolean {
    const { directory, isRealTime } = this.#instance.home ?? {};
    return directory !== undefined && isRealTime === true && !this.#hasStartFailed;
  }
}

function databaseChangedError(): Error {
  return new UntypedKommanderError('the database has changed during the dry run; try again', {
    code: 'PARTITION_BUSY',
  });
}
