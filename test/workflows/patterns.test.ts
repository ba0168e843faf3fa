// The usual samples: a run that polls for ever, a saga of children, a large fan-out, and a page
// that follows the progress of a run.
// Slow: its cases share a cluster, which needs a process of its own.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createClient, createToken } from '../../src/client/with-recipes.ts';
import { defineWorkflow, openWorkflows, workflowMachine } from '../../src/workflows/index.ts';
import { portCluster, portTokens } from '../support/real-nodes.ts';
import { bank, reached, sharedStage, until } from './support.ts';

const stage = sharedStage();
const { deposit, withdraw } = bank.commands;

test('a run polls for ever with a short history, new keys, its signals and its place', async () => {
  const keys = new Set<string>();
  const poller = defineWorkflow(
    { name: 'poller', concurrency: 1 },
    async (flow, cursor: number): Promise<number> => {
      const next = await flow.step(
        'fetch',
        ({ idempotencyKey }) => keys.add(idempotencyKey) && cursor + 1,
      );
      const isStopped = await Promise.race([flow.waitFor<true>('stop'), flow.sleep('pause', '1h')]);
      return isStopped ? next : flow.continueAsNew(next);
    },
  );
  stage.work(poller);
  await stage.flows.start(poller, 0, { id: 'feed' });
  const result = stage.flows.result(poller, 'feed');
  await until(stage.cluster, () => keys.size > 0);
  await stage.flows.start(poller, 100, { id: 'queued' });
  await stage.cluster.advance(10.5 * 3_600_000);
  const { input, steps } = await reached(stage, [poller, 'feed'], 'waiting');
  assert.deepEqual([input, steps.length, keys.size], [10, 4, 11]);
  assert.equal(await stage.flows.start(poller, 0, { id: 'feed' }), 'feed');
  await stage.flows.signal(poller, 'feed', 'stop', true);
  assert.equal(await result, 11);
});

test('a run that continues as new keeps its unread signals, and undoes only its last steps', async () => {
  const undone: string[] = [];
  const inbox = defineWorkflow('inbox', async (flow): Promise<void> => {
    const mail = await flow.waitFor<string>('mail');
    await flow.step('file', () => mail, { undo: (filed) => undone.push(filed) });
    assert.notEqual(mail, 'bad');
    return flow.continueAsNew();
  });
  const id = await stage.flows.start(inbox);
  for (const mail of ['one', 'two', 'bad']) await stage.flows.signal(inbox, id, 'mail', mail);
  stage.work(inbox);
  await reached(stage, [inbox, id], 'failed');
  assert.deepEqual(undone, ['bad']);
});

test('a child that is undone names what it has done before it continued as new', async () => {
  const undone: number[] = [];
  const nights = defineWorkflow('nights', async (flow, night: number): Promise<void> => {
    await flow.step(`book ${night}`, () => night, { undo: (booked) => undone.push(booked) });
    if (night < 3) await flow.continueAsNew(night + 1);
  });
  const stay = defineWorkflow('stay', async (flow) => {
    await flow.child('nights', nights, 1, { undo: true });
    assert.ok(await flow.waitFor('paid'));
  });
  stage.work(stay, nights);
  const id = await stage.flows.start(stay);
  await stage.flows.signal(stay, id, 'paid', false);
  const { remaining } = await reached(stage, [stay, id], 'failed');
  const [child] = await stage.flows.list({ workflow: 'nights', unsettled: true });
  assert.deepEqual(undone, [3]);
  assert.deepEqual(remaining, [
    { name: 'nights', reason: 'not-undone', target: `nights/${child?.id}` },
  ]);
  assert.deepEqual((await stage.flows.inspect(nights, child?.id ?? ''))?.remaining, [
    { name: 'book 1', reason: 'not-undone' },
    { name: 'book 2', reason: 'not-undone' },
  ]);
});

test('a trip that fails undoes its completed children, and a retry books them again', async () => {
  const log: string[] = [];
  const trip = { isSoldOut: true };
  const payment = defineWorkflow('payment', (flow, cents: number) =>
    flow.call('pay', withdraw, { account: 'ada', cents }, { undo: deposit }),
  );
  const booking = defineWorkflow('booking', async (flow, what: string) => {
    await flow.child('payment', payment, 100, { undo: true });
    await flow.step('book', () => log.push(`book ${what}`), {
      undo: () => log.push(`cancel ${what}`),
    });
    await flow.step('mail', () => log.push(`mail ${what}`));
  });
  const holiday = defineWorkflow('holiday', async (flow) => {
    await flow.child('flight', booking, 'flight', { undo: true });
    await flow.child('hotel', booking, 'hotel', { undo: true });
    await flow.step('tour', () => assert.ok(!trip.isSoldOut, 'sold out'), { attempts: 1 });
  });
  stage.work(holiday, booking, payment);
  await assert.rejects(stage.flows.run(holiday, undefined, { id: 'may' }), /sold out$/);
  assert.deepEqual(log.splice(0).slice(4), ['cancel hotel', 'cancel flight']);
  assert.equal(await stage.balanceOf('ada'), 0);
  assert.partialDeepStrictEqual((await stage.flows.inspect(holiday, 'may'))?.remaining, [
    { name: 'flight', reason: 'no-undo' },
    { name: 'hotel', reason: 'no-undo' },
  ]);

  trip.isSoldOut = false;
  await assert.rejects(
    stage.flows.retry(holiday, 'may'),
    /keep the result of "mail", which came after/,
  );
  await stage.flows.retry(holiday, 'may', { force: true });
  await stage.flows.result(holiday, 'may');
  assert.deepEqual([log, await stage.balanceOf('ada')], [['book flight', 'book hotel'], -200]);
});

