// The cases of docs/internals/workflow-rules.md that have a story of their own. The simulator's
// oracle checks the rules in all combinations.
// Slow: its cases share a cluster, which needs a process of its own.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineWorkflow, type Flow, workflowMachine } from '../../src/workflows/index.ts';
import { type Body, refuse, Story } from './story.ts';
import { sharedStage, until, withoutHooks } from './support.ts';

const stage = sharedStage();
const hourMs = 3_600_000;

const abandonments: Record<string, (flow: Flow, wait: () => Promise<unknown>) => Promise<unknown>> =
  {
    'Promise.all': (flow, wait) => Promise.all([wait(), refuse(flow, 'import')]),
    'flow.map': (flow, wait) => flow.map([wait, () => refuse(flow, 'import')], (each) => each()),
  };

for (const [way, abandon] of Object.entries(abandonments))
  for (const next of ['waits', 'continues as new'])
    test(`a wait that ${way} has abandoned leaves its signal to a function that ${next}`, async () => {
      const story = new Story(stage);
      await story.begin(async (flow, _, isSecond: boolean) => {
        if (!isSecond) {
          const confirm = async () => await flow.waitForAny('confirm', ['confirmed', 'cancel']);
          await abandon(flow, confirm).catch(() => flow.sleep('trial', '1h'));
          if (next !== 'waits') await flow.continueAsNew(true);
        }
        return (await flow.waitForAny('month', ['cancel'], { timeout: 0 }))?.signal;
      });
      await story.signal('cancel');
      await stage.cluster.advance(hourMs);
      assert.equal((await story.reached('completed')).result, 'cancel');
    });

for (const hasHooks of [true, false])
  test(`waits that share a signal get it oldest first, ${hasHooks ? 'with' : 'or are stuck without'} the hooks`, async (t) => {
    if (!hasHooks) withoutHooks(t);
    const story = new Story(stage);
    await story.begin((flow, work) =>
      Promise.all([
        flow.waitFor('first', { signal: 'recall' }),
        work('ship').then(() => flow.waitForAny('second', ['delivered', 'recall'])),
      ]),
    );
    await story.signal('recall', 'delivered');
    const { result } = await story.reached(hasHooks ? 'completed' : 'stuck');
    const both = ['recall', { signal: 'delivered', data: 'delivered' }];
    assert.deepEqual([result, story.log], [hasHooks ? both : undefined, ['ship']]);
  });

test('a wait that lets older signals go first takes its own before it would time out', async () => {
  const story = new Story(stage);
  await story.begin(async (flow) => {
    const busy = flow.waitFor('go').then(() => flow.step('long', () => new Promise(() => {})));
    return await Promise.race([busy, flow.waitFor('paid', { timeout: '1m' })]);
  });
  await story.signal('go', 'stray', 'paid');
  await stage.cluster.advance(61_000);
  assert.equal((await story.reached('completed')).result, 'paid');
});

const month =
  (...signals: string[]): Body =>
  async (flow) =>
    (await flow.waitForAny('month', signals, { timeout: '1h' }))?.signal;

test('a signal that a deployment adds to a wait reaches it while older workers take the run', async () => {
  const { flows, cluster } = stage;
  const story = new Story(stage);
  const older = stage.work(story.define(month('upgrade')));
  const ids = await Promise.all(Array.from({ length: 12 }, () => flows.start(story.name)));
  await cluster.advance(100);
  // This worker is too busy to claim any of the runs.
  const busy = defineWorkflow('busy', (flow) => flow.step('hang', () => new Promise(() => {})));
  const newer = story.define(month('upgrade', 'cancel'));
  flows.work([busy, newer], { concurrency: 1, onError() {} });
  const busyId = await flows.start(busy);
  await cluster.advance(100);
  for (const id of ids) await flows.signal(story.name, id, 'cancel');
  await cluster.advance(hourMs);
  await flows.cancel(busy, busyId, { force: true });
  await older.stop();
  stage.work(newer);
  for (const id of ids) assert.equal(await flows.result(story.name, id), 'cancel');
});

