// One replica of a service in memory, without a node, whose command and query run what a test says.

import { must } from '../../src/base/assert.ts';
import { encode } from '../../src/base/codec.ts';
import { type CommandContext, command, defineMachine, query } from '../../src/index.ts';
import {
  type LeaderStep,
  serviceStepCodec,
  serviceStepType,
} from '../../src/ports/service-steps.ts';
import type { ProposalInput, StateMachine } from '../../src/ports/state-machine.ts';
import { resultOf } from '../../src/services/commands/outcome.ts';
import { instanceOf } from '../../src/services/machine.ts';
import { timestampAt } from '../../src/time/timestamp.ts';

export type Script<State> = (state: State, context: CommandContext) => unknown;

export interface ScriptedReplica<State> {
  readonly machine: Required<StateMachine>;
  readonly state: () => State;
  readonly step: (step: LeaderStep) => unknown;
  /** Both have the key `ada`, unless they are given another. */
  readonly run: (script: Script<State>, key?: string) => unknown;
  readonly ask: (script: Script<State>, key?: string) => unknown;
}

const secret = '5'.repeat(64);
export const checkStep: LeaderStep & { version: number } = { kind: 'check', version: 1, secret };
export const transactStep: LeaderStep = { kind: 'transact', version: 1, secret };

/** @param later makes version 2 of the definition, from which the replica is then built */
export function scriptedReplica<State extends object>(
  definition: { readonly initial: () => State } & Record<string, unknown>,
  first: LeaderStep = checkStep,
  later?: object,
): ScriptedReplica<State> {
  let script: Script<State>;
  const byKey = { key: (key: string) => key };
  const call = (state: State, _key: string, context: unknown): unknown =>
    script(state, context as CommandContext);
  const whole = {
    commands: { run: command(byKey, call) },
    queries: { ask: query(byKey, call) },
    ...definition,
  };
  const previous = defineMachine(whole as never);
  const service = later
    ? defineMachine({ ...whole, version: 2, previous, ...later } as never)
    : previous;
  const machine = service() as Required<StateMachine>;
  const instance = must(instanceOf(machine), 'it is typed');
  let index = 0;
  const apply = (input: ProposalInput): unknown => {
    const timestamp = timestampAt(Date.UTC(2030, 0, 1));
    const entry = { partitionId: 1, index: ++index, term: 1, timestamp, restored: false, ...input };
    return resultOf((machine.apply([entry]) as unknown[])[0]);
  };
  const step = (given: LeaderStep): unknown =>
    apply({ type: serviceStepType, data: encode(serviceStepCodec, given) });
  step(first);
  return {
    machine,
    step,
    state: () => instance.state as State,
    run(given, key = 'ada') {
      script = given;
      return apply(service.encode({ name: 'run', input: key } as never));
    },
    ask(given, key = 'ada') {
      script = given;
      const request = { name: 'ask', key, firstVersion: 1, lastVersion: 2, inputs: [key] };
      const limits = { deadlineMs: Number.POSITIVE_INFINITY, signal: undefined };
      const answer = must(instance.direct, 'it is a service').answer(request, 0, limits);
      return (answer as readonly unknown[])[1];
    },
  };
}
