// The workflows that a worker runs: they interpret the program of an order, as one version of the
// code has it. A function returns the receipts of all effects on which its result relies.

import { must, unreachable } from '../../../../src/base/assert.ts';
import { defineWorkflow, type Flow, type Workflow } from '../../../../src/workflows/index.ts';
import { readInbox } from './inbox.ts';
import { priceIn } from './ledger.ts';
import { listedIn } from './oracle.ts';
import {
  type Basis,
  expect,
  type Input,
  keyOf,
  lastingRules,
  type Member,
  type Order,
  type Outcome,
  pathOf,
  type Receipt,
  type Result,
  type RunName,
  type Scene,
} from './orders.ts';
import {
  type CallPart,
  type ChildPart,
  type FlagPart,
  type Part,
  programOf,
  removedUpTo,
  type StepPart,
  type WaitPart,
} from './programs.ts';
import type { Payment, Service } from './service.ts';
import { attemptStep, attemptUndo, type Place, planted } from './steps.ts';
import type { WorkerProcess } from './worker-process.ts';

interface Scope extends Place {
  readonly flow: Flow;
  readonly service: Service;
  readonly child: Workflow<Input, Result>;
  readonly seen: string[];
  /** The effects with an undo that the function, or a run above it, has got so far. */
  readonly basis: Basis;
}

export function workflowsOf(scene: Scene, service: Service, worker: WorkerProcess): Workflow[] {
  const removed = removedUpTo(worker.version);
  const define = (name: string, options = {}): Workflow<Input, Result> =>
    defineWorkflow({ name, removed, ...options }, async (flow, input: Input) => {
      const order = must(scene.orders[input.order], 'the order was drawn');
      const { earlier, parent } = input;
      const { body, lapCount } = programOf(order.program, parent?.[1]);
      const member = memberOf(scene, order, { workflow: name, id: flow.id }, input);
      const seen = [...(earlier?.seen ?? [])];
      const given = [...(order.bases.get(parent?.join('') ?? '') ?? [])];
      const basis: Basis = new Map(given.filter(([, at]) => !order.effects[at]?.undoneBy));
      const scope: Scope = { scene, worker, order, member, flow, service, child, seen, basis };
      const outcomes = [...(earlier?.outcomes ?? []), ...(await perform(scope, body))];
      const result = { path: member.path, outcomes, seen: [...seen] };
      scope.returnedMs = scene.run.nowMs();
      member.hasReturned = true;
      if (member.lap + 1 === lapCount) return result;
      return flow.continueAsNew({ ...input, lap: member.lap + 1, earlier: result });
    });
  const child = define('child');
  return [child, define('order'), define('limited', { concurrency: 8 })];
}

function memberOf(scene: Scene, order: Order, name: RunName, input: Input): Member {
  const { members } = order;
  const { parent, lap = 0, earlier } = input;
  const path = pathOf(input);
  const known = members.get(path);
  expect(scene, order, lastingRules.oneRun, {
    holds: known === undefined || known.id === name.id,
    what: `${path} is ${known?.id} and ${name.id}`,
  });
  if (known !== undefined) return known;
  const above = parent && { member: must(members.get(parent[0]), 'it has run'), name: parent[1] };
  const member = { ...name, path, lap, parent: above, permitted: new Set<string>() };
  members.set(path, member);
  order.runs.set(keyOf(name), name);
  if (earlier === undefined) return member;
  must(members.get(earlier.path), 'the lap before has run').isContinued = true;
  scene.run.count('continued');
  return member;
}

async function perform(scope: Scope, part: Part): Promise<Outcome[]> {
  const { flow, worker } = scope;
  switch (part.kind) {
    case 'step':
      return await step(scope, part);
    case 'call':
      return [await pay(scope, part)];
    case 'child':
      return await runChild(scope, part);
    case 'inbox':
      return await readInbox(flow, worker, part);
    case 'wait':
      return await wait(scope, part);
    case 'flag':
      return await invoice(scope, part);
    case 'sleep':
      await flow.sleep(part.name, part.ms);
      return [];
    case 'sequence': {
      const outcomes: Outcome[] = [];
      for (const each of part.parts) outcomes.push(...(await perform(scope, each)));
      return outcomes;
    }
    case 'all':
      return (await Promise.all(part.parts.map((each) => perform(scope, each)))).flat();
    case 'map':
      return await fanOut(scope, part);
    case 'race': {
      const raced = perform(scope, part.body);
      return (await Promise.race([raced, flow.sleep(part.name, part.ms)])) ?? [];
    }
    case 'catch':
      return await perform(scope, part.body).catch(() => perform(scope, part.handler));
    case 'saga':
      return await saga(scope, part);
    case 'bug':
      if (worker.version >= part.correctedIn) return [];
      throw new (part.correctedIn % 2 === 0 ? TypeError : Error)(`${planted} ${part.name}`);
    default:
      return unreachable(part);
  }
}

async function wait(scope: Scope, part: WaitPart): Promise<Receipt[]> {
  const { flow, worker } = scope;
  const { name, isAny, signals, timeoutMs: timeout } = part;
  if (timeout > 500) scope.scene.waiting.push(scope.order);
  const got = isAny
    ? await flow.waitForAny(name, listedIn(part, worker.version), { timeout })
    : await flow.waitFor(name, { signal: signals.join(), timeout });
  const next = got === undefined ? part.onTimeout : part.onSignal;
  return next === undefined ? [] : await step(scope, next);
}

