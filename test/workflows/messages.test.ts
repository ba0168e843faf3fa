// What runs do through messages: calls of services, child runs and limits of concurrency.
// Slow: its cases share a cluster, which needs a process of its own.
// Alone: what its hook opens would run beside the tests of other files.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { command, defineMachine, isKommanderError, query } from '../../src/index.ts';
import { type TestCluster, testCluster } from '../../src/testing/index.ts';
import {
  defineWorkflow,
  openWorkflows,
  type Workflows,
  workflowMachine,
} from '../../src/workflows/index.ts';
import { reached, until, workflowCluster } from './support.ts';

interface Payment {
  readonly account: string;
  readonly amount: number;
}

const byAccount = { key: ({ account }: Payment) => account };
const wallet = defineMachine({
  name: 'wallet',
  initial: () => new Map<string, number>(),
  keyed: true,
  commands: {
    deposit: command(byAccount, (state, { account, amount }) => {
      state.set(account, (state.get(account) ?? 0) + amount);
    }),
    withdraw: command(byAccount, (state, { account, amount }, context) => {
      const balance = state.get(account) ?? 0;
      if (balance < amount) return context.refuse('NO_FUNDS', { balance });
      state.set(account, balance - amount);
      return balance - amount;
    }),
    statement: command(byAccount, (_, { amount }) => 'x'.repeat(amount)),
    buy: command(byAccount, (_, payment, context) => {
      context.send(workflowMachine.commands.start, checkout.starting(payment.account, payment));
    }),
  },
  queries: {
    balance: query({ key: (account: string) => account }, (state, account) => state.get(account)),
  },
});

const checkout = defineWorkflow('checkout', async (flow, payment: Payment) => {
  const { withdraw, deposit } = wallet.commands;
  const left: number = await flow.call('pay', withdraw, payment, { undo: deposit });
  await flow.waitFor('shipped', { timeout: '14d' });
  return left;
});

let cluster: TestCluster;
let flows: Workflows;

before(async () => {
  cluster = await workflowCluster(1, { wallet });
  flows = openWorkflows(cluster.node());
});
after(async () => {
  await flows.close({ timeoutMs: 0 });
  await cluster.close();
});

test('a command starts a run, whose call takes effect once, and is undone after 14 days', async () => {
  const { deposit, buy, balance } = cluster.node().service(wallet);
  await deposit({ account: 'ann', amount: 10 });
  const first = flows.work([checkout]);
  await buy({ account: 'ann', amount: 4 }, { waitForMessages: true });
  await until(cluster, async () => (await flows.inspect(checkout, 'ann'))?.waitsFor === 'shipped');
  await first.stop();
  await cluster.advance(3_600_000);
  flows.work([checkout]);
  await cluster.advance(3_600_000);
  assert.equal(await balance('ann'), 6);
  await cluster.advance(14 * 86_400_000);
  await assert.rejects(flows.result(checkout, 'ann'), /"shipped" has not come in time/);
  assert.equal(await balance('ann'), 10);
  await flows.retry(checkout, 'ann');
  await flows.signal(checkout, 'ann', 'shipped');
  assert.deepEqual([await flows.result(checkout, 'ann'), await balance('ann')], [6, 6]);
});

test('a refusal reaches the function, and a command within a step fails the run', async () => {
  const payment = { account: 'bob', amount: 1 };
  const service = cluster.node().service(wallet);
  const refused = defineWorkflow('refused', (flow) =>
    flow
      .call('pay', wallet.commands.withdraw, payment)
      .catch(
        (error: unknown) =>
          isKommanderError(error, 'COMMAND_REFUSED') && [error.details.refusal, error.cause],
      ),
  );
  const large = defineWorkflow('large', (flow) =>
    flow.call('read', wallet.commands.statement, { ...payment, amount: 70_000 }),
  );
  const naive = defineWorkflow('naive', (flow, idempotent: boolean) =>
    flow.step(
      'pay',
      async () => {
        await service.balance('bob');
        await service.deposit(payment).catch(() => {});
      },
      { idempotent },
    ),
  );
  flows.work([refused, large, naive]);
  assert.deepEqual(await flows.run(refused), ['NO_FUNDS', { balance: 0 }]);
  await assert.rejects(flows.run(large), /has taken effect, but its result/);
  await assert.rejects(flows.run(naive, false), /calls the command deposit.*use flow.call/);
  assert.equal(await service.balance('bob'), undefined);
  await flows.run(naive, true);
  assert.equal(await service.balance('bob'), 1);
});

test('children give their results and failures, and end with their parent', async () => {
  const child = defineWorkflow('child', async (flow, count: number) => {
    assert.ok(count >= 0, 'negative');
    return count === 0 ? await flow.waitFor<number>('never') : 2 * count;
  });
  const parent = defineWorkflow('parent', (flow, counts: number[]) =>
    Promise.all(counts.map((count) => flow.child(`child ${count}`, child, count))),
  );
  flows.work([parent, child]);
  assert.deepEqual(await flows.run(parent, [1, 2, 3]), [2, 4, 6]);
  await assert.rejects(
    flows.run(parent, [0, -1], { id: 'p' }),
    /the child child has failed: negative/,
  );
  const [, id = ''] = (await flows.inspect(parent, 'p'))?.steps[0]?.target?.split('/') ?? [];
  await reached({ cluster, flows }, [child, id], 'cancelled');
});

test('a limit of concurrency holds for each key, across workers and waits', async () => {
  const begun: string[] = [];
  const limited = defineWorkflow(
    { name: 'limited', concurrency: 2, concurrencyKey: (id: string) => id.charAt(0) },
    async (flow, id) => {
      await flow.step('begin', () => begun.push(id));
      await flow.waitFor('end');
    },
  );
  flows.work([limited]);
  flows.work([limited]);
  for (const id of ['a1', 'a2', 'a3', 'a4', 'b1']) {
    await flows.start(limited, id, { id });
    await cluster.advance(30);
  }
  assert.deepEqual(begun, ['a1', 'a2', 'b1']);
  await flows.cancel(limited, 'a3');
  await flows.signal(limited, 'a1', 'end');
  await until(cluster, () => begun.length > 3);
  assert.deepEqual(begun.slice(3), ['a4']);
});

test('a wrong call fails the run with its name, and a command that throws is no refusal', async () => {
  const payment = { account: 'cy', amount: 1 };
  const { deposit, statement } = wallet.commands;
  const misspelt = undefined as unknown as typeof deposit;
  const wrong = defineWorkflow('wrong', (flow, how: string): Promise<unknown> => {
    if (how === 'command') return flow.call('pay', misspelt, payment);
    if (how === 'undo') return flow.call('pay', deposit, payment, { undo: misspelt });
    return flow
      .call('read', statement, { ...payment, amount: -1 })
      .catch((error: unknown) => isKommanderError(error, 'COMMAND_FAILED') && error.message);
  });
  flows.work([wrong]);
  await assert.rejects(flows.run(wrong, 'command'), /failed: the call "pay": there is no such/);
  await assert.rejects(flows.run(wrong, 'undo'), /the call "undo:pay": there is no such command/);
  assert.equal(await cluster.node().service(wallet).balance('cy'), undefined);
  assert.match(String(await flows.run(wrong, 'throws')), /has thrown.*message-failed/);
});

test('a node without the service of the workflows says what to add', async () => {
  await using other = await testCluster({ nodes: 1, machines: { wallet } });
  await assert.rejects(async () => {
    await using lacking = openWorkflows(other.node());
    await lacking.start(checkout, { account: 'a', amount: 1 });
  }, /add workflows: workflowMachine/);
});
