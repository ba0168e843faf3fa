// `checkMachine` with services: their schemas, contexts, timers and refusals.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as v from 'valibot';
import { command, query } from '../../../services/commands/operations.ts';
import { defineMachine } from '../../../services/machine.ts';
import { checkMachine } from './check-machine.ts';
import { firingsMax } from './service-checks.ts';

const initial = () => ({ free: 10, log: [] as number[] });
const Count = v.pipe(v.string(), v.transform(Number));

test('a service that uses its context passes, and a timer that repeats itself ends (slow)', async () => {
  const times = new Set<number>();
  const machine = defineMachine({
    initial,
    commands: {
      hold: command({ input: Count }, (state, seats, context) => {
        if (seats > state.free) return context.refuse('SOLD_OUT');
        state.log.push(context.timeMs + context.random());
        context.setTimer('tick', { afterMs: 60_000 }, 'tick');
        state.free -= seats;
        return state.free;
      }),
      tick(_state, _input: undefined, context) {
        times.add(context.timeMs);
        context.setTimer('tick', { afterMs: 60_000 }, 'tick');
      },
    },
    queries: { since: query({ input: Count }, (_state, ms, { timeMs }) => timeMs - ms) },
  });
  const commands = ['4', '7'].map((input) => ({ name: 'hold' as const, input }));
  await checkMachine(machine, { commands, queries: { since: ['1'] } });
  assert.equal(times.size, firingsMax);
});

test('a command that changes the state and then fails is found, also behind a timer', async () => {
  const machine = defineMachine({
    initial,
    commands: {
      hold(state, seats: number, { refuse }) {
        state.free -= seats;
        return state.free >= 0 || refuse('SOLD_OUT');
      },
      later: (_state, seats: number, { setTimer }) => setTimer('', { afterMs: 9 }, 'hold', seats),
      fail(state) {
        state.log.push(1);
        throw new Error('no');
      },
    },
  });
  for (const name of ['hold', 'later'] as const) {
    await assert.rejects(checkMachine(machine, { commands: [{ name, input: 11 }] }), {
      message: /^the command "hold" changes the state at \$\.free: 10 and -1, and then refuses 11/,
    });
  }
  await assert.rejects(checkMachine(machine, { commands: [{ name: 'fail', input: undefined }] }), {
    message: /"fail" changes the state at \$\.log\[0\].* and then throws/,
  });
});

test('the mistakes of timers, and of queries with a schema, are found', async () => {
  const machine = defineMachine({
    initial,
    commands: {
      later: (_state, name: string, { setTimer }) => setTimer('', { afterMs: 9 }, name),
      stamp: (state) => state.log.push(Date.now()),
      crash: (state) => (state.log[5] as number).toFixed(),
      add: (state, item: number) => state.log.push(item),
    },
    queries: { last: query({ input: Count }, (state, count) => count === 1 && state.log.pop()) },
  });
  const later = (input: string) => checkMachine(machine, { commands: [{ name: 'later', input }] });
  await assert.rejects(later('stamp'), /depends on the clock\n {2}after the firing of a timer/);
  await assert.rejects(later('crash'), /a command has a bug at the firing of a timer: TypeError/);
  await assert.rejects(
    checkMachine(machine, { commands: [{ name: 'add', input: 1 }], queries: { last: ['1'] } }),
    /the query "last" changes the state/,
  );
});

test('a command of a keyed service that changes the entry of another key is found', async () => {
  const byFrom = { key: ({ from }: { from: string; to: string }) => from };
  const machine = defineMachine({
    initial: () => ({ accounts: new Map<string, number>() }),
    keyed: true,
    commands: {
      pay: command(
        byFrom,
        ({ accounts }, { to }) => void accounts.set(to, (accounts.get(to) ?? 0) + 1),
      ),
      close: command(byFrom, ({ accounts }, { to }) => accounts.delete(to)),
    },
  });
  const own = { name: 'pay', input: { from: 'a', to: 'a' } } as const;
  await checkMachine(machine, { commands: [own] });
  for (const [name, to, message] of [
    ['pay', 'a', /"pay" has the key "b", but changes the entry "a"/],
    ['pay', 'c', /the command pay has added or deleted an entry of another key/],
    ['close', 'a', /the command close has added or deleted an entry of another key/],
  ] as const) {
    const commands = [own, { name, input: { from: 'b', to } }];
    await assert.rejects(checkMachine(machine, { commands }), { message });
  }
});
