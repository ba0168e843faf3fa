// A workflow as the application writes it, and what its function is given.

import * as v from 'valibot';
import type { Duration } from '../base/durations.ts';
import { ownOptions } from '../base/own-options.ts';
import type { CallOf, Refusal } from '../index.ts';
import { aDuration, aFunction, checkOptions, msOf, whole } from './options.ts';
import { type Start, stepName, workflowName, workflowNames } from './service/inputs.ts';
import { serviceName, tokenKeyOf } from './service/state.ts';
import { invalid } from './service/values.ts';

export type { Duration };

/** What the function of a step, or of its undo (its compensation), gets. */
export interface StepContext {
  /**
   * The same in every attempt and on every worker. Pass it to the system that the step calls, so
   * that this system can ignore a duplicate.
   */
  readonly idempotencyKey: string;
  /**
   * Aborted at the timeout, when the worker has lost the run, and when the run ends without waiting
   * for the step.
   */
  readonly signal: AbortSignal;
  /** Counts from 1. An attempt that was lost with its worker does not count. */
  readonly attempt: number;
}

/** The options of `flow.step`. */
export interface StepOptions<Result = unknown> {
  /** How often the step is tried: 1 … 10,000. Default: 5. */
  readonly attempts?: number;
  /** The wait after the first failed attempt. It doubles, up to an hour. Default: `'1s'`. */
  readonly backoff?: Duration;
  /** Whether an error deserves another attempt. Default: every error does. */
  readonly retryIf?: (error: unknown) => boolean;
  /** After this time an attempt has failed with WAIT_TIMEOUT. Default: none. */
  readonly timeout?: Duration;
  /**
   * Runs, with the same options, if the step has succeeded and the run then fails or is cancelled.
   * A cancellation does not abort such a step, because its outcome would be unknown. If the step
   * succeeds only after its timeout, the undo runs then.
   */
  readonly undo?: (result: Result, context: StepContext) => unknown;
  /**
   * Lets the step call commands of services. Set it only if repeating those calls does no
   * harm.
   */
  readonly idempotent?: boolean;
}

type AnyCommand<Input = never> = (state: never, input: Input, context: never) => unknown;
type GivenOf<Command> = CallOf<{ only: Command }>['input'];
type ResultOf<Command extends AnyCommand> = Exclude<ReturnType<Command>, Refusal>;

/** One of the signals that `Signals` names, with its data. */
type Received<Signals> = {
  [Name in keyof Signals]: { readonly signal: Name; readonly data: Signals[Name] };
}[keyof Signals];

/**
 * What the body of a workflow gets, to run steps and to wait. Each call needs a name of its own
 * within the run, of up to 200 characters.
 */
export interface Flow {
  /** The id of the run. */
  readonly id: string;
  /**
   * Runs `work` at least once, and stores its result. After its last attempt, it rejects with an
   * error that has the `name`, `message`, `code` and other plain properties of the one that was
   * thrown.
   */
  step<Result>(
    this: void,
    name: string,
    work: (context: StepContext) => Result,
    options?: StepOptions<Awaited<Result>>,
  ): Promise<Awaited<Result>>;
  /** Waits for a duration, or until a time. It takes no worker meanwhile. */
  sleep(this: void, name: string, until: Duration | Date): Promise<void>;
  /**
   * Resolves with the data of the next signal that has this name, or the name in the option
   * `signal`. The signal may have come before the wait began. To wait for one of several signals,
   * use `waitForAny` and not `Promise.race`.
   *
   * @throws WAIT_TIMEOUT
   */
  waitFor<Data = unknown>(
    this: void,
    name: string,
    options?: { readonly timeout?: Duration; readonly signal?: string },
  ): Promise<Data>;
  /**
   * Takes the oldest signal that has one of these names (at most 100), and leaves all others
   * unread. The signal may have come before the wait began. Resolves with undefined if none has
   * come within `timeout`, or by that `Date`. `Signals` gives each name the type of its data.
   */
  waitForAny<Signals extends object = Record<string, unknown>>(
    this: void,
    name: string,
    signals: readonly (keyof NoInfer<Signals> & string)[],
  ): Promise<Received<Signals>>;
  waitForAny<Signals extends object = Record<string, unknown>>(
    this: void,
    name: string,
    signals: readonly (keyof NoInfer<Signals> & string)[],
    options: { readonly timeout?: Duration | Date },
  ): Promise<Received<Signals> | undefined>;
  /**
   * Runs a command such as `wallet.commands.withdraw` exactly once, and gives its result. The
   * service needs a `name`. `undo` is a command that gets the input with which `command` has run.
   *
   * @throws COMMAND_REFUSED with the code in `details.refusal`, and the details as `cause`
   * @throws COMMAND_FAILED the command has thrown
   */
  call<Command extends AnyCommand>(
    this: void,
    name: string,
    command: Command,
    input: GivenOf<Command>,
    options?: { readonly undo?: AnyCommand<GivenOf<Command>> },
  ): Promise<ResultOf<Command>>;
  /**
   * Starts a run of another workflow, and gives its result. It is cancelled if this run stops
   * first. With `undo: true`, a child that has completed runs its own undos when this run undoes
   * its steps.
   *
   * @throws WORKFLOW_FAILED with the child's error as `cause`
   */
  child<Input, Result>(
    this: void,
    name: string,
    workflow: Workflow<Input, Result>,
    input: NoInfer<Input>,
    options?: { readonly undo?: boolean },
  ): Promise<Result>;
  /**
   * Calls `each` for every item, and gives the results in their order. Up to `concurrency` items
   * are under way at one time (1 … 1,000; default: 10). After an error, no further item begins.
   */
  map<Item, Result>(
    this: void,
    items: Iterable<Item>,
    each: (item: Item, index: number) => Result,
    options?: { readonly concurrency?: number },
  ): Promise<Awaited<Result>[]>;
  /**
   * Begins the function again with this input and an empty history, so that a loop can go on for
   * ever. The run keeps its id and its unread signals. Its steps so far will never be undone.
   */
  continueAsNew(this: void, input?: unknown): Promise<never>;
  /**
   * Sets the run's `progress`, which `inspect` and the query `published` show. Call it between
   * steps or within one.
   */
  publish(this: void, progress: unknown): void;
  /**
   * Guards a step that a deployment has added. True if this run had already passed this point of
   * the function before the code had a step with this name; the run must then skip the step.
   * Further calls with this name give the same answer.
   */
  hasPassed(this: void, name: string): boolean;
}

