// A wallet in two versions: transfers between accounts, unique e-mail addresses, and a checkout
// that pays, books a parcel and waits for it. To see an upgrade, start a, b and c alone with
// version 1, and then with 2.
//
//   npm run example -- wallet            (one node, with its port and version: wallet a 7141 1)
//   npx kommander call wallet open '{"account":"ada","email":"ada@example.com"}' --url http://127.0.0.1:7141

import { setTimeout } from 'node:timers/promises';
import { command, defineMachine, openNode, query } from 'kommander';
import { defineWorkflow, openWorkflows, workflowMachine } from 'kommander/workflows';
import * as v from 'valibot';

const Cents = v.pipe(v.number(), v.safeInteger(), v.minValue(1));
const Signup = v.object({ account: v.string(), email: v.string() });
const Transfer = v.object({ account: v.string(), to: v.string(), cents: Cents });
const Order = v.object({ account: v.string(), id: v.string(), cents: Cents });
const key = ({ account }: { account: string }) => account;

interface Account {
  cents: number;
  email: string | undefined;
}

function add(account: Account, cents: number): number {
  account.cents += cents;
  return account.cents;
}

const emails = defineMachine({
  name: 'emails',
  initial: () => new Map<string, string>(),
  keyed: true,
  commands: {
    claim: command({ input: Signup, key: ({ email }) => email }, (owners, signup, context) => {
      if (owners.has(signup.email)) return context.refuse('TAKEN');
      return void owners.set(signup.email, signup.account);
    }),
  },
});

const first = defineMachine({
  name: 'wallet',
  initial: () => new Map<string, Account>(),
  keyed: true,
  commands: {
    open: command({ input: Signup, key, public: true }, (accounts, signup, context) => {
      if (accounts.has(signup.account)) return context.refuse('EXISTS');
      context.send(emails.commands.claim, signup, { onRefusal: first.commands.dropEmail });
      return void accounts.set(signup.account, { cents: 1_000, email: signup.email });
    }),
    dropEmail: command({ input: Signup, key }, (accounts, { account }) => {
      (accounts.get(account) as Account).email = undefined;
    }),
    transfer: command({ input: Transfer, key, public: true }, (accounts, transfer, context) => {
      const account = accounts.get(transfer.account);
      if (!account || account.cents < transfer.cents) return context.refuse('NO_FUNDS');
      context.send(first.commands.receive, transfer, { onRefusal: first.commands.refund });
      return add(account, -transfer.cents);
    }),
    receive: command({ input: Transfer, key: ({ to }) => to }, (accounts, transfer, context) => {
      const account = accounts.get(transfer.to);
      return account ? add(account, transfer.cents) : context.refuse('NO_ACCOUNT');
    }),
    refund: command({ input: v.omit(Order, ['id']), key }, (accounts, { account, cents }) => {
      add(accounts.get(account) as Account, cents);
    }),
    pay: command({ input: Order, key }, (accounts, order, context) => {
      const account = accounts.get(order.account);
      if (!account || account.cents < order.cents) return context.refuse('NO_FUNDS');
      return add(account, -order.cents);
    }),
    buy: command({ input: Order, key, public: true }, (_, order, context) => {
      context.send(workflowMachine.commands.start, checkout.starting(order.id, order));
    }),
  },
  queries: {
    account: query({ input: v.string(), key: String, public: true }, (all, name) => all.get(name)),
  },
});

export const second = defineMachine({
  name: 'wallet',
  version: 2,
  previous: first,
  initial: () => new Map<string, Account>(),
  keyed: true,
  queries: first.queries,
  commands: {
    ...first.commands,
    bonus: command({ input: v.string(), key: String, public: true }, (accounts, name, context) => {
      const account = accounts.get(name);
      return account ? add(account, 100) : context.refuse('NO_ACCOUNT');
    }),
  },
});

const [nodeId = 'a', port = '7141', version = '2'] = process.argv.slice(2);

/** Stands for the API of a carrier, which is slow, and ignores a request whose key it knows. */
async function carrier(request: string, idempotencyKey: string, signal: AbortSignal) {
  console.log(`${nodeId} ${request} ${idempotencyKey}`);
  await setTimeout(1_000, undefined, { signal });
  return `parcel ${idempotencyKey.slice(0, 6)}`;
}

const checkout = defineWorkflow('checkout', async (flow, order: v.InferOutput<typeof Order>) => {
  await flow.call('pay', first.commands.pay, order, { undo: first.commands.refund });
  // The second version has a step in the middle, which earlier runs may have passed.
  if (version !== '1' && !flow.hasPassed('screen'))
    await flow.step('screen', () => console.log(`${nodeId} screen ${order.id}`));
  const parcel = await flow.step(
    'book',
    ({ idempotencyKey, signal }) => carrier(`book ${order.id}`, idempotencyKey, signal),
    { undo: (_, step) => carrier(`cancel ${order.id}`, step.idempotencyKey, step.signal) },
  );
  await flow.waitFor('delivered', { timeout: '14d' });
  return parcel;
});

const node = await openNode({
  nodeId,
  members: { a: '127.0.0.1:8141', b: '127.0.0.1:8142', c: '127.0.0.1:8143' },
  data: `.kommander/wallet/${nodeId}`,
  machines: { wallet: version === '1' ? first : second, emails, workflows: workflowMachine },
  http: { listen: `127.0.0.1:${port}` },
});
const workflows = openWorkflows(node);
workflows.work([checkout]);
for (const signal of ['SIGINT', 'SIGTERM'])
  process.once(signal, () => void workflows.close().then(() => node.close()));
