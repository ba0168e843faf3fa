// Accounts in many partitions. A transfer is a debit and then a credit, each of which may be
// repeated. A copy that has a credit without its debit has money that never existed.

import { command, defineMachine, query } from '../../src/index.ts';

export const accounts: readonly string[] = Array.from({ length: 16 }, (_, at) => `account-${at}`);
export const firstBalance = 1_000_000;

export interface Step {
  readonly account: string;
  readonly id: string;
  /** Negative for a debit. */
  readonly amount: number;
}

export interface Account {
  balance: number;
  readonly steps: Map<string, number>;
}

/** What a process tells of each step that was acknowledged. */
export interface Acknowledged extends Step {
  readonly beganMs: number;
  readonly endedMs: number;
}

export const wallet = defineMachine({
  initial: () => new Map<string, Account>(),
  keyed: true,
  commands: {
    book: command({ key: ({ account }: Step) => account }, (state, { account, id, amount }) => {
      const own = state.get(account) ?? { balance: firstBalance, steps: new Map<string, number>() };
      if (!own.steps.has(id)) own.balance += amount;
      own.steps.set(id, amount);
      state.set(account, own);
    }),
  },
  queries: {
    all: query({ combine: (parts: [string, Account][][]) => parts.flat() }, (state) => [...state]),
  },
});
