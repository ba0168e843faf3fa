// What runs ask of other keys: the commands of services, child runs, and places under a limit of
// concurrency. All of it travels as messages, and so happens once.

import {
  type Address,
  type Entry,
  keyOf,
  limits,
  nameOf,
  type Run,
  type RunName,
  serviceName,
  shardOf,
  type Turn,
} from './state.ts';
import type { Problem } from './values.ts';
import { ownProblem, problemOf, stored } from './values.ts';

/** How a wait has ended. One that is `done` has an error if its result could not be sent. */
export interface Answer extends Address {
  readonly state: 'done' | 'failed';
  readonly value?: unknown;
  readonly error?: Problem | undefined;
}

export interface ChildStart extends RunName {
  readonly input: unknown;
  readonly parent: Address;
}

export interface Entering {
  readonly place: string;
  readonly limit: number;
  readonly from: Address;
}

export interface Leaving {
  readonly place: string;
  readonly run: string;
}

/** Sends what a new wait waits for. @returns why it cannot be sent */
export function sendFor(turn: Turn, run: Run, wait: Entry): Problem | undefined {
  const { name, kind, target = '', command = '', key = '', value: input } = wait;
  const from = { run: run.key, stamp: run.stamp, name };
  try {
    if (kind === 'call')
      turn.context.send({ service: target, command, key }, input, { onReply: 'reply', tag: from });
    else if (kind === 'child') {
      const child = { workflow: target, id: key };
      sendOwn(turn, 'startChild', keyOf(child), { ...child, input, parent: from });
    } else if (kind === 'place') {
      sendOwn(turn, 'enter', target, { place: target, limit: Number(input), from });
      run.place = target;
    }
    return undefined;
  } catch (error) {
    return ownProblem('INVALID_ARGUMENT', problemOf(error).message);
  }
}

/** Tells the parent, the children and the limit of a run that it has ended. */
export function sendEnd(turn: Turn, run: Run, waits: readonly Entry[]): void {
  const { key, parent, place, status, result, error } = run;
  for (const { kind, target: workflow = '', key: id = '' } of waits)
    if (kind === 'child') sendOwn(turn, 'abandon', keyOf({ workflow, id }), { workflow, id });
  if (place !== undefined) sendOwn(turn, 'leave', place, { place, run: key });
  run.place = undefined;
  if (parent === undefined) return;
  const answer = (outcome: Omit<Answer, keyof Address>): void =>
    sendOwn(turn, 'answer', parent.run, { ...parent, ...outcome });
  const what = status === 'failed' ? `has failed: ${error}` : 'was cancelled';
  const failure = ownProblem('WORKFLOW_FAILED', `the child ${nameOf(key).workflow} ${what}`);
  try {
    answer(
      status === 'completed'
        ? { state: 'done', value: result }
        : { state: 'failed', error: failure },
    );
  } catch {
    answer({ state: 'done', error: unavailable });
  }
}

const unavailable = ownProblem(
  'RESULT_UNAVAILABLE',
  'it has taken effect, but its result is not data, or is too large for a message',
);

/** The text of the error may differ between replicas, so no state has it. */
const thrown = ownProblem(
  'COMMAND_FAILED',
  "the command has thrown; the nodes' log event message-failed has its error",
);

/** Of the command that runs as `onReply`. */
export function answerIn({ context }: Turn, to: Address): Answer {
  const { refusal, result } = context;
  if (refusal === undefined) return { ...to, state: 'done', value: result };
  const { code, details } = refusal;
  if (code === 'RESULT_UNAVAILABLE') return { ...to, state: 'done', error: unavailable };
  if (code === 'COMMAND_FAILED') return { ...to, state: 'failed', error: thrown };
  const reason = code === 'INVALID_ARGUMENT' && typeof details === 'string' ? `: ${details}` : '';
  const error = ownProblem('COMMAND_REFUSED', `the command was refused: ${code}${reason}`, code);
  return { ...to, state: 'failed', error, value: details };
}

/** What the run can keep of an answer. The details of a refusal may hold errors. */
export function keptOf({
  state,
  value,
  error,
}: Answer): Omit<Answer, keyof Address> & { size: number } {
  try {
    return { state, error, ...stored('the result', value) };
  } catch {
    return { state, error: error ?? unavailable, size: 0 };
  }
}

export function enter(turn: Turn, { place, limit, from }: Entering): void {
  const { places } = turn.shard;
  const own = places.get(place) ?? {
    limit,
    holders: new Set<string>(),
    queue: new Map<string, Address>(),
  };
  places.set(place, own);
  // The newest run has the newest code.
  own.limit = limit;
  own.queue.set(from.run, from);
  admit(turn, place);
}

export function leave(turn: Turn, { place, run }: Leaving): void {
  const own = turn.shard.places.get(place);
  own?.holders.delete(run);
  own?.queue.delete(run);
  admit(turn, place);
}

function admit(turn: Turn, place: string): void {
  const own = turn.shard.places.get(place);
  if (own === undefined) return;
  const holdersMax = Math.min(own.limit, own.holders.size + limits.batchCountMax);
  for (const [run, to] of own.queue) {
    if (own.holders.size >= holdersMax) break;
    own.queue.delete(run);
    own.holders.add(run);
    sendOwn(turn, 'answer', run, { ...to, state: 'done' });
  }
  if (own.holders.size === 0) turn.shard.places.delete(place);
}

interface OwnInputs {
  startChild: ChildStart;
  abandon: RunName;
  answer: Answer;
  enter: Entering;
  leave: Leaving;
}

/** @param subject the key of a run, or the name of a place */
function sendOwn<Name extends keyof OwnInputs>(
  { context }: Turn,
  command: Name,
  subject: string,
  input: OwnInputs[Name],
): void {
  const address: { service: string; command: string; key: string } = {
    service: serviceName,
    command,
    key: shardOf(subject),
  };
  context.send(address, input);
}
