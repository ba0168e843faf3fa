// The public types of a queue.

import type { RecipeWriteOptions } from '../calls/context.ts';
import type { PatienceOptions } from '../calls/state-waits.ts';
import type { Lease } from '../leases/lease.ts';
import type { BackoffOptions, ReadOptions, WaitOptions } from '../library.ts';

/** How often a job that fails is tried again, and after which pauses. */
export interface RetryOptions extends BackoffOptions {
  /** How often a job is tried before it has failed permanently: 1 … 1_000_000 (default 10). */
  readonly attempts?: number | undefined;
}

/** When and how often a job runs. `attempts` and `backoff` override those of the worker. */
export interface PushOptions extends RecipeWriteOptions, RetryOptions {
  /** The job is ready only after these milliseconds, at most ten years. */
  readonly delayMs?: number | undefined;
  /**
   * 1 to 256 characters. Until the job is done or removed, a push with the same `uniqueId` adds
   * nothing, and resolves with the id of this job.
   */
  readonly uniqueId?: string | undefined;
}

/** One attempt at a job. Its `signal` is aborted if the lease is lost. */
export interface RunningJob<Value> extends Pick<Lease, 'token' | 'signal' | 'isHeld'> {
  /** What `push` returned. */
  readonly id: number;
  readonly value: Value;
  /** 1 when the job is taken for the first time. */
  readonly attempt: number;
}

/** A job from `take`. `release` puts it at the end of the queue, unless it has ended. */
export interface Job<Value> extends RunningJob<Value>, Lease {
  /**
   * Removes the job permanently. Further calls of `done` and `fail` get the same answer. After an
   * error the lease is no longer renewed.
   *
   * @throws LEASE_LOST the job has returned to the queue; as `replicate`
   */
  done(options?: WaitOptions): Promise<void>;
  /** Ends the attempt as if a handler of `work` had thrown `error`. @throws as `done` */
  fail(error: unknown, options?: WaitOptions): Promise<void>;
}

/** A job whose last attempt has failed. */
export interface FailedJob<Value> extends Pick<RunningJob<Value>, 'id' | 'value' | 'attempt'> {
  readonly uniqueId: string | undefined;
  /** The first 1,024 characters of the last error's text. */
  readonly error: string;
  /** Milliseconds since 1970. */
  readonly failedAtMs: number;
}

/** Selects one page of the lists `failed` and `jobs`. */
export interface FailedOptions extends ReadOptions {
  /** How many jobs are left out at the start (default 0). */
  readonly offset?: number;
  /** 1 … 1_000 (default 100). The list also ends after 1 Mi characters of values. */
  readonly limit?: number;
}

/**
 * A `ready` job waits for a worker, a `taken` one has one, a `delayed` one waits for its time, and
 * a `failed` one has no attempt left.
 */
export type JobState = 'ready' | 'taken' | 'delayed' | 'failed';

/** A job as it is stored. Times are milliseconds since 1970. */
export interface JobStatus<Value = unknown> {
  readonly id: number;
  readonly value: Value;
  readonly uniqueId?: string;
  readonly state: JobState;
  /** How often it was taken. */
  readonly attempt: number;
  /** When a delayed job becomes ready. */
  readonly dueMs?: number;
  /** Who has a taken job: the id of a node, or the `owner` of a client. */
  readonly owner?: string;
  /** `error` and `failedAtMs` are as in a `FailedJob`. */
  readonly error?: string;
  readonly failedAtMs?: number;
}

/** One queue in the list of all queues, with its counts of jobs. */
export interface QueueStatus extends QueueCounts {
  readonly name: string;
  readonly isPaused: boolean;
  /**
   * Since when the first ready job has waited, in milliseconds since 1970. A replica that has begun
   * with a snapshot counts from then.
   */
  readonly readySinceMs: number | undefined;
}

/** The job is done when the handler returns or resolves. An error fails the attempt. */
export type JobHandler<Value> = (job: RunningJob<Value>) => unknown;

