// A service with a command that stops every replica, until the operator skips it. The command
// shares its entry with others, which must take effect.

import { command, defineMachine } from '../../../src/index.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { callType, decodeCall, encodeCall } from '../../../src/services/service/formats.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import { type Model, within } from './support/model.ts';

const counters = {
  stopped: 'a replica stopped at the command',
  told: 'a repeated call was told that its command was skipped',
} as const;

function call(name: 'add' | 'overflow', serial: number) {
  const data = encodeCall({ name, key: '', firstVersion: 1, lastVersion: 1, inputs: [serial] });
  return { type: callType, data };
}

export const model: Model<StateMachine, keyof typeof counters> = {
  profiles: ['quick', 'snapshots', 'pauses', 'disk', 'membership'],
  counters,
  cluster: () => ({ partitions: 1, machines: 'inMemory' }),
  begin(run) {
    /** The additions that must be in the state at the end. */
    const due = new Set<number>();
    /** The last entry that each replica has applied in any of its lives. */
    const reached = new Map<object | undefined, number>();
    let serial = 0;
    let overflowCount = 0;
    // Each costs a few restarts of every node.
    const overflowsMax = run.settings.seed % 4 === 0 ? 2 : 1;
    const serviceOf = (nodeId: string) =>
      defineMachine({
        initial: () => ({ added: [] as number[] }),
        commands: {
          add: command({}, (state: { added: number[] }, number: number) => {
            state.added.push(number);
          }),
          overflow: command({}, (state: { added: number[] }, number: number, { entry }) => {
            state.added.push(-1);
            due.add(number - 1).add(number + 1);
            run.count('stopped');
            run.check(
              (reached.get(run.diskOf(nodeId)) ?? 0) < entry.index,
              'A replay follows the decision to skip an entry',
              () => `${nodeId} had passed entry ${entry.index}, and has run it again`,
            );
            throw new RangeError('Maximum call stack size exceeded');
          }),
        },
      });
    return {
      stateMachine(_partitionId, nodeId) {
        const machine = serviceOf(nodeId)();
        const apply = machine.apply.bind(machine);
        machine.apply = (entries) => {
          const results = apply(entries);
          reached.set(run.diskOf(nodeId), entries.at(-1)?.index ?? 0);
          return results;
        };
        return machine;
      },
      stopsAll: ({ type, data }) => type === callType && decodeCall(data).name === 'overflow',
      async client(client) {
        const isOverflow = overflowCount < overflowsMax && client.random.below(8) === 0;
        if (isOverflow) overflowCount += 1;
        serial += 3;
        const [own, idempotencyKey] = [serial, `call ${serial}`];
        const inputs = isOverflow
          ? [call('add', own - 1), call('overflow', own), call('add', own + 1)]
          : [call('add', own)];
        do {
          const answer = await client.call(({ node }) =>
            node.route('key').replicate(inputs, { idempotencyKey }),
          );
          const isTold = answer.kind === 'failed' && answer.error.code === 'COMMAND_SKIPPED';
          run.check(
            isOverflow ? answer.kind !== 'done' : !isTold,
            'Only the caller of a skipped command is told so, and never of a success',
            () => `call ${own} is ${answer.kind}`,
          );
          if (answer.kind === 'done') due.add(own);
          if (isTold) return run.count('told');
          if (isOverflow) await run.sleep(200);
        } while (isOverflow && !run.isOver);
      },
      async finish(processes) {
        const process = oneOf(run.random, processes);
        // A lane may still be held up by a frame that was delayed before the faults ended.
        await within(process, () => process.node.read(1, { timeoutMs: 20_000 }));
        const { added } = (process.machine(1) as unknown as { state: { added: number[] } }).state;
        run.check(
          [...due].every((number) => added.includes(number)) &&
            new Set(added).size === added.length &&
            !added.includes(-1),
          'A skip loses no other write, and leaves nothing of its command',
          () => `the state has ${added}, and must have ${[...due]}`,
        );
      },
    };
  },
};
