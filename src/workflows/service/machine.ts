// The service that keeps the runs. It knows nothing of their code, so that deployments of workflows
// need no version of it.

import { command, defineMachine, query, type Refusal, unchecked } from '../../index.ts';
import { healthOf } from './health.ts';
import { inputs, listing } from './inputs.ts';
import {
  type Answer,
  answerIn,
  type ChildStart,
  type Entering,
  enter,
  type Leaving,
  leave,
} from './messages.ts';
import { abandon, cancel, remove, retry, signal, start } from './operating.ts';
import {
  type Address,
  type Context,
  events,
  keyOf,
  type Run,
  type RunName,
  type State,
  serviceName,
  shardIn,
  shardOf,
  type Turn,
} from './state.ts';
import {
  added,
  type Backlog,
  backlogsOf,
  countsOf,
  detailsOf,
  endingOf,
  listOf,
  newest,
  pageOf,
  scriptOf,
} from './views.ts';
import { answer, check, due, renew, review, save, take } from './working.ts';

type Handler<Input, Result> = (state: State, input: Input, context: Context) => Result;

function inShard<Input, Result>(
  work: (turn: Turn, input: Input) => Result,
): Handler<Input, Result> {
  return (state, input, context) => work({ shard: shardIn(state, context.key), context }, input);
}

function withRun<Input extends RunName, Result>(
  work: (turn: Turn, run: Run, input: Input) => Result,
): Handler<Input, Result | Refusal<'NO_SUCH_RUN', undefined>> {
  return (state, input, context) => {
    const run = runIn(state, keyOf(input));
    if (run === undefined) return context.refuse('NO_SUCH_RUN');
    return work({ shard: shardIn(state, context.key), context }, run, input);
  };
}

function runIn(state: State, key: string): Run | undefined {
  return state.get(shardOf(key))?.runs.get(key);
}

function ofRun<View>(view: (run: Run) => View): (state: State, name: RunName) => View | undefined {
  return (state, name) => {
    const run = runIn(state, keyOf(name));
    return run && view(run);
  };
}

const machine = defineMachine({
  name: serviceName,
  initial: (): State => new Map(),
  keyed: true,
  events,
  publicEvents: ['ready', 'arrived', 'ended'],
  // A listener that falls behind begins again with the state.
  journal: { keptMs: 5_000 },
  health: healthOf,
  commands: {
    start: command(inputs.start, inShard(start)),
    signal: command(inputs.signal, withRun(signal)),
    cancel: command({ ...inputs.cancel, frees: true }, withRun(cancel)),
    retry: command(inputs.named, withRun(retry)),
    remove: command({ ...inputs.named, frees: true }, withRun(remove)),
    take: command(inputs.take, inShard(take)),
    save: command(inputs.save, inShard(save)),
    renew: command({ ...inputs.renew, frees: true }, inShard(renew)),
    review: command(inputs.review, inShard(review)),
    check: command({ key: (shard: string) => shard }, inShard(check)),
    due: command({ key: ({ run }: { run: string; name: string }) => shardOf(run) }, inShard(due)),
    startChild: command(
      { key: (child: ChildStart) => shardOf(keyOf(child)) },
      inShard((turn, child: ChildStart) => void start(turn, child)),
    ),
    abandon: command({ key: inputs.named.key }, inShard(abandon)),
    answer: command({ key: ({ run }: Answer) => shardOf(run) }, inShard(answer)),
    reply: command(
      { key: ({ run }: Address) => shardOf(run) },
      inShard((turn, to: Address) => answer(turn, answerIn(turn, to))),
    ),
    enter: command({ key: ({ place }: Entering) => shardOf(place) }, inShard(enter)),
    leave: command({ key: ({ place }: Leaving) => shardOf(place) }, inShard(leave)),
  },
  queries: {
    inspect: query(inputs.named, ofRun(detailsOf)),
    script: query(inputs.named, ofRun(scriptOf)),
    progress: query(
      inputs.named,
      ofRun((run) => ({ stamp: run.stamp, ending: endingOf(run) })),
    ),
    history: query(inputs.history, (state: State, { run: key, from }) => {
      const run = runIn(state, key);
      return run && { stamp: run.stamp, entries: pageOf(run, from) };
    }),
    list: query({ input: listing, combine: newest, public: true }, listOf),
    counts: query({ input: unchecked<object | void>(), combine: added, public: true }, countsOf),
    backlogs: query({ combine: (parts: Backlog[][]) => parts.flat(), public: true }, backlogsOf),
  },
});

type Inferred = typeof machine;

/** The type of `workflowMachine`. The declarations of a module that exports it need this name. */
export interface WorkflowMachine extends Inferred {}

/** Give it to every node, under the name `workflows` in the option `machines`. */
export const workflowMachine: WorkflowMachine = machine;
