// The types of a cron schedule: its replicated state, the view that its callers get, and the steps
// that they write. A caller is a process that has registered the schedule's task. Field names are
// part of snapshots and of the log.

/** One attempt to run the task for a due time. Times are milliseconds since 1970. */
export interface ScheduleRun {
  readonly dueMs: number;
  /** 1, or more if the run repeats one that was interrupted. */
  readonly attempt: number;
  readonly token: number;
  readonly nodeId: string;
  readonly startedMs: number;
}

/** A run of a scheduled task that is over, and how it has ended. */
export interface EndedRun extends ScheduleRun {
  /** `interrupted`: the run has lost its lease, or has thrown after its signal was aborted. */
  readonly outcome: 'succeeded' | 'failed' | 'interrupted';
  /** Absent if the run was interrupted. */
  readonly endedMs?: number;
  /** The beginning of what a failed task has thrown. */
  readonly error?: string;
}

export interface StoredSchedule {
  readonly cron: string;
  readonly timeZone: string;
  /** The index of the entry that made the last change. */
  revision: number;
  /** The timestamp of that entry, which is "now" for the callers. */
  nowMs: number;
  /** Every due time up to this one has been begun or skipped. */
  throughMs: number;
  /** The first due time after `throughMs`. Undefined until a caller has computed it. */
  nextMs: number | undefined;
  /**
   * When a caller with another cron expression challenged this one. Unless a caller of this
   * expression answers in time, the other replaces it.
   */
  doubtedMs: number | undefined;
  /** The runs without an outcome. One whose lease has ended was interrupted. */
  runs: readonly ScheduleRun[];
  last: EndedRun | undefined;
}

/** @internal */
export interface ScheduleView extends Readonly<Omit<StoredSchedule, 'runs'>> {
  readonly name: string;
  readonly running: readonly ScheduleRun[];
  readonly interrupted: readonly ScheduleRun[];
}

export type Definition = Pick<ScheduleView, 'name' | 'cron' | 'timeZone'>;

/** What a caller has decided for one revision. */
export interface Step {
  readonly throughMs: number;
  readonly nextMs: number;
  /** The token of an interrupted run, which this step repeats or gives up. */
  readonly replaces?: number | undefined;
  /** The due time of the run that begins, if any. */
  readonly dueMs?: number | undefined;
}

/** The runs of one schedule at one time. */
export const runsMax = 100;
