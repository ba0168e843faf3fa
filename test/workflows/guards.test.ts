// What `flow.hasPassed` answers beside removed, lost and repeated steps: rules 7 to 9 of
// docs/internals/workflow-rules.md.
// Slow: its cases share a cluster, which needs a process of its own.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Flow, Worker } from '../../src/workflows/index.ts';
import { type Body, refuse, Story } from './story.ts';
import { sharedStage } from './support.ts';

const stage = sharedStage();

const replaced: Body = async (flow, work) => {
  if (!flow.hasPassed('collect')) await work('collect');
  await work('pack');
};

for (const end of ['has ended', 'was lost'])
  test(`a guard has no answer if the removed step behind it ${end}, and check says so`, async () => {
    const story = new Story(stage);
    const charged = Promise.withResolvers<void>();
    const charge = (flow: Flow) => flow.step('charge', () => charged.promise);
    const older = await story.begin(async (flow, work) => [await charge(flow), await work('pack')]);
    await stage.cluster.advance(1_000);
    const newer = story.define(replaced, ['charge']);
    const reason = /hasPassed\("collect"\) has no answer.* the removed "charge"/;
    assert.match(await story.listedBy(newer), reason);
    const stopped = older.stop(end === 'was lost' ? { timeoutMs: 0 } : {});
    if (end === 'has ended') charged.resolve();
    await stopped;
    const stuck = stage.work(newer);
    await stage.cluster.advance(end === 'was lost' ? 8_000 : 0);
    assert.match((await story.reached('stuck')).error ?? '', reason);
    assert.deepEqual(story.log, []);
    await stuck.stop();

    stage.work(
      story.define(async (flow, work) => {
        if (!flow.hasPassed('collect')) await work('collect');
        await flow.step('charge', () => {});
        await work('pack');
      }),
    );
    await story.reached('completed');
    if (end === 'has ended') assert.deepEqual(story.log, ['pack']);
  });

/** The ways in which a step ends without a known outcome. Each stops the step's worker. */
const doubts: Record<string, (story: Story, worker: Worker) => Promise<unknown>> = {
  'was lost': (_, worker) => worker.stop({ timeoutMs: 0 }),
  async 'has timed out before a retry'(story, worker) {
    await stage.cluster.advance(60_000);
    await worker.stop();
    await story.retry();
  },
};

const hang = (flow: Flow, name: string): Promise<unknown> =>
  flow.step(name, () => new Promise(() => {}), { attempts: 1, timeout: '1m' });
const eitherStep: Body = (flow, work) =>
  work(flow.hasPassed('collect') ? 'charge' : 'collect').then(() => work('pack'));

for (const [end, doubt] of Object.entries(doubts)) {
  test(`older code does not begin a step whose replacement ${end}`, async () => {
    const story = new Story(stage);
    const body: Body = async (flow) => flow.hasPassed('collect') || (await hang(flow, 'collect'));
    await doubt(story, await story.begin(body, ['charge']));
    const older = stage.work(story.define((_, work) => work('charge')));
    await stage.cluster.advance(8_000);
    assert.match((await story.reached('stuck')).error ?? '', /"collect" in place of "charge"/);
    await older.stop();
    stage.work(story.define(replaced, ['charge']));
    const { remaining } = await story.reached('completed');
    assert.deepEqual([story.log, remaining], [['collect', 'pack'], []]);
  });

  for (const wasStuck of [false, true])
    test(`a guard is true if the step behind it ${end}${wasStuck ? ', and is put back' : ''}`, async () => {
      const story = new Story(stage);
      const older = await story.begin((flow) => hang(flow, 'charge'));
      await stage.cluster.advance(1_000);
      await doubt(story, older);
      if (wasStuck) {
        const stuck = stage.work(story.define(replaced, ['charge']));
        await story.reached('stuck');
        await stuck.stop();
      }
      stage.work(story.define(eitherStep));
      const { isUnsettled } = await story.reached('completed');
      assert.deepEqual([story.log, isUnsettled], [['charge', 'pack'], undefined]);
    });
}

test('after a rollback, a retry runs the old step if its replacement has failed for sure', async () => {
  const story = new Story(stage);
  const body: Body = async (flow) => flow.hasPassed('collect') || (await refuse(flow, 'collect'));
  await (await story.begin(body, ['charge'])).stop();
  await story.retry();
  stage.work(story.define((_, work) => work('charge')));
  await story.reached('completed');
});

