// A retry keeps nothing that has followed an undone step, and skips nothing that a run has reached.
// Slow: its cases share a cluster, which needs a process of its own.

import assert from 'node:assert/strict';
import { beforeEach, test } from 'node:test';
import { sleep } from '../../src/base/sleep.ts';
import { defineWorkflow, type Flow, type Workflow } from '../../src/workflows/index.ts';
import { reached, sharedStage } from './support.ts';

const stage = sharedStage();
let count = 0;
let isDown = true;
let log: string[] = [];

beforeEach(() => {
  isDown = true;
  log = [];
});

const clock = () => stage.cluster.node().clock ?? assert.fail('a test cluster has a clock');

async function logged(name: string): Promise<void> {
  while (!log.includes(name)) await sleep(clock(), 10);
}

const act = (flow: Flow, name: string, options = {}) =>
  flow.step(name, () => void log.push(name), options);
const open = (flow: Flow) => act(flow, 'open', { undo: () => log.push('refund') });
const ship = (flow: Flow) =>
  flow.step('ship', () => assert.ok(!isDown, 'the carrier is down'), { attempts: 1 });

type Body = (flow: Flow, child: (body: Body) => Workflow<void>) => Promise<unknown>;

/** Lets a run fail, after it and its children have got the signal `paid` if `isPaid`. */
async function failedRun(body: Body, { isPaid = false } = {}): Promise<Workflow<void>> {
  const { flows, cluster } = stage;
  let inner: Body | undefined;
  const child: Workflow<void, unknown> = defineWorkflow(`part-${++count}`, async (flow) => {
    await inner?.(flow, () => child);
  });
  const workflow = defineWorkflow(`order-${count}`, (flow) =>
    body(flow, (given) => {
      inner = given;
      return child;
    }),
  );
  await flows.start(workflow, undefined, { id: 'a' });
  stage.work(workflow, child);
  await cluster.advance(100);
  const { steps = [] } = (await flows.inspect(workflow, 'a')) ?? {};
  const isOwn = steps.some(({ kind }) => kind === 'signal');
  const [part] = isOwn ? [] : await flows.list({ workflow: child.name, status: 'waiting' });
  if (isPaid) await flows.signal(part?.workflow ?? workflow, part?.id ?? 'a', 'paid');
  await reached(stage, [workflow, 'a'], 'failed');
  isDown = false;
  return workflow;
}

const inTurn =
  (...parts: Body[]): Body =>
  async (flow, child) => {
    for (const part of parts) await part(flow, child);
  };
const paid: Body = (flow) => flow.waitFor('paid');
const inChild =
  (body: Body, options = {}): Body =>
  (flow, child) =>
    flow.child('part', child(body), undefined, options);
const rest: Body = (flow) => flow.sleep('rest', 200);

const unsafe: Record<string, [kept: string, body: Body]> = {
  'a signal': ['the signal "paid"', inTurn(open, paid, ship)],
  'one of several signals': [
    'the signal "paid"',
    inTurn(open, (flow) => flow.waitForAny('answer', ['declined', 'paid']), ship),
  ],
  'a signal that has overtaken the result of its step': [
    'the signal "paid"',
    inTurn((flow) => {
      const signal = flow.waitFor('paid');
      const slow = () => logged('heard');
      return Promise.all([
        signal.then(() => log.push('heard')),
        flow.step('open', slow, { undo() {} }),
      ]);
    }, ship),
  ],
  'a signal in a child': [
    'the signal "paid" in the child "part"',
    inTurn(open, inChild(inTurn(paid, ship))),
  ],
  'a signal in a child that was undone': [
    'the signal "paid"',
    inTurn(inChild(inTurn(open, paid), { undo: true }), ship),
  ],
  'a signal beside a child that has undone its step': [
    'the signal "paid"',
    (flow, child) =>
      Promise.all([
        inChild(inTurn(open, rest, (own) => act(own, 'hold', { undo() {} }), ship))(flow, child),
        paid(flow, child),
      ]),
  ],
  'a step without an undo': [
    'the result of "check"',
    inTurn(open, (flow) => act(flow, 'check'), ship),
  ],
  'a child without an undo': ['the result of "part"', inTurn(open, inChild(inTurn()), ship)],
};

