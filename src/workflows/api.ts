// The public types of what `openWorkflows` returns.

import type { Workflow } from './definition.ts';
import type { RunStatus } from './service/state.ts';
import type { RunCounts, RunDetails, RunSummary } from './service/views.ts';

/** How long a call waits for the end of a run. */
export interface WaitOptions {
  /** Ends the wait with WAIT_TIMEOUT; the run continues. Default: none. */
  readonly timeoutMs?: number | undefined;
  /** Ends the wait with ABORTED; the run continues. */
  readonly signal?: AbortSignal | undefined;
}

/** The options of the calls that start a run. */
export interface StartOptions {
  /**
   * Up to 256 characters. Until the workflow's `idLifetime` has passed since the end of a run with
   * this id, a start with the same input starts nothing. Default: a new UUID.
   */
  readonly id?: string | undefined;
}

/** Selects the runs of a list. */
export interface ListOptions {
  readonly workflow?: string | undefined;
  readonly status?: RunStatus | undefined;
  /** Only the runs with `isUnsettled`, which need an administrator's attention. */
  readonly unsettled?: boolean | undefined;
  /** 1 … 1,000. Default: 100. */
  readonly limit?: number | undefined;
  /** The `cursor` of the last run of the page before. */
  readonly before?: string | undefined;
}

/** The options of `work`. */
export interface WorkerOptions {
  /** How many runs it works on at one time: 1 … 10,000. Waiting runs do not count. Default: 100. */
  readonly concurrency?: number;
  /**
   * Milliseconds of silence after which other workers take its runs: 2,000 … 3,600,000. A step may
   * take any time, unless it blocks the process. Default: 6,000.
   */
  readonly leaseMs?: number;
  /**
   * Gets the error of each failed attempt, and the reason why a run has failed, is stuck or has
   * lost its lease. If the service cannot be reached, it gets that error without a `run`. The
   * worker continues. By default, bugs and the worker's own problems become process warnings.
   */
  readonly onError?: (
    error: unknown,
    run?: { readonly workflow: string; readonly id: string; readonly step?: string | undefined },
  ) => void;
}

/** What `work` returns. It takes runs and executes their steps until it is stopped. */
export interface Worker {
  /**
   * Begins no further step, waits for those that run, and hands its runs to other workers. After
   * `timeoutMs` (default: 30,000) it aborts the steps instead, and their runs go on when the lease
   * ends. Unless `timeoutMs` is given, it also aborts them as soon as its node has lost its quorum.
   */
  stop(options?: { readonly timeoutMs?: number }): Promise<void>;
}

/** A workflow, or its name. */
type WorkflowOrName<Input = never, Result = unknown> = Workflow<Input, Result> | string;

type Given<Input, Options> = undefined extends Input
  ? [input?: Input, options?: Options]
  : [input: Input, options?: Options];

/**
 * What `openWorkflows` returns: starts, watches and runs workflows. A call that names a run fails
 * with COMMAND_REFUSED and the refusal NO_SUCH_RUN if none is kept.
 */
export interface Workflows extends AsyncDisposable {
  /** Starts a worker. Start one in every process that is to share the work. */
  work(workflows: readonly Workflow[], options?: WorkerOptions): Worker;
  /**
   * Resolves with the run's id once the start is durable.
   *
   * @throws COMMAND_REFUSED with the refusal OTHER_INPUT: a run has this id and another input; or
   * TOO_MANY_UNSETTLED: unsettled runs fill their room in memory, until some are removed
   */
  start<Input = unknown>(
    workflow: WorkflowOrName<Input>,
    ...given: Given<NoInfer<Input>, StartOptions>
  ): Promise<string>;
  /** `start` and `result` in one. */
  run<Input = unknown, Result = unknown>(
    workflow: WorkflowOrName<Input, Result>,
    ...given: Given<NoInfer<Input>, StartOptions & WaitOptions>
  ): Promise<Result>;
  /**
   * Waits for the end of a run. @throws WORKFLOW_FAILED, WAIT_TIMEOUT, ABORTED, RESULT_UNAVAILABLE
   */
  result<Result>(
    workflow: WorkflowOrName<never, Result>,
    id: string,
    options?: WaitOptions,
  ): Promise<Result>;
  /**
   * Gives data to one `waitFor` or `waitForAny`. A run gets its signals in the order in which they
   * were accepted. A signal with the name and `idempotencyKey` of one of the run's last 10,000 is
   * ignored.
   *
   * @throws COMMAND_REFUSED with RUN_ENDED or TOO_MANY_SIGNALS
   */
  signal(
    workflow: WorkflowOrName,
    id: string,
    name: string,
    data?: unknown,
    options?: { readonly idempotencyKey?: string | undefined },
  ): Promise<void>;
  /**
   * Makes a run stop its children, undo its steps (run their compensations) and end. With `force`,
   * it ends at once, without undos and without a worker. Resolves with false if it had ended
   * already.
   */
  cancel(
    workflow: WorkflowOrName,
    id: string,
    options?: { readonly force?: boolean },
  ): Promise<boolean>;
  /**
   * Lets a failed or stuck run continue. The step that failed and those that were undone run again.
   * If an undo has failed, only that undo runs again. For a run that waits for something that a
   * recovery may have lost, or that was restored, it only clears `isUnsettled`; with `force`, it
   * does so for any run that is under way. Resolves with true in these cases, and otherwise false.
   *
   * @throws COMMAND_REFUSED with RETRY_UNSAFE: the retry could forget or repeat an effect, or would
   * keep something that came after an undone step. `force` retries all the same
   */
  retry(
    workflow: WorkflowOrName,
    id: string,
    options?: { readonly force?: boolean },
  ): Promise<boolean>;
  /** Deletes a run, and frees its id. Resolves with false if it has not ended. */
  remove(workflow: WorkflowOrName, id: string): Promise<boolean>;
  /** A run with its steps; undefined if none is kept. */
  inspect(workflow: WorkflowOrName, id: string): Promise<RunDetails | undefined>;
  /** Lists runs, newest first. It looks at all runs, so call it rarely if there are very many. */
  list(options?: ListOptions): Promise<RunSummary[]>;
  /** How many runs each workflow has in each status. */
  counts(): Promise<RunCounts[]>;
  /**
   * Replays all unfinished runs with these workflows, and also the completed children that they may
   * undo. Returns the runs that would be stuck or fail, or whose calls and children were sent with
   * other inputs than this code gives them, or whose cancellation would skip a new undo. Each has
   * the reason as its `error`. It runs no step, and writes nothing.
   */
  check(workflows: readonly Workflow[]): Promise<RunSummary[]>;
  /** Stops the workers, and ends all waits with NODE_CLOSED. Call it before you close the node. */
  close(options?: { readonly timeoutMs?: number }): Promise<void>;
}
