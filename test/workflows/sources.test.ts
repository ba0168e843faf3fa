// Outside its steps, a workflow's function gets the same from `Date`, `Math.random` and
// `crypto.randomUUID` in every replay, and must not draw random bytes.

import assert from 'node:assert/strict';
import { randomBytes, randomUUID } from 'node:crypto';
import { type TestContext, test } from 'node:test';
import {
  defineWorkflow,
  type Flow,
  openWorkflows,
  type Workflow,
} from '../../src/workflows/index.ts';
import { RunSources } from '../../src/workflows/worker/run-sources.ts';
import { reached, sharedStage, until, withoutHooks } from './support.ts';

const stage = sharedStage();
const dayMs = 86_400_000;
const timeOf = (date: Date): number => date.getTime();

/** Replaces the workers, so that each run is replayed. */
async function deploy(...workflows: Workflow[]): Promise<void> {
  await stage.flows.close({ timeoutMs: 0 });
  stage.flows = openWorkflows(stage.cluster.node());
  stage.work(...workflows);
}

const runtimes: Record<string, (t: TestContext) => void> = { hooks() {}, 'no hooks': withoutHooks };

for (const [runtime, prepare] of Object.entries(runtimes)) {
  test(`a replay gets the times and random numbers of the first execution, with ${runtime}`, async (t) => {
    prepare(t);
    const calls: [timeMs: number, fraction: number][][] = [];
    const workflow = defineWorkflow(`same ${runtime}`.replaceAll(' ', '-'), async (flow) => {
      const seen: (typeof calls)[number] = [];
      const note = (): number => seen.push([timeOf(new Date()), Math.random()]);
      calls.push(seen);
      note();
      // The clock moves on between the end of the step and its write.
      await flow
        .step('slow', () => stage.cluster.advance(500))
        .then(note)
        .finally(note);
      await Promise.resolve();
      note();
      await flow.map([1, 2], async (item) => [await flow.sleep(`nap ${item}`, 1_000), note()]);
      await flow.waitFor('go');
      note();
    });
    stage.work(workflow);
    await stage.flows.start(workflow, undefined, { id: 'a' });
    await until(stage.cluster, () => calls[0]?.length === 6);
    const { startedAtMs, steps } = await reached(stage, [workflow, 'a'], 'waiting');
    await deploy(workflow);
    await stage.flows.signal(workflow, 'a', 'go');
    await reached(stage, [workflow, 'a'], 'completed');
    const [first = [], replayed = []] = [calls[0], calls.at(-1)];
    assert.deepEqual([replayed.length, replayed.slice(0, 6)], [7, first.slice(0, 6)]);
    const ages = first.map(([timeMs]) => timeMs - startedAtMs);
    assert.ok(ages[0] === 0 && Number(ages[1]) >= 500 && Number(ages[4]) >= 1_500, String(ages));
    assert.equal(new Set(replayed.map(([, fraction]) => fraction)).size, 7);
    assert.equal(steps[0]?.dueMs, undefined);
  });

  test(`steps and the other code of the process get the host's values, with ${runtime}`, async (t) => {
    prepare(t);
    const ids: string[] = [];
    const draw = (): number => ids.push(randomUUID());
    const gate = Promise.withResolvers<void>();
    void gate.promise.then(draw);
    const workflow = defineWorkflow(`host ${runtime}`.replaceAll(' ', '-'), async (flow) => {
      gate.resolve();
      setImmediate(draw);
      const nap = flow.sleep('nap', 100);
      await Promise.all([nap, flow.step('draw', () => draw() > 0 && nap.then(draw))]);
    });
    stage.work(workflow);
    await stage.flows.start(workflow, undefined, { id: 'a' });
    await reached(stage, [workflow, 'a'], 'completed');
    assert.equal(ids.length, 4);
  });
}

test('each run has its own random numbers', async () => {
  const workflow = defineWorkflow('own', async () => Math.random());
  stage.work(workflow);
  const results = new Set<unknown>();
  for (const id of ['a', 'b']) {
    await stage.flows.start(workflow, undefined, { id });
    results.add((await reached(stage, [workflow, id], 'completed')).result);
  }
  assert.equal(results.size, 2);
});

test('a loop of sleeps reaches its deadline', async () => {
  const workflow = defineWorkflow('deadline', async (flow) => {
    const deadlineMs = Date.now() + 2_500;
    let count = 0;
    while (Date.now() < deadlineMs) await flow.sleep(`nap ${count++}`, 1_000);
    return count;
  });
  stage.work(workflow);
  await stage.flows.start(workflow, undefined, { id: 'a' });
  assert.equal((await reached(stage, [workflow, 'a'], 'completed')).result, 3);
});

test("the time does not go back after a step whose worker's clock is ahead", () => {
  const script = { run: 'w/a', uid: '', stamp: '', length: 0, entries: [], beganAtMs: 1 };
  const sources = new RunSources({ script, records: { entries: [] } }, () => {});
  sources.noteOutcome({ name: 'a', kind: 'step', state: 'done', size: 0, dueMs: 9, atMs: 3 });
  sources.noteOutcome({ name: 'b', kind: 'sleep', state: 'done', size: 0, atMs: 5 });
  assert.equal(sources.timeMs('Date.now', Date.now), 9);
});

