// A bank whose money moves by messages and by workflows, and an operator who settles it after a
// recovery.

import { setImmediate } from 'node:timers/promises';
import { must } from '../../src/base/assert.ts';
import { command, defineMachine, type KommanderNode, query } from '../../src/index.ts';
import type { UnsettledMessage } from '../../src/offline/recovery/messages.ts';
import { defineWorkflow, type Workflows, workflowMachine } from '../../src/workflows/index.ts';
import type { NodeCluster } from './node-cluster.ts';

export interface Transfer {
  readonly from: string;
  readonly to: string;
  /** The receiver of a message refuses every multiple of 7. */
  readonly cents: number;
}

type Balances = Map<string, number>;

function add(balances: Balances, account: string, cents: number): void {
  balances.set(account, (balances.get(account) ?? 0) + cents);
}

const byFrom = { key: ({ from }: Transfer) => from };
const byTo = { key: ({ to }: Transfer) => to };

/** Accounts begin at 0 and may be overdrawn, so the sum must be 0. */
export const bank = defineMachine({
  name: 'bank',
  keyed: true,
  initial: (): Balances => new Map(),
  commands: {
    transfer: command(byFrom, (balances, transfer, context): void => {
      add(balances, transfer.from, -transfer.cents);
      context.send(bank.commands.receive, transfer, { onRefusal: bank.commands.refund });
    }),
    receive: command(byTo, (balances, { to, cents }, context) =>
      cents % 7 === 0 ? context.refuse('UNLUCKY') : add(balances, to, cents),
    ),
    refund: command(byFrom, (balances, { from, cents }) => add(balances, from, cents)),
    debit: command(byFrom, (balances, { from, cents }) => add(balances, from, -cents)),
    credit: command(byTo, (balances, { to, cents }) => add(balances, to, cents)),
  },
  queries: {
    sum: query({ combine: (parts: number[]) => parts.reduce((a, b) => a + b, 0) }, (balances) =>
      [...balances.values()].reduce((a, b) => a + b, 0),
    ),
  },
});

export const arrive = defineWorkflow('arrive', async (flow, transfer: Transfer) => {
  await flow.call('credit', bank.commands.credit, transfer);
});

/** It has a place under a limit, a call, a timer and a child. */
export const move = defineWorkflow(
  { name: 'move', concurrency: 4 },
  async (flow, transfer: Transfer) => {
    await flow.call('debit', bank.commands.debit, transfer);
    await flow.sleep('clearing', '20ms');
    await flow.child('arrival', arrive, transfer);
  },
);

export const machines = { bank, workflows: workflowMachine };

/**
 * Does by hand what the plan's list asks for.
 * @param isRetrying lost receipts are settled by retrying the failed messages instead
 */
export async function applyList(
  { node, flows }: { readonly node: KommanderNode; readonly flows: Workflows },
  list: readonly UnsettledMessage[],
  isRetrying: boolean,
): Promise<void> {
  const service = node.service(bank);
  for (const { lost, receiver, command: name, input } of list) {
    const said: unknown = JSON.parse(must(input, 'the plan shows what a message has said'));
    if (receiver === 'workflows') {
      if (lost === 'sending' && name === 'startChild') await restartParent(flows, said as Child);
      continue;
    }
    const transfer = said as Transfer;
    if (lost === 'receipt') {
      if (isRetrying || (name === 'receive' && transfer.cents % 7 === 0)) continue;
      await service[name as 'receive' | 'refund' | 'debit' | 'credit'](transfer);
    } else if (name === 'receive') await service.debit(transfer);
    // The call of a run is taken back: the run is lost, or makes it again.
    else await service[name as 'debit' | 'credit']({ ...transfer, cents: -transfer.cents });
  }
  for (const { id } of isRetrying ? await node.failedMessages(bank, { limit: 1_000 }) : [])
    await node.retryFailedMessage(bank, id);
}

interface Child {
  readonly parent: { readonly run: string };
  readonly input: Transfer;
}

/** A child goes on although its parent is lost. A parent that is kept ignores the start. */
async function restartParent(flows: Workflows, { parent, input }: Child): Promise<void> {
  await flows.start(move, input, { id: parent.run.slice('move/'.length) });
}

/** Lets time pass until the promise has settled. A worker needs turns of Node.js itself. */
export async function driven<Result>(
  cluster: NodeCluster,
  promise: Promise<Result>,
): Promise<Result> {
  let isSettled = false;
  void Promise.allSettled([promise]).then(() => (isSettled = true));
  for (let count = 0; count < 3_000 && !isSettled; count++) await pass(cluster, 10);
  if (!isSettled) throw new Error('the promise has not settled within 30 s');
  return await promise;
}

export async function pass(cluster: NodeCluster, ms: number): Promise<void> {
  for (let left = ms; left > 0; left -= 10) {
    await cluster.run(10);
    await setImmediate();
  }
}