test('a worker whose code does not fit a run lets another claim it first', async () => {
  const story = new Story(stage);
  await story.begin(month('upgrade'));
  stage.work(story.define(month('upgrade', 'cancel')));
  await story.signal('cancel');
  assert.equal((await story.reached('completed')).result, 'cancel');
});

test('a signal that came before the code which lists it is found by the new worker', async () => {
  const { flows, cluster } = stage;
  const story = new Story(stage);
  const older = stage.work(story.define(month('upgrade')));
  // A new worker wakes one such run of each shard at its start, so there must be more.
  const ids = await Promise.all(Array.from({ length: 33 }, () => flows.start(story.name)));
  for (const id of ids) await flows.signal(story.name, id, 'cancel');
  await cluster.advance(100);
  await older.stop();
  stage.work(story.define(month('upgrade', 'cancel')));
  await cluster.advance(100);
  for (const id of ids) assert.equal((await flows.inspect(story.name, id))?.result, 'cancel');
});

test('a borrowed signal reaches the open wait to which a deployment adds it', async () => {
  const story = new Story(stage);
  const version =
    (...signals: string[]): Body =>
    async (flow) => {
      const confirm = async () => await flow.waitForAny('confirm', ['cancel']);
      await Promise.all([confirm(), refuse(flow, 'import')]).catch(() => flow.sleep('trial', '1h'));
      return (await flow.waitForAny('month', signals))?.data;
    };
  const older = await story.begin(version('upgrade'));
  await story.signal('cancel');
  await stage.cluster.advance(hourMs);
  await older.stop();
  stage.work(story.define(version('upgrade', 'cancel')));
  await stage.flows.signal(story.name, 'one', 'cancel', 'again');
  assert.equal((await story.reached('completed')).result, 'cancel');
});

test('a signal that a deployment adds to two waits skips the one that is abandoned', async () => {
  const { flows, cluster } = stage;
  const story = new Story(stage);
  const version =
    (...added: string[]): Body =>
    async (flow) => {
      const confirm = async () => await flow.waitForAny('confirm', ['confirmed', ...added]);
      await Promise.all([confirm(), refuse(flow, 'import')]).catch(() => {});
      return (await flow.waitForAny('month', ['upgrade', ...added], { timeout: '1h' }))?.signal;
    };
  const older = await story.begin(version());
  // This worker is too busy to claim the run.
  const busy = defineWorkflow('busy', (flow) => flow.step('hang', () => new Promise(() => {})));
  const busyId = await flows.start(busy);
  const newer = story.define(version('cancel'));
  flows.work([busy, newer], { concurrency: 1, onError() {} });
  await cluster.advance(100);
  await story.signal('cancel');
  await cluster.advance(hourMs);
  await flows.cancel(busy, busyId, { force: true });
  await older.stop();
  stage.work(newer);
  assert.equal((await story.reached('completed')).result, 'cancel');
});

test('a run is undone although a deployment has lowered the concurrency of its failed map', async () => {
  const story = new Story(stage);
  const version =
    (concurrency: number): Body =>
    (flow, work) => {
      const items = [() => flow.waitFor('paid', { timeout: '1h' }), () => work('reserve')];
      return flow.map(items, (each) => each(), { concurrency });
    };
  const older = await story.begin(version(2));
  await older.stop();
  await stage.cluster.advance(hourMs);
  stage.work(story.define(version(1)));
  await story.reached('failed');
  assert.deepEqual(story.log, ['reserve', 'undo reserve']);
});

/** An invoice as release 0.4.0 taught it. */
const invoice =
  (grace: (flow: Flow) => Promise<unknown>, turnCount = 1): Body =>
  async (flow, work) => {
    const state = { isPaid: false };
    await work('invoice');
    for (let turn = 0; turn < turnCount; turn++) {
      const paid = flow.waitFor(`paid ${turn}`, { signal: 'paid' });
      const flag = paid.then(() => Object.assign(state, { isPaid: true }));
      await Promise.race([flag, flow.sleep(`term ${turn}`, 1)]);
    }
    await grace(flow);
    if (!state.isPaid) await work('collect');
  };

