// The service of the workflows, with two more commands for generated workflows to call. A simulated
// node has one service, so they cannot have their own; their calls travel as messages all the same.
// The commands keep no state: the first replica that runs one enters it into the ledger.

import { must } from '../../../../src/base/assert.ts';
import { type CommandContext, command, defineMachine } from '../../../../src/index.ts';
import { workflowMachine } from '../../../../src/workflows/index.ts';
import { checkBeginning, effectWith, enter, receiptOf, standing, undo } from './ledger.ts';
import { observedCommands } from './observer.ts';
import { expect, type Receipt, type Scene } from './orders.ts';
import type { CallPart } from './programs.ts';

export interface Payment extends Omit<CallPart, 'kind'> {
  readonly order: number;
  /** The path of its member. */
  readonly member: string;
  readonly amount: number;
  readonly reliesOn: readonly number[];
}

export type Service = ReturnType<typeof serviceOf>;

export function serviceOf(scene: Scene) {
  const orderOf = ({ order }: Payment) => must(scene.orders[order], 'the order was drawn');
  const refunds = new Set<string>();
  const byAccount = { key: ({ order }: Payment) => `account${order % 8}` };

  function pay(payment: Payment, key: string): Receipt {
    const order = orderOf(payment);
    const known = effectWith(order, key);
    if (known !== undefined) return receiptOf(known);
    const { name, amount, hasUndo, reliesOn } = payment;
    const member = must(order.members.get(payment.member), 'its function has run');
    checkBeginning(scene, order, member, name);
    const isReliable = payment.refusals[1] === 0;
    scene.run.count('calls');
    return receiptOf(
      enter(scene, order, { name, amount, hasUndo, isReliable, member, key, reliesOn }),
    );
  }

  function refund(payment: Payment, key: string): void {
    if (refunds.has(key)) return;
    refunds.add(key);
    const order = orderOf(payment);
    const { name, amount } = payment;
    const paid = standing(order).find(({ site }) => site === payment.member + name);
    expect(scene, order, 'An effect is undone at most once', {
      holds: paid !== undefined,
      what: `${name} is refunded, but not paid`,
    });
    if (paid !== undefined) undo(scene, order, { ...paid, amount }, key);
  }

  const isRefused = ({ random }: CommandContext, percent: number) => random() * 100 < percent;
  const own = {
    pay: command(byAccount, (_: object, payment: Payment, context) =>
      isRefused(context, payment.refusals[0])
        ? context.refuse('PLANTED')
        : pay(payment, context.newId()),
    ),
    refund: command(byAccount, (_: object, payment: Payment, context) =>
      isRefused(context, payment.refusals[1])
        ? context.refuse('PLANTED')
        : refund(payment, context.newId()),
    ),
  };
  const { definition, commands } = workflowMachine;
  const extended = { ...definition, commands: { ...commands, ...observedCommands(scene), ...own } };
  return defineMachine(extended as never) as unknown as typeof workflowMachine & {
    readonly commands: typeof own;
  };
}
