// The model of the server's transactions: clients move amounts between accounts, each transfer
// with up to three overlapping calls, while splits separate the accounts and merges unite them.
// A book follows the applied transactions, and every read, result and final balance must agree
// with it.

import { isDeepStrictEqual } from 'node:util';
import { assert, must } from '../../../src/base/assert.ts';
import { utf8Bytes, utf8Text } from '../../../src/base/bytes.ts';
import type { CommittedEntry } from '../../../src/ports/state-machine.ts';
import { commitTransaction } from '../../../src/server/keys/routes/transaction-routing.ts';
import { listEntries } from '../../../src/server/keys/store/entry-listing.ts';
import {
  decodeExtended,
  keysOf,
  type Transaction,
} from '../../../src/server/keys/store/extended-command.ts';
import { KeyValueMachine } from '../../../src/server/keys/store/machine.ts';
import type { TransactionResult } from '../../../src/server/keys/store/transaction.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import { writerOf } from '../../support/key-writer.ts';
import type { Model, ModelClient, ModelProcess, ModelRun } from './support/model.ts';

const counters = {
  transfers: 'transfers that took effect',
  conflicts: 'transfers whose condition was false',
  apart: 'transfers that were refused, because their accounts were in different partitions',
  repeated: 'calls that got the result of an earlier one',
} as const;
type Counter = keyof typeof counters;

/** An account that was never written has the balance 0. */
interface Account {
  readonly index: number;
  readonly balance: number;
}

interface Book {
  readonly run: ModelRun<Counter>;
  readonly accounts: Map<string, Account>;
  /** The result of each transfer by its id; undefined until it is applied. */
  readonly results: (TransactionResult | undefined)[];
}

const accountCount = 8;
const unwritten: Account = { index: 0, balance: 0 };
const atomicRule = 'A transaction sees and changes all its keys at one moment';
const onceRule = 'A transaction takes effect once, and every call gets that result';

export const model: Model<KeyValueMachine, Counter> = {
  profiles: ['ranges', 'quick', 'snapshots', 'elastic', 'everything'],
  counters,
  cluster: () => ({ machines: 'inMemory', partitions: 1 }),
  begin(run) {
    const book: Book = { run, accounts: new Map(), results: [] };
    return {
      stateMachine: () => new KeyValueMachine(),
      keyOf: (entry) => keysOf(transactionIn(entry))[0] ?? '',
      applied(entry, result) {
        if (result !== undefined) note(book, transactionIn(entry), result as TransactionResult);
      },
      client: (client) => transfer(book, client),
      finish: (processes) => checkBalances(book, processes),
    };
  },
};

function transactionIn({ data }: CommittedEntry): Transaction {
  const command = decodeExtended(data);
  assert(command.kind === 'transaction', 'the clients write nothing else');
  return command;
}

/** A value is a balance, and the id of the transfer that has written it. */
function numbersIn(value: Uint8Array): number[] {
  return utf8Text(value).split(' ').map(Number);
}

async function transfer(book: Book, client: ModelClient<KeyValueMachine>): Promise<void> {
  const { run, accounts, results } = book;
  const { random } = client;
  const first = random.below(accountCount);
  const keys = [first, first + 1 + random.below(accountCount - 1)].map((number) =>
    run.key(number % accountCount),
  );
  const id = results.push(undefined) - 1;
  const amount = 1 + random.below(100);
  const seen = keys.map((key) => ({ key, ...(accounts.get(key) ?? unwritten) }));
  const transaction: Transaction = {
    kind: 'transaction',
    conditions: seen.map(({ key, index }) => ({ kind: 'index', key, is: 'equal', index })),
    success: seen.map(({ key, balance }, at) => {
      const value = utf8Bytes(`${balance + (at === 0 ? -amount : amount)} ${id}`);
      return { kind: 'put', key, value };
    }),
    failure: keys.map((key) => ({ kind: 'get', key })),
  };
  const calls = Array.from({ length: 1 + random.below(3) }, async () => {
    await run.sleep(oneOf(random, [0, 0, 10, 200]));
    const wasApplied = results[id] !== undefined;
    const options = { idempotencyKey: `transfer ${id}` };
    const answer = await client.call(({ node }) =>
      commitTransaction(writerOf(node), transaction, options),
    );
    if (answer.kind === 'failed' && answer.error.code === 'CROSS_PARTITION') {
      run.count('apart');
      run.check(!wasApplied, onceRule, () => `transfer ${id} was applied, and is then refused`);
    }
    if (answer.kind !== 'done') return;
    if (answer.value.repeated) run.count('repeated');
    const isSame = isDeepStrictEqual(answer.value.result, results[id]);
    run.check(isSame, onceRule, () => `a call of transfer ${id} has got another result`);
  });
  await Promise.all(calls);
}

function note(book: Book, { conditions, success }: Transaction, result: TransactionResult): void {
  const { run, accounts, results } = book;
  assert(result.outcome !== 'tooLarge', 'the values are small');
  const puts = success.flatMap((step) => (step.kind === 'put' ? step : []));
  const [, id = 0] = numbersIn(must(puts[0], 'a transfer has puts').value);
  run.check(results[id] === undefined, onceRule, () => `transfer ${id} is applied again`);
  results[id] = result;
  const present = conditions.map(({ key }) => (accounts.get(key) ?? unwritten).index);
  const holds = conditions.every((each, at) => 'index' in each && each.index === present[at]);
  const found = result.found.map(({ index }) => index);
  const isRight = holds ? result.outcome === 'succeeded' : isDeepStrictEqual(found, present);
  const what = (): string => `transfer ${id} met ${present.join()}: ${JSON.stringify(result)}`;
  run.check(isRight, atomicRule, what);
  run.count(holds ? 'transfers' : 'conflicts');
  for (const { key, value } of holds ? puts : [])
    accounts.set(key, { index: result.index, balance: numbersIn(value)[0] ?? 0 });
}

async function checkBalances(
  { run, accounts }: Book,
  processes: readonly ModelProcess<KeyValueMachine>[],
): Promise<void> {
  const selection = { prefix: '', after: undefined, limit: 2 * accountCount, hasValues: true };
  for (const { node } of processes.filter((each) => each.node.status().state === 'running')) {
    const { signal } = new AbortController();
    const { entries } = await listEntries(node, selection, { signal });
    const stored = entries.map(({ key, index, value = new Uint8Array() }) => {
      return [key, { index, balance: numbersIn(value)[0] ?? 0 }] as const;
    });
    const sum = stored.reduce((total, [, { balance }]) => total + balance, 0);
    const isRight = sum === 0 && isDeepStrictEqual(new Map(stored), accounts);
    run.check(isRight, atomicRule, () => `"${node.nodeId}" lists ${JSON.stringify(stored)}`);
  }
}
