// One process of the benchmark `postgres`: a node with the service, or a caller of servers.

import { randomUUID } from 'node:crypto';
import { mkdirSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { setImmediate as nextTurn } from 'node:timers/promises';
import * as v from 'valibot';
import { assert } from '../../src/base/assert.ts';
import type * as Client from '../../src/client/with-recipes.ts';
import type * as Kommander from '../../src/index.ts';
import type * as Sqlite from '../../src/sqlite/index.ts';
import {
  answerAsSide,
  importFrom,
  type NodeSettings,
  type Opened,
  type Opening,
} from './side-process.ts';

const Payment = v.object({ account: v.string(), id: v.number(), amount: v.number() });
type Payment = v.InferOutput<typeof Payment>;

interface Bank {
  open(account: string): Promise<unknown>;
  /** False if the balance is too low. */
  pay(payment: Payment, options?: { idempotencyKey: string }): Promise<boolean>;
  balance(account: string, options?: { consistency: 'lease' }): Promise<number | undefined>;
}

/** What is used of `pg`, which is installed only for a run. */
interface Pg {
  Pool: new (
    options: object,
  ) => {
    query(query: object | string): Promise<{ rowCount: number; rows: { balance: number }[] }>;
  };
}

const accounts = Array.from({ length: 1_000 }, (_, at) => `account${at}`);
const credit = 1_000_000_000;
const token = 'a-token-that-is-good-enough-for-a-benchmark';
/** Reads with a lease resolve at once, and would keep the event loop from turning. */
const leaseReadsPerTurn = 16;
const schema = `CREATE TABLE accounts (account TEXT PRIMARY KEY, balance INTEGER);
  CREATE TABLE payments (account TEXT, id INTEGER, amount INTEGER, PRIMARY KEY (account, id))`;

const byAccount = { input: v.string(), key: (account: string) => account };
const byPayment = { input: Payment, key: ({ account }: Payment) => account };

answerAsSide(async (opening) => {
  const { side, library, node: settings, urls = [] } = opening;
  if (side === 'postgres') return loadsOf(await postgresBank(opening));
  if (settings === undefined) {
    const { createClient } = await importFrom<typeof Client>(library, 'client/with-recipes.js');
    return loadsOf(createClient({ urls, token }).service<ReturnType<typeof inMemory>>('bank'));
  }
  if (side === 'floor') return await floorLoads(settings);
  const kommander = await importFrom<typeof Kommander>(library, 'index.js');
  const http = side === 'client' ? { http: { listen: '127.0.0.1:0', tokens: [token] } } : {};
  const options = { ...settings, ...http, logger() {} };
  if (side === 'sqlite' || side === 'partitions') {
    const bank = inSqlite(kommander, await importFrom(library, 'sqlite/index.js'));
    const partitions = side === 'partitions' ? 64 : 1;
    const node = await kommander.openNode({ ...options, partitions, machines: { bank } });
    return { node, machine: 'bank', ...loadsOf(node.service(bank)) };
  }
  // 0.3.0 does not know this option.
  const bank = inMemory(kommander, side === 'client' ? { public: true } : {});
  const node = await kommander.openNode({ ...options, machines: { bank } });
  return { node, machine: 'bank', ...loadsOf(node.service(bank)) };
});

function loadsOf(bank: Bank): Opened {
  let count = 0;
  const nextAccount = (): string => accounts[++count % accounts.length] as string;
  const checkPaid = (isPaid: boolean): void => assert(isPaid, 'the balance suffices');
  const checkFound = (balance?: number): void => assert(balance !== undefined, 'it is open');
  const nextPayment = (): Payment => ({ account: nextAccount(), id: count, amount: 1 });
  const lease = { consistency: 'lease' } as const;
  return {
    async prepare() {
      for (let at = 0; at < accounts.length; at += 100)
        await Promise.all(accounts.slice(at, at + 100).map((account) => bank.open(account)));
    },
    calls: {
      write: () => bank.pay(nextPayment()).then(checkPaid),
      idempotent: () => bank.pay(nextPayment(), { idempotencyKey: randomUUID() }).then(checkPaid),
      read: () => bank.balance(nextAccount()).then(checkFound),
      async lease() {
        const account = nextAccount();
        if (count % leaseReadsPerTurn === 0) await nextTurn();
        checkFound(await bank.balance(account, lease));
      },
    },
  };
}

async function floorLoads({ nodeId, members, data }: NodeSettings): Promise<Opened> {
  const { FloorReplica } = await import('../peers/floor-replica.ts');
  mkdirSync(data, { recursive: true });
  const position = Object.keys(members).indexOf(nodeId);
  const replica = new FloorReplica([`${position}`, data, ...Object.values(members)]);
  await replica.joinOthers();
  let id = 0;
  const write = (): Promise<void> => {
    const payment = { account: accounts[++id % accounts.length], id, amount: 1 };
    return replica.write(Buffer.from(JSON.stringify(payment)));
  };
  return { calls: { write } };
}

function inMemory({ command, defineMachine, query }: typeof Kommander, access: { public?: true }) {
  const ofAccount = { ...byAccount, ...access };
  return defineMachine({
    initial: () => new Map<string, { balance: number; payments: Map<number, number> }>(),
    keyed: true,
    commands: {
      open: command(ofAccount, (state, account) => {
        state.set(account, { balance: credit, payments: new Map() });
      }),
      pay: command({ ...byPayment, ...access }, (state, { account, id, amount }) => {
        const found = state.get(account);
        if (found === undefined || found.balance < amount) return false;
        found.balance -= amount;
        found.payments.set(id, amount);
        return true;
      }),
    },
    queries: { balance: query(ofAccount, (state, account) => state.get(account)?.balance) },
  });
}

function inSqlite({ command, defineMachine, query }: typeof Kommander, { sqlite }: typeof Sqlite) {
  const debit = 'UPDATE accounts SET balance = balance - ? WHERE account = ? AND balance >= ?';
  const select = 'SELECT balance FROM accounts WHERE account = ?';
  return defineMachine({
    initial: sqlite({ schema, keys: { accounts: 'account', payments: 'account' } }),
    commands: {
      open: command(byAccount, (db, account) => {
        db.run('INSERT INTO accounts VALUES (?, ?)', account, credit);
      }),
      pay: command(byPayment, (db, { account, id, amount }) => {
        if (db.run(debit, amount, account, amount).changes === 0) return false;
        db.run('INSERT INTO payments VALUES (?, ?, ?)', account, id, amount);
        return true;
      }),
    },
    queries: {
      balance: query(
        byAccount,
        (db, account) => db.get<{ balance: number }>(select, account)?.balance,
      ),
    },
  });
}

async function postgresBank({ library, urls = [] }: Opening): Promise<Bank> {
  const { Pool } = createRequire(join(library, 'package.json'))('pg') as Pg;
  const pool = new Pool({ connectionString: urls[0], max: 64, idleTimeoutMillis: 0 });
  await pool.query(schema);
  const pay = `WITH debited AS (
      UPDATE accounts SET balance = balance - $3 WHERE account = $1 AND balance >= $3 RETURNING account)
    INSERT INTO payments SELECT account, $2, $3 FROM debited`;
  const select = 'SELECT balance FROM accounts WHERE account = $1';
  return {
    open: (account) =>
      pool.query({ text: 'INSERT INTO accounts VALUES ($1, $2)', values: [account, credit] }),
    pay: async ({ account, id, amount }) =>
      (await pool.query({ name: 'pay', text: pay, values: [account, id, amount] })).rowCount === 1,
    balance: async (account) =>
      (await pool.query({ name: 'balance', text: select, values: [account] })).rows[0]?.balance,
  };
}