const graces: Record<string, (flow: Flow) => Promise<unknown>> = {
  'a sleep': (flow) => flow.sleep('grace', '1h'),
  'a timeout': (flow) => flow.waitForAny('grace', ['dispute'], { timeout: '1h' }),
  'a later signal': (flow) => flow.waitFor('reviewed'),
};

for (const [name, grace] of Object.entries(graces))
  test(`a run whose flag is held back by an older signal is stuck after ${name}`, async () => {
    const story = new Story(stage);
    await story.begin(invoice(grace));
    await story.signal('viewed', 'paid', 'reviewed');
    await stage.cluster.advance(hourMs);
    const { error } = await story.reached('stuck');
    assert.match(error ?? '', /"paid" has come for the wait "paid 0".* goes on to "collect"/);
    assert.equal(await story.listedBy(story.define(invoice(grace))), error);
    assert.deepEqual(story.log, ['invoice']);
  });

test('a run that is stuck for a held signal goes to the worker whose code reads it', async () => {
  const story = new Story(stage);
  await story.begin(invoice((flow) => flow.waitFor('reviewed')));
  await story.signal('viewed', 'paid', 'reviewed');
  await story.reached('stuck');
  const readingAgain = invoice(async (flow) => {
    await flow.waitFor('reviewed');
    await flow.waitForAny('late', ['paid'], { timeout: 0 });
    await flow.waitFor('closed');
  });
  stage.work(story.define(readingAgain));
  await stage.cluster.advance(50);
  assert.equal((await stage.flows.inspect(story.name, 'one'))?.waitsFor, 'closed');
});

test('a held signal that came after the decision stops no run', async () => {
  const story = new Story(stage);
  const body = invoice((flow) => flow.sleep('grace', '1h'));
  await (await story.begin(body)).stop();
  await stage.cluster.advance(hourMs);
  await story.signal('viewed', 'paid');
  stage.work(story.define(body));
  assert.deepEqual((await story.reached('completed')).unreadSignals, ['viewed', 'paid']);
});

test('a flag is set after a loop of waits', async () => {
  const story = new Story(stage);
  await story.begin(invoice((flow) => flow.sleep('grace', '1h'), 3));
  await story.signal('paid');
  await stage.cluster.advance(hourMs);
  await story.reached('completed');
  assert.deepEqual(story.log, ['invoice']);
});

test('a busy loop does not go on without the flag that would end it', async () => {
  const story = new Story(stage);
  const busy = story.define(async (flow, work) => {
    const state = { isStopped: false };
    void flow.waitFor('stop').then(() => Object.assign(state, { isStopped: true }));
    for (let turn = 0; !state.isStopped; turn++) await work(`turn ${turn}`);
  });
  await stage.flows.start(busy, undefined, { id: 'one' });
  await story.signal('misspelt', 'stop');
  stage.work(busy);
  await story.reached('stuck');
  assert.deepEqual(story.log, ['turn 0']);
});

test('a retry repeats a step whose error is the cause of a cause', async () => {
  const story = new Story(stage);
  let isDown = true;
  const wrap = (cause: unknown): Promise<never> => Promise.reject(new Error('no room', { cause }));
  await story.begin((flow) =>
    flow
      .step('book', () => assert.ok(!isDown), { attempts: 1 })
      .catch(wrap)
      .catch(wrap),
  );
  await story.reached('failed');
  isDown = false;
  await story.retry();
  await story.reached('completed');
});

test('an error that is its own cause fails the run', async () => {
  const story = new Story(stage);
  const error = new Error('no room');
  error.cause = error;
  await story.begin(() => Promise.reject(error));
  await story.reached('failed');
});

const bygones: Record<string, (flow: Flow) => Promise<unknown>> = {
  'a timeout': (flow) => flow.waitForAny('month', ['cancel'], { timeout: '1h' }),
  'a caught error': (flow) => flow.waitFor('month', { timeout: '1h' }).catch(() => {}),
};

