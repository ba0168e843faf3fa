// Enters effects and their undos into the ledger, and checks the rules that hold at that moment.
// Like a provider of payments, it answers a key that it knows with the first receipt, even if that
// effect has been undone since.

import { isDeepStrictEqual } from 'node:util';
import {
  type Effect,
  expect,
  keyOf,
  type Member,
  type Order,
  type Receipt,
  type Scene,
  tell,
} from './orders.ts';

export function receiptOf({ site, serial, amount }: Receipt): Receipt {
  return { site, serial, amount };
}

export function effectWith(order: Order, key: string): Effect | undefined {
  return order.effects.find((effect) => effect.key === key);
}

export function standing(order: Order): Effect[] {
  return order.effects.filter(({ undoneBy }) => undoneBy === undefined);
}

export function enter(scene: Scene, order: Order, given: Omit<Effect, 'serial' | 'site'>): Effect {
  const effect = { ...given, site: given.member.path + given.name, serial: order.effects.length };
  order.effects.push(effect);
  scene.run.count('effects');
  tell(scene, order, `EFFECT ${effect.serial} of ${effect.site}: ${effect.amount}`);
  return effect;
}

/** Checks, as a step or call begins for the first time, that no run above it undoes already. */
export function checkBeginning(scene: Scene, order: Order, member: Member, name: string): void {
  if (order.isRetried || order.isForced) return;
  // A completed child that is undone runs a lost step again, because the undo needs its result.
  if (member.hasReturned) return;
  // A run that has returned does not wait for a child that has lost a race.
  for (let above = member.parent?.member; above && !above.hasReturned; above = above.parent?.member)
    expect(scene, order, 'A run stops its children before it undoes', {
      holds: above.undoingSinceMs === undefined,
      what: `${name} begins, although ${keyOf(above)} undoes since ${above.undoingSinceMs}`,
    });
}

/** @param given what the undo has got, which may be anything */
export function undo(scene: Scene, order: Order, given: Receipt | undefined, key: string): void {
  const effect = order.effects[given?.serial ?? -1];
  expect(scene, order, 'An undo gets what was really done', {
    holds: effect !== undefined && given !== undefined && isSame(effect, given),
    what: `an undo has got ${JSON.stringify(given && receiptOf(given))}`,
  });
  if (effect === undefined || effect.undoneBy === key) return;
  expect(scene, order, 'An effect is undone at most once', {
    holds: effect.undoneBy === undefined,
    what: `${effect.name} is undone under a second key`,
  });
  effect.undoneBy = key;
  if (effect.hasUndo) effect.member.undoingSinceMs ??= scene.run.nowMs();
  scene.run.count(effect.hasUndo ? 'undone' : 'compensated');
  if (effect.member.parent && effect.member.hasReturned) scene.run.count('childUndone');
  if (effect.amount !== priceIn(scene.version)) scene.run.count('undoneAfterDeployment');
  tell(scene, order, `UNDONE ${effect.serial} of ${effect.site}`);
}

export function isSame(one: Receipt, other: Receipt): boolean {
  return isDeepStrictEqual(receiptOf(one), receiptOf(other));
}

/** Every deployment changes the amounts. */
export function priceIn(version: number): number {
  return 100 + version;
}
