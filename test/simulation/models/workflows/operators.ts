// What applications and operators do: they start orders, send signals, deploy, and cancel and retry
// whichever run of an order they come across.

import { must } from '../../../../src/base/assert.ts';
import { oneOf } from '../../../../src/testing/simulation/plan/options.ts';
import type { Workflows } from '../../../../src/workflows/index.ts';
import type { Answer, ModelClient, ModelProcess } from '../support/model.ts';
import { flowsWith } from './access.ts';
import { standing } from './ledger.ts';
import { rules } from './oracle.ts';
import { expect, type Input, keyOf, type Order, type RunName, tell } from './orders.ts';
import { drawProgram, lastVersion, partsIn, signalNames } from './programs.ts';
import type { Crew } from './workers.ts';

/** Operators choose among so many of the newest orders. */
const recentCount = 24;

export function flowsOn({ accessOf }: Crew, host: ModelProcess): Workflows {
  return flowsWith(accessOf(host), host.clock, async () => {});
}

export async function operate(crew: Crew, client: ModelClient): Promise<void> {
  const { scene } = crew;
  const { run, orders } = scene;
  const { random } = client;
  const dueVersion = Math.floor(((lastVersion + 1) * run.nowMs()) / run.settings.durationMs);
  if (!run.isOver) scene.version = Math.min(dueVersion, lastVersion);
  if (orders.length === 0 || random.below(3) === 0) return await startOrder(crew, client);
  const waiting = random.below(3) === 0 ? scene.waiting.splice(-1 - random.below(8), 1) : [];
  if (waiting[0] !== undefined) return await sendSignal(crew, client, waiting[0]);
  const troubled = random.below(2) === 0 ? scene.troubled.pop() : undefined;
  const order = troubled ?? oneOf(random, orders.slice(-recentCount));
  const name = random.below(2) === 0 ? order.root : oneOf(random, [...order.runs.values()]);
  const seen = await ask(crew, client, (flows) => flows.inspect(name.workflow, name.id));
  const status = seen.kind === 'done' ? seen.value?.status : undefined;
  if (status === 'failed' || status === 'stuck') {
    order.isRepaired ||= random.below(2) === 0;
    await retry(crew, client, { order, name });
  } else if (status !== undefined && (troubled !== undefined || random.below(4) === 0))
    await cancel(crew, client, { order, name, force: random.below(8) === 0 });
}

function ask<Value>(
  crew: Crew,
  client: Pick<ModelClient, 'call'>,
  work: (flows: Workflows) => Promise<Value>,
): Promise<Answer<Value>> {
  return client.call((process) => work(flowsOn(crew, process)));
}

function textOf(answer: Answer<unknown>): string {
  if (answer.kind === 'done') return String(answer.value);
  return answer.kind === 'lost' ? 'no answer' : answer.error.message;
}

async function startOrder(crew: Crew, client: ModelClient): Promise<void> {
  const { scene } = crew;
  const { random } = client;
  const number = scene.orders.length;
  const root = { workflow: random.below(10) === 0 ? 'limited' : 'order', id: `${number}` };
  const order: Order = {
    number,
    root,
    program: drawProgram(random, scene.features),
    runs: new Map([[keyOf(root), root]]),
    members: new Map(),
    effects: [],
    abandoned: new Set(),
    bases: new Map(),
    subjects: new Map(),
    signals: [],
    usedUp: new Set(),
    writers: new Map(),
    judged: new Set(),
    failureCounts: new Map(),
    keys: new Map(),
    passed: new Set(),
    retriedAlone: new Set(),
    events: [],
    isStarted: false,
    isRepaired: false,
    isRetried: false,
    isForced: false,
    isRestored: false,
  };
  scene.orders.push(order);
  const start = (flows: Workflows): Promise<string> =>
    flows.start<Input>(root.workflow, { order: number }, { id: root.id });
  // A start beside a worker claims the run in the same write.
  const answer = await (random.below(2) === 0
    ? ask(crew, client, start)
    : client.call((host) => must(crew.workers.get(host), 'it is open').unlessKilled(start), 500));
  order.isStarted = answer.kind === 'done' && answer.value !== undefined;
  tell(scene, order, `start: ${textOf(answer)}`);
  for (let count = order.isStarted && hasWaits(order) ? random.below(3) : 0; count > 0; count--) {
    await scene.run.sleep(random.below(200));
    await sendSignal(crew, client, order);
  }
  const { body } = order.program;
  if (order.isStarted && 'parts' in body && body.parts.some(({ kind }) => kind === 'inbox'))
    await sendSignals(crew, client, order);
}

