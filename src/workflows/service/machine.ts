// Defines the replicated service that stores workflow runs. Its keys are shards of runs. It knows
// nothing of the workflows' code, so that deployments of workflows need no version of it.

import { command, defineMachine, query, type Refusal } from '../../index.ts';
import { markBuffers } from '../buffers.ts';
import { abandon, release, startChild, undoChild } from './children.ts';
import { hasRule } from './earlier/rules.ts';
import { healthOf } from './health.ts';
import { type Forcible, inputs, type Retry, version3Inputs } from './inputs.ts';
import type { Entering, Leaving } from './messages.ts';
import { releasePlace, requestPlace } from './places.ts';
import { ofRun, queries, timelineQuery } from './queries.ts';
import { confirmPlace, type Recovered, recovered } from './recovery.ts';
import { planShedding, type Shedding, shed, sheddableSizesOf } from './retention.ts';
import { makeRoom, planRoom, type RoomTask, roomFactsOf } from './room-step.ts';
import { cancel, freeRunId, retry, start } from './run-commands.ts';
import { runAt, sweep, withOpenRuns } from './shard-runs.ts';
import { relist, signal, signalOnce } from './signals.ts';
import {
  type Context,
  events,
  keyOf,
  type Run,
  type RunName,
  type State,
  serviceName,
  serviceVersion,
  shardIn,
  shardOf,
  type Turn,
} from './state.ts';
import { byName, byRun, byShard } from './v1/keys.ts';
import { firstDefinition } from './v1/machine.ts';
import { publishedOf } from './views.ts';
import { answer, onTimerDue, reply } from './waits.ts';
import { check, late, renew, review, save, take } from './worker-commands.ts';

/**
 * These carry on runs that were accepted, so neither an overload by other commands nor a full
 * memory must stop them.
 */
export const workerCommands = ['take', 'save', 'late', 'renew', 'review', 'relist'] as const;

type Handler<Input, Result> = (state: State, input: Input, context: Context) => Result;

/** The versions of this service come with Kommander's releases, and not with the application's. */
const releaseTag: object = { [Symbol.for('kommander.workflows')]: true };
/** After a recovery, the lost messages run again, and then this command runs in every shard. */
const recoveryTag: object = { [Symbol.for('kommander.afterRecovery')]: 'recovered' };
/** While a node's memory is full, the node has the service drop ended runs. */
const sheddingTag: object = {
  [Symbol.for('kommander.shedding')]: {
    sizesOf: sheddableSizesOf,
    plan: planShedding,
    command: 'shed',
  },
};
/** The node tells the service how much memory its runs may take. */
const roomTag: object = {
  [Symbol.for('kommander.room')]: { factsOf: roomFactsOf, plan: planRoom, command: 'makeRoom' },
};