/** How many jobs `work` runs at once, and what it does when one fails. */
export interface WorkOptions<Value = unknown> extends RetryOptions {
  /** How many handlers run at one time: 1 … 10_000 (default 1). */
  readonly concurrency?: number;
  /**
   * Gets what a handler throws, with its job, and, without a job, errors in reaching the queue. The
   * worker continues. By default, only the second kind becomes a warning.
   */
  readonly onError?: (error: unknown, job?: RunningJob<Value>) => void;
}

/** What `work` returns. It takes jobs and runs their handler until it is stopped. */
export interface QueueWorker extends AsyncDisposable {
  /**
   * Takes no more jobs, and resolves when those that it has are finished and reported. After
   * `timeoutMs` (default 30_000), or when `signal` is aborted, it aborts their signals instead and
   * lets their lease expire. Idempotent.
   */
  stop(options?: PatienceOptions): Promise<void>;
}

/** How many jobs wait for a worker, and how many have one. */
export interface QueueSize {
  readonly ready: number;
  readonly taken: number;
}

/** How many jobs a queue has in each state. */
export interface QueueCounts extends QueueSize {
  /** Jobs that wait for the end of their delay or back-off. */
  readonly delayed: number;
  readonly failed: number;
}

/**
 * Jobs that any node or client can add and work on. A job whose worker dies goes to another, so a
 * handler may run more than once.
 */
export interface Queue<Value> {
  /**
   * Adds a value of JSON at the end, and resolves with its id.
   * @throws STATE_FULL, MACHINE_VERSION, and as `replicate`
   */
  push(value: Value, options?: PushOptions): Promise<number>;
  /** Runs `handler` for each job, until it is stopped. @throws INVALID_ARGUMENT, NODE_CLOSED */
  work(handler: JobHandler<Value>, options?: WorkOptions<Value>): QueueWorker;
  /** Waits for the first job. @throws WAIT_TIMEOUT, ABORTED, NODE_CLOSED, QUEUE_FULL */
  take(options?: PatienceOptions): Promise<Job<Value>>;
  /** Resolves with undefined if no job is ready. @throws STATE_FULL, and as `replicate` */
  tryTake(options?: WaitOptions): Promise<Job<Value> | undefined>;
  /** `ready` is 0 while the queue is paused, unlike that of `counts`. */
  size(options?: ReadOptions): Promise<QueueSize>;
  counts(options?: ReadOptions): Promise<QueueCounts>;
  /** The jobs that have failed permanently, in the order in which they did. */
  failed(options?: FailedOptions): Promise<FailedJob<Value>[]>;
  /** Gives a failed job all its attempts again. Resolves with whether there was such a job. */
  retryFailed(id: number, options?: RecipeWriteOptions): Promise<boolean>;
  /** Resolves with whether there was such a job. */
  removeFailed(id: number, options?: RecipeWriteOptions): Promise<boolean>;
  /** The jobs in one state; ready ones in their order. `offset` is at most 100_000. */
  jobs(state: JobState, options?: FailedOptions): Promise<JobStatus<Value>[]>;
  /** The job with this id, or with this text as its `uniqueId`. Undefined once it is done. */
  find(id: number | string, options?: ReadOptions): Promise<JobStatus<Value> | undefined>;
  /** Removes a job unless it is taken. Resolves with whether it did. */
  cancel(id: number, options?: RecipeWriteOptions): Promise<boolean>;
  /** Makes a delayed job ready now. Resolves with whether there was such a job. */
  promote(id: number, options?: RecipeWriteOptions): Promise<boolean>;
  /**
   * Hands out no job until `resume`. Taken jobs go on, and so do pushes. Resolves with false if the
   * queue was paused already.
   */
  pause(options?: RecipeWriteOptions): Promise<boolean>;
  /** Resolves with whether the queue was paused. */
  resume(options?: RecipeWriteOptions): Promise<boolean>;
  /**
   * Removes the jobs that are ready or delayed, and resolves with their number. A long queue takes
   * several writes, each with these options.
   */
  drain(options?: WaitOptions): Promise<number>;
}
