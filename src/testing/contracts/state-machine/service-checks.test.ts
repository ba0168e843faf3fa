// `checkMachine` with services: their schemas, contexts, timers and refusals.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as v from 'valibot';
import type { Codec } from '../../../ports/state-machine.ts';
import { command, query } from '../../../services/commands/operations.ts';
import { defineMachine } from '../../../services/machine.ts';
import { dataCodec } from '../../../services/table/data-codec.ts';
import { checkMachine } from './check-machine.ts';
import { firingsMax } from './service-checks.ts';

const initial = () => ({ free: 10, log: [] as number[] });
/** A state with a codec of its own gets no views. */
const codecOf = <State>(_initial: () => State) => dataCodec as Codec<State>;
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

test('a command that changes the state and then fails is found only where nothing undoes it', async () => {
  const undone = defineMachine({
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
  const machine = defineMachine({
    initial,
    commands: undone.commands,
    stateCodec: codecOf(initial),
  });
  const fail = { name: 'fail', input: undefined } as const;
  for (const name of ['hold', 'later'] as const) {
    await checkMachine(undone, { commands: [{ name, input: 11 }, fail] });
    await assert.rejects(checkMachine(machine, { commands: [{ name, input: 11 }] }), {
      message: /^the command "hold" changes the state at \$\.free: 10 and -1, and then refuses 11/,
    });
  }
  await assert.rejects(checkMachine(machine, { commands: [fail] }), {
    message: /"fail" changes the state at \$\.log\[0\].* and then throws/,
  });
});

test('the mistakes of timers, and of queries with a schema, are found', async () => {
  const machine = defineMachine({
    initial,
    commands: {
      later: (_state, name: string, { setTimer }) => setTimer('', { afterMs: 9 }, name),
      stamp: (state) => state.log.push(performance.now()),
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
    /the query "last" may only read the state, but it calls pop\(\).*service-checks\.test\.ts/s,
  );
});

test('a write is found in `health`, in an unguarded query, and if the query catches the error', async () => {
  const sort = ({ log }: { log: number[] }) => void log.sort((one, other) => one - other);
  const caught = (state: { log: number[] }) => {
    try {
      sort(state);
    } catch {}
  };
  const escaping = (state: object) =>
    (Object.getOwnPropertyDescriptor(state, 'log')?.value as number[] | undefined)?.pop();
  const sorts = /may only read the state, but it calls sort\(\); use toSorted/;
  for (const [reader, message] of [
    [{ health: sort }, /health may only read the state/],
    [{ queries: { read: caught } }, sorts],
    [{ queries: { read: query({ unguarded: true }, sort) } }, sorts],
    [{ queries: { read: sort }, stateCodec: codecOf(initial) }, sorts],
    [{ queries: { read: escaping } }, /the query "read" changes the state at \$\.log\[0\]/],
  ] as const) {
    const commands = { add: ({ log }: { log: number[] }) => log.push(1) };
    const machine = defineMachine({ initial, commands, ...(reader as object) });
    const checking = checkMachine(machine, { commands: [{ name: 'add', input: undefined }] });
    await assert.rejects(checking, { name: 'AssertionError', message });
  }
});

type Transfer = { from: string; to: string };
type Accounts = { accounts: Map<string, number> };
const noAccounts = (): Accounts => ({ accounts: new Map() });
const byFrom = { key: ({ from }: Transfer) => from };
const balanceOf = ({ accounts }: Accounts, { to }: Transfer) => accounts.get(to) ?? 0;
const bank = defineMachine({
  initial: noAccounts,
  keyed: true,
  commands: {
    pay: command(byFrom, (state, input) => {
      state.accounts.set(input.to, balanceOf(state, input) + 1);
    }),
    close: command(byFrom, ({ accounts }, { to }) => accounts.delete(to)),
    later: command(byFrom, (_, input, { setTimer }) => setTimer('', { afterMs: 9 }, 'pay', input)),
    peek: command(byFrom, (state, input, { refuse }) => {
      try {
        return balanceOf(state, input);
      } catch {
        return refuse('UNKNOWN');
      }
    }),
  },
  queries: {
    balance: query(byFrom, balanceOf),
    anyBalance: query({ ...byFrom, unguarded: true }, balanceOf),
  },
});
const own = { name: 'pay', input: { from: 'a', to: 'a' } } as const;

test('a keyed command, timer or query at another key is found, also behind a refusal', async () => {
  const input = { from: 'b', to: 'a' };
  const message = /has the key "b", and must not use the entry "a"/;
  await checkMachine(bank, {
    commands: [own],
    queries: { balance: [own.input], anyBalance: [input] },
  });
  for (const name of ['pay', 'close', 'later', 'peek'] as const)
    await assert.rejects(checkMachine(bank, { commands: [own, { name, input }] }), { message });
  const checking = checkMachine(bank, { commands: [own], queries: { balance: [input] } });
  await assert.rejects(checking, { message });
});

test('a query with a key is tried even if the check gives it no argument', async () => {
  const reset = query(byFrom, ({ accounts }: Accounts) => accounts.clear());
  const { commands } = bank;
  const machine = defineMachine({ initial: noAccounts, keyed: true, commands, queries: { reset } });
  await assert.rejects(checkMachine(machine, { commands: [own] }), /"reset" may only read/);
});

test('with a stateCodec, a keyed command that changes the entry of another key is found', async () => {
  const machine = defineMachine({
    initial: noAccounts,
    keyed: true,
    commands: bank.commands,
    stateCodec: codecOf(noAccounts),
  });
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