async function invoice(scope: Scope, { name, collect }: FlagPart): Promise<Receipt[]> {
  const { flow } = scope;
  const state = { isPaid: false };
  const paid = flow.waitFor(name, { signal: 'paid' }).then(() => {
    state.isPaid = true;
  });
  await Promise.race([paid, flow.sleep(`${name} term`, 50)]);
  await flow.sleep(`${name} grace`, 1_000);
  // A payment that has only prevented a step would otherwise look unused at `continueAsNew`.
  scope.seen.push(`${name} ${state.isPaid}`);
  return state.isPaid ? [] : await step(scope, collect);
}

async function step(scope: Scope, part: StepPart): Promise<Receipt[]> {
  const { flow, worker } = scope;
  const { name, attempts, timeoutMs, addedIn, removedIn = Infinity } = part;
  if (worker.version >= removedIn) return [];
  if (addedIn !== undefined && worker.version < addedIn) {
    scope.order.passed.add(scope.member.path + name);
    return [];
  }
  if (addedIn !== undefined && flow.hasPassed(name)) {
    scope.seen.push(`skipped ${scope.member.path}${name}`);
    return [];
  }
  const asked = { ...part, reliesOn: [...scope.basis.values()] };
  const receipt = await flow.step<Promise<Receipt>>(
    name,
    (context) => attemptStep(scope, asked, context),
    {
      attempts,
      backoff: 50,
      ...(timeoutMs !== undefined && { timeout: timeoutMs }),
      ...(part.undo && { undo: (done, context) => attemptUndo(scope, part, done, context) }),
    },
  );
  noteSeen(scope, name, receipt.site === scope.member.path + name);
  if (part.undo) scope.basis.set(receipt.site, receipt.serial);
  return [receipt];
}

function paymentOf(scope: Scope, part: Omit<CallPart, 'kind'>): Payment {
  const { order, member, worker } = scope;
  const reliesOn = [...scope.basis.values()];
  const { name, hasUndo, refusals } = part;
  const amount = priceIn(worker.version);
  return { name, hasUndo, refusals, order: order.number, member: member.path, amount, reliesOn };
}

async function pay(scope: Scope, part: Omit<CallPart, 'kind'>): Promise<Receipt> {
  const { pay, refund } = scope.service.commands;
  const options = part.hasUndo ? { undo: refund } : {};
  const receipt = await scope.flow.call(part.name, pay, paymentOf(scope, part), options);
  noteSeen(scope, part.name, receipt.site === scope.member.path + part.name);
  if (part.hasUndo) scope.basis.set(receipt.site, receipt.serial);
  return receipt;
}

async function runChild(scope: Scope, { name, hasUndo, lapCount }: ChildPart): Promise<Outcome[]> {
  const { flow, order, member, child } = scope;
  const parent = [member.path, name] as const;
  // The input stays the same in a retry, as if the child looked these effects up by itself. A
  // replay with other answers of its guards may get here later, so only what all have got counts.
  const given = order.bases.get(parent.join('')) ?? new Map(scope.basis);
  for (const [site, serial] of given)
    if (scope.basis.has(site)) given.set(site, Math.max(serial, scope.basis.get(site) ?? 0));
    else given.delete(site);
  order.bases.set(parent.join(''), given);
  const result = await flow.child(name, child, { order: order.number, parent }, { undo: hasUndo });
  noteSeen(scope, name, result.path === pathOf({ parent, lap: lapCount - 1 }));
  for (const each of hasUndo ? result.outcomes : [])
    if (typeof each === 'object' && order.effects[each.serial]?.hasUndo)
      scope.basis.set(each.site, each.serial);
  return [...result.outcomes];
}

function noteSeen({ scene, order, member, seen }: Scope, name: string, isOwn: boolean): void {
  seen.push(member.path + name);
  expect(scene, order, 'A step, call or child gives its own result', {
    holds: isOwn,
    what: `${member.path}${name} has given that of another`,
  });
}

async function fanOut(scope: Scope, part: Part & { kind: 'map' }): Promise<Outcome[]> {
  const { scene, order, flow } = scope;
  const { parts, concurrency } = part;
  let openCount = 0;
  const performOne = async (each: Part): Promise<Outcome[]> => {
    openCount += 1;
    expect(scene, order, 'A fan-out keeps its limit', {
      // Code that does not fit a history tries whether a wider fan-out does, and runs no step.
      holds: openCount <= concurrency || scene.features.has('changes'),
      what: `${openCount} items are under way`,
    });
    return await perform(scope, each).finally(() => {
      openCount -= 1;
    });
  };
  return (await flow.map(parts, performOne, { concurrency })).flat();
}

async function saga(scope: Scope, part: Part & { kind: 'saga' }): Promise<Outcome[]> {
  const call = { name: part.name, hasUndo: false, refusals: [0, 0] } as const;
  const receipt = await pay(scope, call);
  try {
    return [receipt, ...(await perform(scope, part.body))];
  } catch (error) {
    const payment = { ...paymentOf(scope, call), amount: receipt.amount };
    await scope.flow.call(`${part.name} back`, scope.service.commands.refund, payment);
    if (part.throws) throw error;
    return [];
  }
}