for (const [name, [kept, body]] of Object.entries(unsafe))
  test(`a retry that would keep ${name} is refused, and force keeps it`, async () => {
    const { flows } = stage;
    const workflow = await failedRun(body, { isPaid: kept.includes('paid') });
    const error = (await flows.retry(workflow, 'a').catch((thrown: unknown) => thrown)) as Error;
    assert.match(error.message, new RegExp(`would keep ${kept}, which came after "(open|part)"`));
    assert.equal(await flows.retry(workflow, 'a', { force: true }), true);
    await reached(stage, [workflow, 'a'], 'completed');
  });

test('what came before an undone step, or began beside it, is kept at every retry', async () => {
  const slow = (flow: Flow) =>
    flow.step('beside', () =>
      logged('mail')
        .then(() => sleep(clock(), 20))
        .then(() => log.push('beside')),
    );
  const both: Body = (flow) => Promise.all([open(flow), act(flow, 'mail'), slow(flow)]);
  const workflow = await failedRun(inTurn(paid, both, ship), { isPaid: true });
  for (const status of ['failed', 'completed'] as const) {
    isDown = status === 'failed';
    await stage.flows.retry(workflow, 'a');
    await reached(stage, [workflow, 'a'], status);
  }
  assert.deepEqual(log, ['open', 'mail', 'beside', 'refund', 'open', 'refund', 'open']);
});

for (const [where, wrap] of [
  ['run', (body: Body) => body],
  ['child', inChild],
] as const)
  test(`the sleeps, timeouts and caught errors of a ${where} after an undone step run again`, async () => {
    const check = () => assert.fail(`attempt ${log.push('check')}`);
    const after = inTurn(
      rest,
      (flow) => flow.waitFor('objection', { timeout: 200 }).catch(() => {}),
      (flow) => flow.waitForAny('appeal', ['appeal'], { timeout: 200 }),
      (flow) => flow.step('check', check, { attempts: 1 }).catch(() => {}),
      ship,
    );
    const workflow = await failedRun(inTurn(open, wrap(after)));
    await stage.flows.retry(workflow, 'a');
    await stage.cluster.advance(550);
    assert.deepEqual(log, ['open', 'check', 'refund', 'open']);
    await reached(stage, [workflow, 'a'], 'completed');
    assert.equal(log.at(-1), 'check');
  });

test('a retry runs a guarded step again that has failed beside others', async () => {
  const screen = async (payee: string) => {
    if (payee !== 'blocked') return;
    await logged('pay ada');
    throw new Error('this payee must get nothing');
  };
  const workflow = await failedRun((flow) =>
    flow.map(['blocked', 'ada'], async (payee) => {
      if (!flow.hasPassed(`screen ${payee}`))
        await flow.step(`screen ${payee}`, () => screen(payee), { attempts: 1 });
      await act(flow, `pay ${payee}`);
    }),
  );
  await stage.flows.retry(workflow, 'a');
  await assert.rejects(stage.flows.result(workflow, 'a'), /must get nothing/);
  assert.deepEqual(log, ['pay ada']);
});

for (const parent of ['has completed', 'still waits', 'may yet be undone'])
  test(`the failed child of a parent that ${parent} is ${parent === 'has completed' ? '' : 'not '}retried alone`, async () => {
    const { flows } = stage;
    const letter = defineWorkflow(`letter-${++count}`, ship);
    const mailing = defineWorkflow(`mailing-${count}`, async (flow) => {
      await Promise.allSettled([flow.child('ada', letter, undefined)]);
      if (parent === 'still waits') await flow.waitFor('never');
    });
    const campaign = defineWorkflow(`campaign-${count}`, async (flow) => {
      await flow.child('mailing', mailing, undefined, { undo: true });
      if (parent === 'may yet be undone') await flow.waitFor('never');
    });
    stage.work(letter, mailing, campaign);
    await flows.start(campaign);
    await stage.cluster.advance(1_000);
    isDown = false;
    const [{ id } = assert.fail()] = await flows.list({ workflow: letter.name, status: 'failed' });
    if (parent !== 'has completed')
      return await assert.rejects(flows.retry(letter, id), /child of the run .* with force$/);
    assert.equal(await flows.retry(letter, id), true);
    await reached(stage, [letter, id], 'completed');
  });