function hasWaits({ program }: Order): boolean {
  return partsIn(program).some(({ kind }) => kind === 'wait' || kind === 'flag');
}

async function sendSignal(crew: Crew, client: ModelClient, order: Order): Promise<void> {
  const { workflow, id } = order.root;
  const isInvoice = partsIn(order.program).some(({ kind }) => kind === 'flag');
  const name = oneOf(client.random, [
    ...signalNames,
    ...(isInvoice ? Array<string>(4).fill('paid') : []),
  ]);
  const number = ++crew.scene.signalCount;
  const answer = await ask(crew, client, (flows) => flows.signal(workflow, id, name, number));
  tell(crew.scene, order, `signal ${name} ${number}: ${textOf(answer)}`);
}

/** Each signal is sent when the one before it has been accepted, and some are sent twice. */
async function sendSignals(crew: Crew, client: ModelClient, order: Order): Promise<void> {
  const { scene } = crew;
  const { random } = client;
  const { workflow, id } = order.root;
  const lastNumber = 1 + random.below(5);
  const undoable = (): number[] =>
    standing(order)
      .filter(({ member, hasUndo, isDenied }) => hasUndo && !isDenied && !member.parent)
      .map(({ serial }) => serial);
  const before: number[][] = [];
  // Some senders answer an effect, as the webhook of a payment does.
  for (let count = random.below(2) * 20; count > 0 && undoable().length === 0; count--)
    await scene.run.sleep(20);
  for (let number = 0, sentCount = 0; number <= lastNumber && sentCount < 10; sentCount++) {
    if (random.below(2) === 0) await scene.run.sleep(random.below(300));
    const [name, data] = number === lastNumber ? ['end', -number - 1] : ['add', number];
    const earlier = before[number] ?? undoable();
    before[number] = earlier;
    const options = { idempotencyKey: `${number}` };
    const answer = await ask(crew, client, (flows) =>
      flows.signal(workflow, id, name, data, options),
    );
    tell(scene, order, `signal ${name} ${number}: ${textOf(answer)}`);
    if (answer.kind === 'failed' && answer.error.code === 'COMMAND_REFUSED') return;
    if (answer.kind === 'done')
      order.subjects.set(
        number,
        undoable().filter((serial) => earlier.includes(serial)),
      );
    if (answer.kind === 'done' && random.below(5) > 0) number += 1;
    else scene.run.count('signalsRepeated');
  }
}

interface Subject {
  readonly order: Order;
  readonly name: RunName;
}

export async function retry(
  crew: Crew,
  client: Pick<ModelClient, 'call'>,
  { order, name }: Subject,
): Promise<void> {
  const { scene } = crew;
  order.isRetried = true;
  tell(scene, order, `retry of ${keyOf(name)}${order.isRepaired ? ', repaired' : ''}`);
  const answer = await ask(crew, client, (flows) => flows.retry(name.workflow, name.id));
  tell(scene, order, `retry of ${keyOf(name)}: ${textOf(answer)}`);
  expect(scene, order, rules.refusal, {
    holds: !textOf(answer).includes('the unread signal "stray"'),
    what: textOf(answer),
  });
  if (answer.kind === 'done' && answer.value)
    scene.run.count(keyOf(name) === keyOf(order.root) ? 'retried' : 'childRetried');
  if (answer.kind === 'failed' && answer.error.code === 'COMMAND_REFUSED')
    scene.run.count(/came after/.test(answer.error.message) ? 'followerRefused' : 'retryRefused');
  else if (haveAllAboveReturned(order, name)) order.retriedAlone.add(keyOf(name));
}

function haveAllAboveReturned({ members }: Order, name: RunName): boolean {
  let above = [...members.values()].find((member) => keyOf(member) === keyOf(name))?.parent;
  while (above?.member.hasReturned) above = above.member.parent;
  return above === undefined;
}

export async function cancel(
  crew: Crew,
  client: Pick<ModelClient, 'call'>,
  { order, name, force = false }: Subject & { readonly force?: boolean },
): Promise<void> {
  const { scene } = crew;
  order.isForced ||= force;
  const what = `${force ? 'forced ' : ''}cancellation of ${keyOf(name)}`;
  tell(scene, order, what);
  const answer = await ask(crew, client, (flows) =>
    flows.cancel(name.workflow, name.id, { force }),
  );
  tell(scene, order, `${what}: ${textOf(answer)}`);
  if (answer.kind === 'done' && answer.value && force) scene.run.count('forced');
}