test('a fan-out over 5,000 items keeps to its concurrency (slow)', async () => {
  const seen = { now: 0, most: 0 };
  const resize = async (photo: number): Promise<number> => {
    seen.most = Math.max(seen.most, ++seen.now);
    await new Promise((resolve) => setImmediate(resolve));
    seen.now -= 1;
    return 2 * photo;
  };
  const album = defineWorkflow('album', (flow, photos: number[]) =>
    flow.map(photos, (photo) => flow.step(`resize ${photo}`, () => resize(photo)), {
      concurrency: 50,
    }),
  );
  stage.work(album);
  const photos = Array.from({ length: 5_000 }, (_, at) => at);
  assert.deepEqual(
    await stage.flows.run(album, photos),
    photos.map((photo) => 2 * photo),
  );
  assert.equal(seen.most, 50);
});

test('a fan-out begins nothing after an error, and a retry goes on with the rest', async () => {
  const sent: number[] = [];
  const broken = new Set([2]);
  const send = (to: number): void => {
    assert.ok(!broken.has(to), 'bounced');
    sent.push(to);
  };
  const letters = defineWorkflow('letters', (flow) =>
    flow.map([1, 2, 3], (to) => flow.step(`send ${to}`, () => send(to), { attempts: 1 }), {
      concurrency: 1,
    }),
  );
  stage.work(letters);
  await assert.rejects(stage.flows.run(letters, undefined, { id: 'a' }), /bounced/);
  assert.deepEqual(sent, [1]);
  broken.clear();
  await stage.flows.retry(letters, 'a');
  await stage.flows.result(letters, 'a');
  assert.deepEqual(sent, [1, 2, 3]);
});

test('a deployment may lower the concurrency of a fan-out that is under way', async () => {
  const version = (concurrency: number) =>
    defineWorkflow('tuned', (flow) =>
      flow.map([1, 2, 3, 4], (at) => flow.sleep(`item ${at}`, '1m'), { concurrency }),
    );
  const first = stage.work(version(3));
  const id = await stage.flows.start('tuned');
  await reached(stage, ['tuned', id], 'waiting');
  await first.stop();
  stage.work(version(1));
  await stage.cluster.advance(61_000);
  assert.equal((await reached(stage, ['tuned', id], 'waiting')).waitsFor, 'item 4');
});

test('a page follows the progress of its run with a token for that run alone (slow)', async (t) => {
  const signWith = 'a-token-of-the-port-that-signs-those-of-pages';
  const http = { listen: '127.0.0.1:0', tokens: [portTokens.full, signWith] };
  const options = { machines: { workflows: workflowMachine }, http };
  await using cluster = await portCluster({ a: options });
  await using flows = openWorkflows(cluster.node('a'));
  const upload = Promise.withResolvers<void>();
  const video = defineWorkflow('video', async (flow) => {
    flow.publish({ percent: 0 });
    await flow.waitFor('go');
    await flow.step('encode', async () => {
      flow.publish({ percent: 50 });
      await upload.promise;
    });
    flow.publish({ percent: 100 });
  });
  flows.work([video]);
  for (const id of ['mine', 'other']) await flows.start(video, undefined, { id });

  const token = await createToken({ signWith, ...video.reading('mine') });
  const client = createClient({ urls: [cluster.url('a')], token });
  t.after(() => client.close());
  const page = client.service<typeof workflowMachine>('workflows');
  const mine = { workflow: 'video', id: 'mine' };
  const percents = new Set<number | undefined>();
  for await (const run of page.published.live(mine)) {
    const { percent } = (run?.progress ?? {}) as { percent?: number };
    if (percent === 0 && !percents.has(0)) await flows.signal(video, 'mine', 'go');
    if (percent === 50) upload.resolve();
    if (percent !== undefined) percents.add(percent);
    if (run?.status === 'completed') break;
  }
  assert.deepEqual([...percents], [0, 50, 100]);
  const denied = { code: 'PERMISSION_DENIED' };
  await assert.rejects(page.published({ workflow: 'video', id: 'other' }), denied);
  await assert.rejects(page.inspect(mine), denied);
  await assert.rejects(page.cancel(mine), denied);
});