test('only the earlier code continues a run that has lost an unknown step at a guard', async () => {
  const story = new Story(stage);
  await (await story.begin((flow) => hang(flow, 'charge'))).stop({ timeoutMs: 0 });
  for (const workflow of [story.define(replaced, ['charge']), story.define(eitherStep)]) {
    const worker = stage.work(workflow);
    await stage.cluster.advance(8_000);
    assert.match((await story.reached('stuck')).error ?? '', /not known.* the earlier code/);
    await worker.stop();
  }
  stage.work(story.define((_, work) => work('charge')));
  await story.reached('completed');
  assert.deepEqual(story.log, ['charge']);
});

test('a replacing step runs if only a parallel branch has gone on', async () => {
  const story = new Story(stage);
  const [first, second] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const version =
    (pay: Body): Body =>
    (flow, work, input) =>
      Promise.all([
        flow.step('reserve', () => first.promise).then(() => pay(flow, work, input)),
        flow.step('load', () => second.promise).then(() => flow.sleep('rest', 10)),
      ]);
  const older = await story.begin(version((_, work) => work('charge').then(() => work('pack'))));
  const stopped = older.stop();
  first.resolve();
  await stage.cluster.advance(10);
  second.resolve();
  await stopped;
  stage.work(story.define(version(replaced), ['charge']));
  await story.reached('completed');
  assert.deepEqual(story.log, ['collect', 'pack']);
});

test('a cancellation does not run the step of a guard that has no answer', async () => {
  const story = new Story(stage);
  const older = await story.begin((flow) => flow.step('charge', () => new Promise(() => {})));
  await older.stop({ timeoutMs: 0 });
  stage.work(story.define(replaced, ['charge']));
  await stage.cluster.advance(8_000);
  await story.reached('stuck');
  await stage.flows.cancel(story.name, 'one');
  await story.reached('cancelled');
  assert.deepEqual(story.log, []);
});

test('a guard has no answer if a retry has kept the removed step behind a repeated one', async () => {
  const story = new Story(stage);
  const older = await story.begin(async (flow, work) => {
    await work('reserve');
    await flow.step('charge', () => {});
    await refuse(flow, 'pack');
  });
  await story.reached('failed');
  await older.stop();
  await story.retry(true);
  const body: Body = (flow, work) => work('reserve').then(() => replaced(flow, work, 0 as never));
  stage.work(story.define(body, ['charge']));
  assert.match((await story.reached('stuck')).error ?? '', /removed "charge".* earlier code/);
});

test('a guard is true for a step that a retry has kept behind it', async () => {
  const story = new Story(stage);
  const beside = (flow: Flow) => flow.sleep('pause', 10).then(() => flow.step('mail', () => {}));
  const older = await story.begin(async (flow) => {
    const failing = refuse(flow, 'book');
    await Promise.allSettled([failing, beside(flow)]);
    await failing;
  });
  await story.reached('failed');
  await older.stop();
  await story.retry(true);
  stage.work(
    story.define((flow, work) =>
      Promise.all([work('book'), flow.hasPassed('screen') ? beside(flow) : work('screen')]),
    ),
  );
  await story.reached('completed');
  assert.deepEqual(story.log, ['book']);
});

test('a guard is true for a step that ended after the failure, and that a retry has kept', async () => {
  const story = new Story(stage);
  const mailed = Promise.withResolvers<void>();
  const mail = (flow: Flow) => flow.step('mail', () => mailed.promise);
  const pause = (flow: Flow) => flow.sleep('pause', 10);
  const older = await story.begin((flow) =>
    Promise.all([mail(flow), pause(flow).then(() => assert.fail('a bug'))]),
  );
  mailed.resolve();
  await story.reached('failed');
  await older.stop();
  await story.retry();
  const body: Body = async (flow, work) => {
    await pause(flow);
    if (!flow.hasPassed('screen')) await work('screen');
    await mail(flow);
  };
  stage.work(story.define(body));
  await story.reached('completed');
  assert.deepEqual(story.log, []);
});

test('a guard that is asked twice gives one answer', async () => {
  const story = new Story(stage);
  const older = await story.begin(async (flow, work) => {
    await flow.waitFor('signed');
    await work('welcome');
  });
  await older.stop();
  const newer = story.define(async (flow, work) => {
    if (!flow.hasPassed('screen')) await work('screen');
    await flow.waitFor('signed');
    if (!flow.hasPassed('screen')) await work('file the screening');
    await work('welcome');
  });
  stage.work(newer);
  await story.signal('signed');
  await story.reached('completed');
  assert.deepEqual(story.log, ['welcome']);
});
