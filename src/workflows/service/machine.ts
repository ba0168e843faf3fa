// The service that keeps the runs. It knows nothing of their code, so that deployments of workflows
// need no version of it.

import { command, defineMachine, type Refusal } from '../../index.ts';
import { healthOf } from './health.ts';
import { inputs } from './inputs.ts';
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
import { queries } from './queries.ts';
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
import { firstVersion } from './v1/machine.ts';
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

const machine = defineMachine({
  name: serviceName,
  version: 2,
  previous: firstVersion,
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
  queries,
});

type Inferred = typeof machine;

/** The type of `workflowMachine`. The declarations of a module that exports it need this name. */
export interface WorkflowMachine extends Inferred {}

/** Give it to every node, under the name `workflows` in the option `machines`. */
export const workflowMachine: WorkflowMachine = machine;
