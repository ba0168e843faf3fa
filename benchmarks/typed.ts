// What does a typed machine cost? The CPU time of one small command on its caller and on each replica, and that of a snapshot
// of a map with 100,000 small objects. Expected: a few microseconds a command, and an object.

import process from 'node:process';
import { defineMachine } from '../src/index.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../src/testing/snapshot-bytes.ts';

interface Account {
  readonly name: string;
  readonly balance: number;
}

const count = 100_000;
const bank = defineMachine({
  initial: () => new Map<string, Account>(),
  apply: (accounts, account: Account) => accounts.set(account.name, account).size,
});
const machine = bank();

async function measured<Result>(what: string, work: () => Result): Promise<Awaited<Result>> {
  const start = process.threadCpuUsage();
  const result = await work();
  const { user, system } = process.threadCpuUsage(start);
  process.stdout.write(`${what}: ${((user + system) / count).toFixed(1)} µs each\n`);
  return result;
}

const inputs = await measured('encode commands', () =>
  Array.from({ length: count }, (_, balance) => bank.encode({ name: `user ${balance}`, balance })),
);
const entries = inputs.map(({ type, data }, index) => ({
  partitionId: 1,
  index,
  term: 1,
  timestamp: 0,
  type,
  data,
  restored: false,
}));
await measured('apply commands', () => machine.apply(entries));
const bytes = await measured('snapshot of objects', async () =>
  bytesOfSnapshot((await machine.snapshot?.()) ?? []),
);
await measured('restore of objects', () => machine.restore?.(snapshotDataOf(bytes)));
