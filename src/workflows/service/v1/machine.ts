// Version 1 of the service. Stored logs are replayed with the code of this folder, so what it
// computes must never change. Queries and findings write nothing, so `../machine.ts` adds those of
// the present version.

import { command, type Refusal } from '../../../index.ts';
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

/** The definition of version 1, without its queries and findings. */
export const firstDefinition = {
  name: serviceName,
  initial: (): State => new Map(),
  keyed: true,
  events,
  publicEvents: ['ready', 'arrived', 'ended'],
  // A listener that falls behind begins again with the state.
  journal: { keptMs: 5_000 },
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
} as const;