/** The first argument of `defineWorkflow`. */
export interface WorkflowOptions<Input = never> {
  /** Identifies the workflow's runs, so it must stay the same. */
  readonly name: string;
  /** How many runs may have begun and not ended, in the whole cluster. Default: any number. */
  readonly concurrency?: number;
  /** Gives each key, such as a customer, a `concurrency` of its own. Up to 200 characters. */
  readonly concurrencyKey?: (input: Input) => string;
  /**
   * For at least how long after a run's end its id prevents a second start. A start that gives only
   * the workflow's name uses the default. Default: `'7d'`.
   */
  readonly idLifetime?: Duration;
  /** The names of steps and waits that unfinished runs may have, but the code no longer has. */
  readonly removed?: readonly string[];
}

/** What `defineWorkflow` returns. Pass it to `start` and to `work`. */
export interface Workflow<Input = never, Result = unknown> extends WorkflowOptions<Input> {
  readonly kind: 'workflow';
  readonly body: (flow: Flow, input: Input) => Promise<Result>;
  /** The input with which a command starts a run, by sending `workflowMachine.commands.start`. */
  readonly starting: (id: string, input: Input) => Start;
  /** The options of `createToken` for reading what one run publishes, and nothing else. */
  readonly reading: (id: string) => { readonly service: string; readonly read: string[] };
}

/**
 * Defines a workflow. `body` runs again whenever another worker resumes a run, so all I/O, and
 * the random functions of `crypto`, belong in its steps.
 *
 * @throws INVALID_OPTION, INVALID_ARGUMENT
 */
export function defineWorkflow<Input = void, Result = void>(
  nameOrOptions: string | WorkflowOptions<Input>,
  body: (flow: Flow, input: Input) => Promise<Result>,
): Workflow<Input, Result> {
  const options =
    typeof nameOrOptions === 'string'
      ? { name: nameOrOptions }
      : ownOptions(nameOrOptions, [
          'name',
          'concurrency',
          'concurrencyKey',
          'idLifetime',
          'removed',
        ]);
  if (typeof body !== 'function' || options?.name === undefined)
    throw invalid('defineWorkflow takes a name, or options with a name, and then a function');
  checkOptions('a workflow', options, {
    name: [workflowName, workflowNames],
    concurrency: whole(1, 1_000_000),
    concurrencyKey: aFunction,
    idLifetime: aDuration,
    removed: [v.array(stepName), 'a list of names'],
  });
  if (options.concurrencyKey !== undefined && options.concurrency === undefined)
    throw invalid(`the workflow ${options.name} has concurrencyKey, so it needs concurrency too`);
  const { name, idLifetime } = options;
  const lifetime = idLifetime === undefined ? {} : { idLifetimeMs: msOf(idLifetime) };
  const starting = (id: string, input: Input): Start => ({
    workflow: name,
    id,
    input,
    ...lifetime,
  });
  const reading: Workflow['reading'] = (id) => ({
    service: serviceName,
    read: [tokenKeyOf({ workflow: options.name, id })],
  });
  return Object.freeze({ ...options, kind: 'workflow', body, starting, reading });
}

/** Workflows by their names, which must differ. @throws INVALID_ARGUMENT */
export function byName(workflows: readonly Workflow[]): Map<string, Workflow> {
  if (!Array.isArray(workflows) || !workflows.every((each: Workflow) => each?.kind === 'workflow'))
    throw invalid('give a list of results of defineWorkflow');
  const named = new Map(workflows.map((each: Workflow) => [each.name, each]));
  const duplicate = workflows.find((each: Workflow) => named.get(each.name) !== each) as Workflow;
  if (duplicate !== undefined) throw invalid(`two workflows have the name ${duplicate.name}`);
  return named;
}