for (const [name, bygone] of Object.entries(bygones))
  test(`a retry after a bug keeps ${name} that came just before it`, async () => {
    const story = new Story(stage);
    const older = await story.begin((flow) => bygone(flow).then(() => assert.fail('a bug')));
    await stage.cluster.advance(hourMs);
    await story.reached('failed');
    await older.stop();
    stage.work(story.define((flow, work) => bygone(flow).then(() => work('charge'))));
    await story.retry();
    await story.reached('completed');
  });

/** Fails once after its step `pay`, and then waits for `paid`. */
async function failedAfter(early: string[], late: string[]): Promise<Story> {
  const story = new Story(stage);
  await story.begin(async (flow, work) => {
    await flow.sleep('first', 1_000);
    await work('pay');
    await flow.sleep('second', 1_000);
    const isDown = !story.log.includes('undo pay');
    await flow.step('ship', () => assert.ok(!isDown), { attempts: 1 });
    return await flow.waitFor('paid');
  });
  await story.signal(...early);
  await until(stage.cluster, () => story.log.length > 0);
  await story.signal(...late);
  await story.reached('failed');
  return story;
}

test('neither a stray signal nor one from before the undone step keeps a run from its retry', async () => {
  const story = await failedAfter(['paid'], ['stray']);
  assert.equal(await story.retry(), true);
  const { result, unreadSignals } = await story.reached('completed');
  assert.deepEqual([result, unreadSignals], ['paid', ['stray']]);
});

test('a wait takes a signal from after an undone step only if the run is retried with force', async () => {
  const story = await failedAfter([], ['paid']);
  await story.retry();
  const { error } = await story.reached('stuck');
  assert.match(error ?? '', /would take the signal "paid", which came after "pay"/);
  await story.retry();
  await stage.cluster.advance(100);
  assert.deepEqual((await story.reached('stuck')).unreadSignals, ['paid']);
  await story.retry(true);
  assert.equal((await story.reached('completed')).result, 'paid');
});

test('a charge that timed out before continueAsNew keeps the run unsettled until it is settled', async () => {
  const { flows, cluster } = stage;
  const story = new Story(stage);
  await story.begin(async (flow, _, lap: number | undefined) => {
    const options = { attempts: 1, timeout: 10, undo() {} };
    if (lap === undefined)
      await flow.step('charge', () => new Promise(() => {}), options).catch(() => {});
    else await flow.waitFor('next');
    return flow.continueAsNew((lap ?? 0) + 1);
  });
  const listed = async () => (await flows.list({ workflow: story.name, unsettled: true })).length;
  await story.signal('next');
  assert.equal(await listed(), 1);
  assert.match(JSON.stringify((await cluster.node().explain()).findings), /continued as new/);
  assert.deepEqual([await story.retry(), await listed()], [false, 1]);
  assert.deepEqual([await story.retry(true), await listed()], [true, 0]);
  await story.signal('next');
  assert.equal(await listed(), 0);
});

test('a child that has lost a race before continueAsNew leaves its parent settled', async () => {
  const slow = defineWorkflow('slow-child', (flow) => flow.sleep('long', '1h'));
  stage.work(slow);
  const story = new Story(stage);
  await story.begin(async (flow, _, isSecond: boolean) => {
    if (isSecond) return await flow.waitFor('end');
    await Promise.race([
      flow.child('slow', slow, undefined, { undo: true }),
      flow.sleep('limit', 10),
    ]);
    return flow.continueAsNew(true);
  });
  assert.equal((await story.reached('waiting')).isUnsettled, undefined);
});

test('one run signals another by a call, which fails if that run has ended', async () => {
  const [order, parcel] = [new Story(stage), new Story(stage)];
  await order.begin((flow) => flow.waitFor('delivered'));
  await parcel.begin(async (flow) => {
    const signal = { workflow: order.name, id: 'one', name: 'delivered', data: 7 };
    await flow.call('tell', workflowMachine.commands.signal, signal);
    await flow.sleep('pause', 1_000);
    return await flow.call('again', workflowMachine.commands.signal, signal).catch(String);
  });
  assert.equal((await order.reached('completed')).result, 7);
  assert.match(String((await parcel.reached('completed')).result), /RUN_ENDED/);
});