test('a retry keeps the time at which a run, or its new history, began', async () => {
  for (const isContinued of [false, true]) {
    const times: number[] = [];
    const workflow = defineWorkflow(`retried-${isContinued}`, async (flow, isNew: boolean) => {
      if (isNew) return await flow.continueAsNew(false);
      times.push(Date.now());
      await flow.step('work', () => assert.ok(times.length > 1), { attempts: 1 });
    });
    stage.work(workflow);
    await stage.flows.start(workflow, isContinued, { id: 'a' });
    await reached(stage, [workflow, 'a'], 'failed');
    await stage.cluster.advance(dayMs);
    await stage.flows.retry(workflow, 'a');
    await reached(stage, [workflow, 'a'], 'completed');
    assert.deepEqual(times, [times[0], times[0]]);
  }
});

test('a new run that calls crypto fails before any step, even if it catches the error', async () => {
  let stepCount = 0;
  const workflow = defineWorkflow({ name: 'new', concurrency: 1 }, async (flow) => {
    await Promise.resolve()
      .then(() => randomBytes(8).toString('hex'))
      .catch(() => {});
    await flow.step('reserve', () => stepCount++);
  });
  stage.work(workflow);
  await stage.flows.start(workflow, undefined, { id: 'a' });
  const { error } = await reached(stage, [workflow, 'a'], 'failed');
  assert.match(String(error), /crypto\.randomBytes\(\).*flow\.step/);
  assert.equal(stepCount, 0);
});

test('a child that calls crypto gets stuck, so that its parent is not undone', async () => {
  const shipping = (idOf: () => string) => defineWorkflow('ship', async () => idOf());
  const order = defineWorkflow('order', async (flow) => {
    await flow.step('pay', () => {}, { undo: () => assert.fail('undone') });
    return await flow.child('ship', shipping(String), undefined);
  });
  stage.work(
    order,
    shipping(() => randomBytes(8).toString('hex')),
  );
  await stage.flows.start(order, undefined, { id: 'a' });
  await until(stage.cluster, async () => (await stage.flows.list({ status: 'stuck' })).length > 0);
  await deploy(
    order,
    shipping(() => 'shipped'),
  );
  assert.equal((await reached(stage, [order, 'a'], 'completed')).result, 'shipped');
});

function checkout(
  idOf: (flow: Flow) => string,
  reserve: () => unknown,
): Workflow<undefined, string> {
  return defineWorkflow('checkout', async (flow) => {
    const id = idOf(flow);
    await flow.step('reserve', reserve, { undo: () => assert.fail('undone') });
    await flow.waitFor('shipped');
    return id;
  });
}

test('a run that is under way gets stuck at crypto, and goes on with corrected code', async () => {
  const good = checkout(
    ({ id }) => id,
    () => {},
  );
  stage.work(good);
  await stage.flows.start(good, undefined, { id: 'a' });
  await reached(stage, [good, 'a'], 'waiting');
  await deploy(
    checkout(
      () => randomBytes(8).toString('hex'),
      () => {},
    ),
  );
  await stage.flows.signal(good, 'a', 'shipped');
  assert.match(String((await reached(stage, [good, 'a'], 'stuck')).error), /^crypto.*goes on/);
  await deploy(good);
  assert.equal((await reached(stage, [good, 'a'], 'completed')).result, 'a');
});

test('a run whose first step was lost with its worker is under way too', async () => {
  let hasBegun = false;
  const hanging = checkout(
    ({ id }) => id,
    () =>
      new Promise(() => {
        hasBegun = true;
      }),
  );
  stage.work(hanging);
  await stage.flows.start(hanging, undefined, { id: 'lost' });
  await until(stage.cluster, () => hasBegun);
  await deploy(
    checkout(
      () => randomBytes(8).toString('hex'),
      () => {},
    ),
  );
  await reached(stage, [hanging, 'lost'], 'stuck');
});

test('a replay gets the same UUIDs, even if a logger draws one after another outcome', async () => {
  const seen: string[][] = [];
  const drawing = (isLogging: boolean) =>
    defineWorkflow('ids', async (flow) => {
      if (isLogging) randomUUID();
      await flow.step('first', () => {});
      const ids = [randomUUID(), crypto.randomUUID()];
      seen.push(ids);
      await flow.waitFor('go');
      return [...ids, randomUUID()];
    });
  const [quiet, logging] = [drawing(false), drawing(true)];
  stage.work(quiet);
  const results: string[][] = [];
  for (const id of ['a', 'b']) await stage.flows.start(quiet, undefined, { id });
  for (const id of ['a', 'b']) await reached(stage, [quiet, id], 'waiting');
  const first = seen.flat().sort();
  await deploy(logging);
  for (const id of ['a', 'b']) {
    await stage.flows.signal(quiet, id, 'go');
    results.push((await reached(stage, [quiet, id], 'completed')).result as string[]);
  }
  assert.deepEqual(results.flatMap((ids) => ids.slice(0, 2)).sort(), first);
  assert.equal(new Set(results.flat()).size, 6);
  for (const id of results.flat()) assert.match(id, /^[\da-f]{8}-[\da-f]{4}-4[\da-f]{3}-[89ab]/);
});

