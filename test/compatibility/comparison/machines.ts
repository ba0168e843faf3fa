// The state machines of the compared workloads. Each call says what it costs.

import type { CommandContext, StateMachine } from '../../../src/index.ts';
import type { BusyLoop } from '../../support/busy-loops.ts';
import type { Library } from './libraries.ts';
import type { Workload } from './workloads.ts';

export interface Call {
  readonly key: string;
  readonly serial: number;
  readonly costMs: number;
}

type State = Map<string, number>;
type OnEffect = (serial: number) => void;

const validate = (value: unknown) => ({ value: value as Call });
const types = undefined as { input: Call; output: Call } | undefined;
const input = { '~standard': { version: 1, vendor: 'test', validate, types } } as const;
const byKey = { input, public: true, key: ({ key }: Call) => key } as const;

export function serviceOf(
  { command, defineMachine }: Library,
  name: string,
  loop: BusyLoop,
  onEffect: OnEffect,
) {
  const write = command(byKey, (state: State, { key, serial, costMs }: Call) => {
    loop.spend(costMs);
    state.set(key, serial);
    onEffect(serial);
  });
  const service = defineMachine({
    name,
    initial: (): State => new Map(),
    keyed: true,
    events: { happened: input },
    commands: {
      write,
      timer: command(byKey, (_: State, call: Call, context: CommandContext) => {
        context.setTimer(`${call.serial}`, { afterMs: 1_000 }, targetOf(), call);
      }),
      message: command(byKey, (_: State, call: Call, context: CommandContext) => {
        context.send(targetOf(), { ...call, key: `to ${call.key}` });
      }),
      event: command(byKey, (_: State, call: Call, context: CommandContext) => {
        context.emit('happened', call);
      }),
    },
  });
  const targetOf = (): typeof write => service.commands.write;
  return service;
}

export function encodeRawCall({ serial, costMs }: Call, bytes: number): Uint8Array {
  const data = Buffer.alloc(Math.max(16, bytes));
  data.writeDoubleBE(serial, 0);
  data.writeDoubleBE(costMs, 8);
  return data;
}

export function rawMachineOf(
  { machine, callMs = 0 }: Workload,
  loop: BusyLoop,
  onEffect: OnEffect,
): StateMachine {
  return {
    apply(entries) {
      let ms = callMs;
      for (const { data } of entries) {
        const view = new DataView(data.buffer, data.byteOffset);
        onEffect(view.getFloat64(0));
        ms += view.getFloat64(8);
      }
      return machine === 'async' ? loop.wait(ms) : loop.spend(ms);
    },
    query: () => new Uint8Array(1),
    snapshot: () => new Uint8Array(1),
    restore: async (data) => {
      await data.bytes();
    },
  };
}
