// The workflow of the model `workflow-limits`, its service, and the calls that start and cancel it.

import { must } from '../../../../src/base/assert.ts';
import { isKommanderError } from '../../../../src/base/errors.ts';
import { command, defineMachine } from '../../../../src/index.ts';
import { oneOf } from '../../../../src/testing/simulation/plan/options.ts';
import {
  defineWorkflow,
  type Flow,
  type StepContext,
  type Workflow,
  type Workflows,
  workflowMachine,
} from '../../../../src/workflows/index.ts';
import { shardKeys } from '../../../../src/workflows/service/state.ts';
import { byName } from '../../../../src/workflows/service/v1/keys.ts';
import type { WorkerProcess } from '../workflows/worker-process.ts';
import { isDoomed, type Order, type Story } from './story.ts';

const fates = ['completed', 'completed', 'completed', 'completed', 'failed'] as const;

/** A simulated node has one service, so the command that others would own is a part of it. */
export function serviceWithDeposits() {
  const own = {
    deposit: command({ key: (key: string) => key }, (_: object, key: string) => key),
  };
  const { definition, commands } = workflowMachine;
  const extended = { ...definition, commands: { ...commands, ...own } };
  return defineMachine(extended as never) as unknown as typeof workflowMachine & {
    readonly commands: typeof own;
  };
}

export type Service = ReturnType<typeof serviceWithDeposits>;

export function workflowsOf(story: Story, service: Service, worker: WorkerProcess): Workflow[] {
  const part = defineWorkflow('part', (flow) => flow.step('work', () => worker.sleep(100)));

  async function body(flow: Flow): Promise<void> {
    const order = must(
      story.orders.find(({ id }) => id === flow.id),
      'the order was drawn',
    );
    const { fate, stepMs, resultLength } = order;
    const charge = ({ idempotencyKey }: StepContext): string => {
      order.chargeKey ??= idempotencyKey;
      story.run.check(order.chargeKey === idempotencyKey, secondStartRule, () => order.id);
      return receiptOf(story, order);
    };
    const undo = (): void => {
      order.hasFailedUndo = isDoomed(order);
      if (order.hasFailedUndo) throw new Error('the provider is down');
    };
    await flow.step('charge', charge, { undo, ...(isDoomed(order) && { attempts: 1 }) });
    const fetch = async (): Promise<string> => {
      await worker.sleep(stepMs);
      return 'x'.repeat(resultLength);
    };
    await flow.step('first', fetch);
    if (order.hasChild) await flow.child('part', part, undefined);
    if (order.hasCall) await flow.call('deposit', service.commands.deposit, order.id);
    await flow.step('second', fetch);
    if (story.plan.filling === 'begun') await flow.sleep('pause', 3_000);
    if (fate === 'cancelled') await flow.waitFor('never');
    if (fate !== 'completed') throw new Error('the order fails');
  }

  return [defineWorkflow('order', body), part] as Workflow[];
}

/** The result of an order's charge, which whoever undoes that needs. */
export function receiptOf({ plan }: Story, { id }: Order): string {
  return id.padEnd(plan.filling === 'unsettled' ? 5_000 : 0, '.');
}

export const secondStartRule = 'The id of a run prevents a second start, also if it was dropped';

export function newOrder({ run: { random }, plan, orders }: Story): Order {
  const mayBeDoomed = orders.filter(isDoomed).length < plan.doomedCountMax;
  const rarity = plan.filling === 'unsettled' ? 1 : plan.filling === 'lists' ? 3 : 8;
  const isDoomedNow = mayBeDoomed && random.below(rarity) === 0;
  const order: Order = {
    id: idOf(orders.length, plan.filling === 'lists' ? shardKeys.slice(0, 2) : shardKeys),
    fate: oneOf(random, isDoomedNow ? (['stranded', 'cancelled'] as const) : fates),
    hasChild: random.below(6) === 0,
    hasCall: random.below(6) === 0,
    resultLength: oneOf(random, plan.resultLengths),
    stepMs: oneOf(random, [20, 500, 1_500]),
    isAccepted: false,
    isCancelled: false,
    hasFailedUndo: false,
  };
  orders.push(order);
  return order;
}

function shardOfOrder(id: string): string {
  return byName({ workflow: 'order', id });
}

function idOf(number: number, shards: readonly string[]): string {
  for (let count = 0; ; count++)
    if (shards.includes(shardOfOrder(`${number}-${count}`))) return `${number}-${count}`;
}

/** @returns false if memory, or the room for unsettled runs, is full */
export async function tryStart(story: Story, flows: Workflows, order: Order): Promise<boolean> {
  try {
    await flows.start('order', 'x'.repeat(story.plan.inputLength), { id: order.id });
  } catch (error) {
    const isForUnsettled =
      isKommanderError(error, 'COMMAND_REFUSED') && error.details.refusal === 'TOO_MANY_UNSETTLED';
    if (!isForUnsettled && !isKommanderError(error, 'MEMORY_FULL')) throw error;
    story.run.count(isForUnsettled ? 'refusedForUnsettled' : 'refused');
    return false;
  }
  order.isAccepted = true;
  return true;
}

/** Cancels the orders with that fate which have something to undo. */
export async function cancelDue({ orders }: Story, flows: Workflows): Promise<void> {
  for (const order of orders) {
    if (order.fate !== 'cancelled' || order.isCancelled || order.chargeKey === undefined) continue;
    await flows.cancel('order', order.id).catch((error: unknown) => {
      // Another caller has cancelled it, and it was dropped. The last check judges that.
      if (!order.hasFailedUndo && !order.isCancelled) throw error;
    });
    order.isCancelled = true;
  }
}
