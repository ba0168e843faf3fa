// What the callers of a cluster see of transactions in memory, and of reads that write. The rules
// themselves are tested in `src/services/views`.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { command, defineMachine, query } from '../../src/index.ts';
import { testCluster } from '../../src/testing/index.ts';

type Account = { cents: number; payees: string[] };
type Payment = { from: string; to: string; cents: number };
const byName = { key: (name: string) => name };
const byPayer = { key: ({ from }: Payment) => from };

function debit(accounts: Map<string, Account>, { from, to, cents }: Payment): Account {
  const account = accounts.get(from) as Account;
  account.cents -= cents;
  account.payees.push(to);
  return account;
}

const bank = defineMachine({
  name: 'bank',
  initial: () => new Map<string, Account>(),
  keyed: true,
  commands: {
    open: command(byName, (accounts, name) => void accounts.set(name, { cents: 100, payees: [] })),
    pay: command(byPayer, (accounts, payment, context): unknown => {
      const account = debit(accounts, payment);
      context.send(bank.commands.receive, payment);
      return account.cents < 0 ? context.refuse('NO_FUNDS', account) : account.cents;
    }),
    receive: command({ key: ({ to }: Payment) => to }, (accounts, { to, cents }) => {
      (accounts.get(to) as Account).cents += cents;
    }),
    payDirectly: command(byPayer, (accounts, payment) => {
      debit(accounts, payment);
      (accounts.get(payment.to) as Account).cents += payment.cents;
    }),
  },
  queries: {
    account: query(byName, (accounts, name) => accounts.get(name)),
    payees: query(byName, (accounts, name) => accounts.get(name)?.payees.sort()),
  },
  health: (accounts) => {
    accounts.clear();
    return { findings: [] };
  },
});

test('a failed command and a read that writes change no replica, and send no message', async () => {
  await using cluster = await testCluster({ machines: { bank } });
  const [node] = cluster.nodes;
  assert.ok(node);
  const { open, pay, payDirectly, account, payees } = node.service(bank);
  for (const name of ['ada', 'bob', 'zoe']) await open(name);
  for (const to of ['zoe', 'bob'])
    await pay({ from: 'ada', to, cents: 10 }, { waitForMessages: true });

  const payment = { from: 'ada', to: 'bob', cents: 700 };
  assert.deepEqual(await pay.attempt(payment), {
    refusal: 'NO_FUNDS',
    details: { cents: -620, payees: ['zoe', 'bob', 'bob'] },
  });
  await assert.rejects(payDirectly(payment), { code: 'COMMAND_FAILED', message: /"ada".*"bob"/ });
  await assert.rejects(payees('ada'), { code: 'REQUEST_REFUSED', message: /payees .*toSorted/ });
  const clearing = node.route('ada', bank).read((accounts) => accounts.clear());
  await assert.rejects(clearing, /may only read the state/);
  const { findings } = await node.explain();
  assert.match(JSON.stringify(findings), /health may only read the state, but it calls clear/);

  await pay({ from: 'ada', to: 'bob', cents: 1 }, { waitForMessages: true });
  assert.equal((await account('bob'))?.cents, 111);
  for (const each of cluster.nodes)
    assert.deepEqual(await each.route('ada', bank).read((accounts) => accounts.get('ada')), {
      cents: 79,
      payees: ['zoe', 'bob', 'bob'],
    });
});