test('a history whose function had the UUIDs of the host gets none', () => {
  const script = { run: 'w/a', uid: '', stamp: '', length: 1, entries: [], beganAtMs: 1 };
  const step = { name: 'a', kind: 'step', state: 'done', size: 0, atMs: 3 } as const;
  const drawAfter = (entry: typeof step & { dueMs?: number }) =>
    new RunSources({ script, records: { entries: [entry] } }, () => {}).secret(
      'crypto.randomUUID',
      randomUUID,
      randomUUID,
    );
  assert.throws(() => drawAfter(step), /another value in each replay/);
  assert.equal(drawAfter({ ...step, dueMs: 3 }), '93c205da-10c3-450e-b263-fffe773f34f1');
});

test('a sleep and a timeout count from the time that the function sees', async () => {
  const auction = defineWorkflow('auction', async (flow, endMs: number) => {
    const bid = flow.waitFor('bid', { timeout: endMs - Date.now() }).catch(() => {});
    await Promise.all([bid, flow.sleep('end', endMs - Date.now())]);
  });
  const endMs = stage.cluster.timeMs + dayMs;
  await stage.flows.start(auction, endMs, { id: 'a' });
  await stage.cluster.advance(dayMs / 2);
  stage.work(auction);
  const { steps } = await reached(stage, [auction, 'a'], 'waiting');
  assert.deepEqual(
    steps.map(({ dueMs }) => dueMs),
    [endMs, endMs],
  );
});

test('a wait whose time has passed without a worker takes a signal that has come', async () => {
  const order = defineWorkflow('cancellable', async (flow) => {
    const timeout = '10s';
    const stop = await flow.waitForAny('stop', ['cancel'], { timeout });
    const notes = ['a', 'b'].map((name) => flow.waitFor(name, { timeout }));
    return [stop?.signal, ...(await Promise.all(notes))];
  });
  await stage.flows.start(order, undefined, { id: 'a' });
  await stage.cluster.advance(dayMs);
  for (const name of ['cancel', 'a', 'b']) await stage.flows.signal(order, 'a', name, name);
  await stage.cluster.advance(dayMs);
  stage.work(order);
  assert.deepEqual((await reached(stage, [order, 'a'], 'completed')).result, ['cancel', 'a', 'b']);
});

test('a wait that has timed out gets its whole time again after a retry', async () => {
  const approval = defineWorkflow('approval', (flow) => flow.waitFor('yes', { timeout: '1h' }));
  stage.work(approval);
  await stage.flows.start(approval, undefined, { id: 'a' });
  await reached(stage, [approval, 'a'], 'waiting');
  await stage.cluster.advance(dayMs);
  await reached(stage, [approval, 'a'], 'failed');
  const retriedMs = stage.cluster.timeMs;
  await stage.flows.retry(approval, 'a');
  const { steps } = await reached(stage, [approval, 'a'], 'waiting');
  assert.ok(Number(steps.at(-1)?.dueMs) >= retriedMs + 3_600_000);
});

test("a wait counts by the service's clock, whatever that of a worker says", () => {
  const script = { run: 'w/a', uid: '', stamp: '0', length: 0, entries: [], beganAtMs: 1 };
  const sources = new RunSources({ script, records: { entries: [] } }, () => {});
  const fromMs = (kind: 'step' | 'signal', times: { atMs?: number; dueMs?: number }) => {
    sources.noteOutcome({ name: 'a', kind, state: 'done', size: 0, ...times });
    return sources.waitsFromMs('sleep');
  };
  assert.equal(fromMs('step', { atMs: 10, dueMs: 2 }), 10);
  assert.equal(fromMs('step', { dueMs: 50 }), undefined);
  // A signal that arrived while that step ran.
  assert.equal(fromMs('signal', { atMs: 20 }), undefined);
  assert.equal(fromMs('signal', { atMs: 60 }), 60);
});

test('a sleep that limits a step leaves it its time, also after a wait for a worker', async () => {
  const answer = Promise.withResolvers<string>();
  const limited = defineWorkflow('limited', (flow) =>
    Promise.race([flow.sleep('limit', '1h'), flow.step('charge', () => answer.promise)]),
  );
  await stage.flows.start(limited, undefined, { id: 'a' });
  await stage.cluster.advance(dayMs);
  stage.work(limited);
  await reached(stage, [limited, 'a'], 'running');
  await stage.cluster.advance(2_000);
  answer.resolve('charged');
  assert.equal((await reached(stage, [limited, 'a'], 'completed')).result, 'charged');
});
