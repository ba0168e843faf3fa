// Accounts that transfer money by messages, with the state in memory or in SQLite. Each account
// notes what it has received, so that a message that is lost, repeated or late shows.

import { type CommandContext, command, defineMachine, query } from '../../src/index.ts';
import { type Database, sqlite } from '../../src/sqlite/index.ts';

export const firstBalance = 1_000;

export interface Transfer {
  readonly from: string;
  readonly to: string;
  /** The receiver refuses every multiple of 7. */
  readonly amount: number;
}

export interface Account {
  balance: number;
  /** The transfers to each account, and from each. */
  readonly sent: Record<string, number>;
  readonly received: Record<string, number>;
  refundCount: number;
  readonly faults: string[];
}

type Numbered = Transfer & { readonly serial: number };

const keepings = {
  memory: {
    definition: { initial: () => new Map<string, Account>(), keyed: true },
    all: (state: Map<string, Account>) => [...state.values()],
    get: (state: Map<string, Account>, key: string) => state.get(key),
    set: (state: Map<string, Account>, key: string, account: Account) => state.set(key, account),
  },
  sqlite: {
    definition: {
      initial: sqlite({
        schema: 'CREATE TABLE accounts (key TEXT PRIMARY KEY, json TEXT) WITHOUT ROWID',
        keys: { accounts: 'key' },
      }),
    },
    all: (db: Database) => db.all('SELECT json FROM accounts').map(accountIn),
    get: (db: Database, key: string) =>
      db.all('SELECT json FROM accounts WHERE key = ?', key).map(accountIn)[0],
    set: (db: Database, key: string, account: Account) =>
      db.run('REPLACE INTO accounts VALUES (?, ?)', key, JSON.stringify(account)),
  },
};

function accountIn(row: Readonly<Record<string, unknown>>): Account {
  return JSON.parse(row.json as string) as Account;
}

export function bankIn(kind: keyof typeof keepings, journal: { readonly bytesMax?: number } = {}) {
  const keeping = keepings[kind] as (typeof keepings)['memory'];
  const change = (
    state: Map<string, Account>,
    { key }: CommandContext,
    run: (account: Account) => unknown,
  ): void => {
    const fresh = { balance: firstBalance, sent: {}, received: {}, refundCount: 0, faults: [] };
    const account = keeping.get(state, key) ?? fresh;
    run(account);
    keeping.set(state, key, account);
  };
  const bank = defineMachine({
    ...keeping.definition,
    name: 'bank',
    journal,
    commands: {
      transfer: command({ key: ({ from }: Transfer) => from }, (state, transfer, context) => {
        const { to, amount } = transfer;
        let serial = 0;
        change(state, context, (account) => {
          account.balance -= amount;
          if (amount % 7 !== 0) serial = account.sent[to] = (account.sent[to] ?? 0) + 1;
        });
        context.send(
          bank.commands.receive,
          { ...transfer, serial },
          { onRefusal: bank.commands.refund },
        );
        return serial;
      }),
      receive: command({ key: ({ to }: Numbered) => to }, (state, transfer, context) => {
        const { from, amount, serial } = transfer;
        if (amount % 7 === 0) return context.refuse('UNLUCKY', { amount });
        return change(state, context, (account) => {
          const due = (account.received[from] ?? 0) + 1;
          if (serial !== due) account.faults.push(`${serial} from ${from} in place of ${due}`);
          account.received[from] = serial;
          account.balance += amount;
        });
      }),
      refund: command({ key: ({ from }: Transfer) => from }, (state, { amount }, context) =>
        change(state, context, (account) => {
          const told = JSON.stringify(context.refusal);
          if (told !== JSON.stringify({ code: 'UNLUCKY', details: { amount } }))
            account.faults.push(`a refund for ${told}`);
          account.balance += amount;
          account.refundCount += 1;
        }),
      ),
    },
    queries: {
      account: query({ key: (key: string) => key }, (state, key) => keeping.get(state, key)),
      all: query({ combine: (parts: Account[][]) => parts.flat() }, (state) => keeping.all(state)),
    },
  });
  return bank;
}

/** The money that the accounts have too much, and all that they have noted as wrong. */
export function audit(accounts: readonly Account[]): { surplus: number; faults: string[] } {
  return {
    surplus: accounts.reduce((sum, { balance }) => sum + balance - firstBalance, 0),
    faults: accounts.flatMap(({ faults }) => faults),
  };
}