function commandsOf(version: number) {
  const versionInputs = hasRule(version, 'hasVersion3Inputs') ? version3Inputs : inputs;

  function inShard<Input, Result>(
    work: (turn: Turn, input: Input) => Result,
  ): Handler<Input, Result> {
    return (state, input, context) => {
      const turn = { shard: shardIn(state, context.key), state, context, version };
      return withOpenRuns(turn, () => work(turn, input));
    };
  }

  /** For a command whose answer has values of the application. */
  function withValues<Input, Result>(
    work: (turn: Turn, input: Input) => Result,
  ): Handler<Input, Result> {
    return inShard((turn, input: Input) => markBuffers(work(turn, input)));
  }

  function withRun<Input extends RunName, Result>(
    work: (turn: Turn, run: Run, input: Input) => Result,
  ): Handler<Input, Result | Refusal<'NO_SUCH_RUN', undefined>> {
    return inShard((turn, input: Input) => {
      const run = runAt(turn.shard, keyOf(input));
      return run === undefined ? turn.context.refuse('NO_SUCH_RUN') : work(turn, run, input);
    });
  }

  const ofVersion4 = { relist: command(inputs.relist, inShard(relist)) };
  const ofVersion6 = { shed: command({ key: ({ key }: Shedding) => key }, inShard(shed)) };
  const ofVersion7 = { makeRoom: command({ key: ({ key }: RoomTask) => key }, inShard(makeRoom)) };
  const commands = {
    ...((hasRule(version, 'reportsUnlistedSignals') ? ofVersion4 : {}) as typeof ofVersion4),
    ...((hasRule(version, 'shedsRuns') ? ofVersion6 : {}) as typeof ofVersion6),
    ...((hasRule(version, 'keepsWithinRoom') ? ofVersion7 : {}) as typeof ofVersion7),
    start: command(inputs.start, withValues(start)),
    signal: command(inputs.signal, withRun(signal)),
    signalOnce: command(inputs.signalOnce, withRun(signalOnce)),
    cancel: command({ ...inputs.forcible, frees: true }, withRun<Forcible, boolean>(cancel)),
    retry: command(
      versionInputs.retry,
      withRun((turn, run, given: Retry) => retry(turn, run, given)),
    ),
    remove: command({ ...inputs.named, frees: true }, inShard(freeRunId)),
    take: command(inputs.take, withValues(take)),
    save: command(versionInputs.save, withValues(save)),
    late: command(inputs.late, inShard(late)),
    renew: command({ ...inputs.renew, frees: true }, inShard(renew)),
    review: command(inputs.review, inShard(review)),
    check: command({ key: (shard: string) => shard }, inShard(check)),
    sweep: command({ key: (shard: string) => shard }, inShard(sweep)),
    due: command({ key: byRun }, inShard(onTimerDue)),
    startChild: command({ key: byName }, inShard(startChild)),
    undoChild: command({ key: byName }, inShard(undoChild)),
    abandon: command({ key: byName }, inShard(abandon)),
    release: command({ key: byShard }, inShard(release)),
    answer: command({ key: byRun }, inShard(answer)),
    reply: command({ key: byRun }, inShard(reply)),
    enter: command({ key: ({ place }: Entering) => shardOf(place) }, inShard(requestPlace)),
    leave: command({ key: ({ place }: Leaving) => shardOf(place) }, inShard(releasePlace)),
    recovered: command({ key: ({ key }: Recovered) => key }, inShard(recovered)),
    confirmPlace: command({ key: byRun }, inShard(confirmPlace)),
  };
  // A worker's concurrency bounds them, and its runs must not wait behind the starts of new ones.
  for (const name of workerCommands)
    if (name in commands) Object.assign(commands[name], { _isUrgent: 'always' });
  return commands;
}

/** The versions from 2 on have the same state, and differ only in their commands. */
function definitionOf(version: number) {
  return {
    ...releaseTag,
    ...recoveryTag,
    ...(hasRule(version, 'shedsRuns') && sheddingTag),
    ...(hasRule(version, 'keepsWithinRoom') && roomTag),
    name: serviceName,
    version,
    initial: (): State => new Map(),
    keyed: true,
    events,
    publicEvents: ['ready', 'arrived', 'unlisted', 'ended'],
    // Events need not be kept for long: a listener that falls behind begins again with the query
    // `backlogs`.
    journal: { keptMs: 5_000 },
    health: healthOf,
    commands: commandsOf(version),
    queries: {
      ...queries,
      timeline: timelineQuery(version),
      published: query(inputs.published, ofRun(publishedOf)),
    },
  } as const;
}

const firstVersion = defineMachine({ ...firstDefinition, health: healthOf, queries });
const secondVersion = defineMachine({ ...definitionOf(2), previous: firstVersion });
const thirdVersion = defineMachine({ ...definitionOf(3), previous: secondVersion });
const fourthVersion = defineMachine({ ...definitionOf(4), previous: thirdVersion });
const fifthVersion = defineMachine({ ...definitionOf(5), previous: fourthVersion });
const sixthVersion = defineMachine({ ...definitionOf(6), previous: fifthVersion });
const machine = defineMachine({ ...definitionOf(serviceVersion), previous: sixthVersion });

/** @internal */
type Inferred = typeof machine;

/** The type of `workflowMachine`. The declarations of a module that exports it need this name. */
export interface WorkflowMachine extends Inferred {}

/** Give it to every node, under the name `workflows` in the option `machines`. */
export const workflowMachine: WorkflowMachine = machine;
