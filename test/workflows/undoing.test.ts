// An undo gets what was really done, and what has begun is undone or named.
// Slow: its cases share a cluster, which needs a process of its own.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineWorkflow, type StepContext } from '../../src/workflows/index.ts';
import { findingThresholds } from '../../src/workflows/service/health.ts';
import { stopLimits } from '../../src/workflows/worker/planner.ts';
import { Replay } from '../../src/workflows/worker/replay.ts';
import { Undos } from '../../src/workflows/worker/undos.ts';
import { aborted, bank, reached, sharedStage, until } from './support.ts';

const stage = sharedStage();
const { deposit, withdraw } = bank.commands;
const never = (): Promise<never> => new Promise(() => {});

async function findingsOf(workflow: string): Promise<string[]> {
  const { findings } = await stage.cluster.node().explain();
  const prefix = `the workflow "${workflow}" has runs `;
  return findings.flatMap(({ summary }) =>
    summary.startsWith(prefix) ? summary.slice(prefix.length) : [],
  );
}

async function paid(workflow: string, id: string): Promise<void> {
  await stage.flows.start(workflow, id, { id });
  await until(
    stage.cluster,
    async () => (await stage.flows.inspect(workflow, id))?.waitsFor === 'delivered',
  );
}

const plan = (name: string, cents: number, [take, give] = [withdraw, deposit]) =>
  defineWorkflow(name, async (flow, account: string) => {
    await flow.call('pay', take, { account, cents }, { undo: give });
    await flow.waitFor('delivered');
  });

test('after a new price, check names the call, and its undo refunds the old price', async () => {
  const first = stage.work(plan('plan', 100));
  await paid('plan', 'ada');
  await first.stop();
  assert.deepEqual(await stage.flows.check([plan('plan', 100)]), []);
  const [found] = await stage.flows.check([plan('plan', 150)]);
  assert.match(found?.error ?? '', /the call "pay" has run with another input/);
  stage.work(plan('plan', 150));
  await stage.flows.cancel('plan', 'ada');
  assert.deepEqual((await reached(stage, ['plan', 'ada'], 'cancelled')).remaining, []);
  assert.equal(await stage.balanceOf('ada'), 0);
});

test('check names a completed grandchild that the new code could no longer undo', async () => {
  const code = (step: string) => {
    const seat = defineWorkflow('seat', (flow) => flow.step(step, () => {}, { undo: () => {} }));
    const leg = defineWorkflow('leg', (flow) =>
      flow.child('seat', seat, undefined, { undo: true }),
    );
    const journey = defineWorkflow('journey', async (flow) => {
      await flow.child('leg', leg, undefined, { undo: true });
      await flow.waitFor('paid');
    });
    return [journey, leg, seat] as const;
  };
  const misfits = async (step: string): Promise<string[]> =>
    (await stage.flows.check(code(step)))
      .filter(({ workflow }) => ['journey', 'leg', 'seat'].includes(workflow))
      .map(({ workflow, status }) => `${workflow} ${status}`);
  stage.work(...code('hold'));
  const id = await stage.flows.start('journey');
  await stage.cluster.advance(60_000);
  assert.deepEqual([await misfits('hold'), await misfits('reserve')], [[], ['seat completed']]);
  await stage.flows.signal('journey', id, 'paid');
  await stage.flows.result('journey', id);
  assert.deepEqual(await misfits('reserve'), []);
});

test('the undo of another command does not run, until the earlier code is back', async () => {
  const first = stage.work(plan('swapped', 100));
  await paid('swapped', 'bob');
  await first.stop();
  const second = stage.work(plan('swapped', 100, [deposit, withdraw]));
  await stage.flows.cancel('swapped', 'bob');
  const { error, remaining } = await reached(stage, ['swapped', 'bob'], 'failed');
  assert.match(
    error ?? '',
    /has called bank.withdraw, but the code now has the undo of bank.deposit/,
  );
  assert.deepEqual(remaining, [{ name: 'pay', reason: 'not-undone', target: 'bank.withdraw' }]);
  assert.equal(await stage.balanceOf('bob'), -100);
  await second.stop();
  stage.work(plan('swapped', 100));
  await stage.flows.retry('swapped', 'bob');
  await reached(stage, ['swapped', 'bob'], 'cancelled');
  assert.equal(await stage.balanceOf('bob'), 0);
});

test('the undo of a result that cannot be stored gets it, also on another worker', async () => {
  const undone: string[] = [];
  const keys: string[] = [];
  const charging = defineWorkflow('unstorable', (flow) =>
    flow.step(
      'charge',
      ({ idempotencyKey }) => new URL(`charge:${keys.push(idempotencyKey) && idempotencyKey}`),
      {
        undo: (charge) => assert.ok(undone.push(charge.pathname) > 1, 'the bank is down'),
        backoff: '1h',
      },
    ),
  );
  const first = stage.work(charging);
  const id = await stage.flows.start(charging);
  await reached(stage, [charging, id], 'waiting');
  await first.stop();
  stage.work(charging);
  await stage.cluster.advance(3_600_000);
  assert.deepEqual((await reached(stage, [charging, id], 'failed')).remaining, []);
  assert.deepEqual(
    [undone, keys],
    [
      [keys[0], keys[0]],
      [keys[0], keys[0]],
    ],
  );
});

test('a cancellation ends the children before it undoes its own steps', async () => {
  const log: string[] = [];
  const shipping = defineWorkflow('shipping', async (flow) => {
    await flow.step('pack', () => log.push('pack'), { undo: () => log.push('unpack') });
    await flow.waitFor('collected');
  });
  const order = defineWorkflow('order', async (flow) => {
    await flow.step('charge', () => log.push('charge'), { undo: () => log.push('refund') });
    await flow.child('shipping', shipping, undefined);
  });
  stage.work(order);
  const shipper = stage.work(shipping);
  const id = await stage.flows.start(order);
  await until(stage.cluster, () => log.includes('pack'));
  await shipper.stop();
  await stage.flows.cancel(order, id);
  await stage.cluster.advance(5_000);
  assert.partialDeepStrictEqual(await stage.flows.inspect(order, id), {
    isStopping: true,
    waitsFor: 'shipping',
  });
  stage.work(shipping);
  assert.deepEqual((await reached(stage, [order, id], 'cancelled')).remaining, []);
  assert.deepEqual(log, ['charge', 'pack', 'unpack', 'refund']);
});

test('a step that hangs is shown and reported, and does not keep a refund back (slow)', async () => {
  const hanging = defineWorkflow('hanging', async (flow, account: string) => {
    await flow.call('pay', withdraw, { account, cents: 100 }, { undo: deposit });
    await flow.step('book', never);
  });
  stage.flows.work([hanging], { leaseMs: 3_600_000 });
  const id = await stage.flows.start(hanging, 'cy');
  await stage.cluster.advance(2_000);
  const { steps, waitsFor } = await reached(stage, [hanging, id], 'running');
  assert.deepEqual(
    [waitsFor, steps[1]?.status, await findingsOf('hanging')],
    ['book', 'running', []],
  );
  await stage.cluster.advance(findingThresholds.stepMs + 20_000);
  assert.deepEqual(await findingsOf('hanging'), ['with a step that does not end']);
  await stage.flows.cancel(hanging, id);
  await stage.cluster.advance(stopLimits.abortedMs);
  const { remaining } = await reached(stage, [hanging, id], 'cancelled');
  assert.deepEqual(
    [remaining, await stage.balanceOf('cy')],
    [[{ name: 'book', reason: 'unknown' }], 0],
  );
});

test('a cancellation waits for a step that has an undo, but not for ever (slow)', async () => {
  const stubborn = defineWorkflow('stubborn', (flow) => flow.step('book', never, { undo() {} }));
  stage.flows.work([stubborn], { leaseMs: 3_600_000, onError() {} });
  const id = await stage.flows.start(stubborn);
  await stage.flows.cancel(stubborn, id);
  await stage.cluster.advance(stopLimits.runningMs - 30_000);
  await reached(stage, [stubborn, id], 'running');
  await stage.cluster.advance(30_000);
  assert.equal((await reached(stage, [stubborn, id], 'cancelled')).isUnsettled, true);
});

test('a step that succeeds after its timeout is in doubt until then, and is then undone', async () => {
  const answer = Promise.withResolvers<string>();
  const undone: string[] = [];
  const slow = defineWorkflow('slow', (flow) =>
    flow.step('charge', () => answer.promise, {
      timeout: 200,
      attempts: 1,
      undo: (charge) => undone.push(charge),
    }),
  );
  stage.work(slow);
  const id = await stage.flows.start(slow);
  const before = await reached(stage, [slow, id], 'failed');
  assert.deepEqual(before.remaining, [{ name: 'charge', reason: 'unknown' }]);
  assert.match(before.error ?? '', /"charge" may have taken effect, and is not undone$/);
  assert.partialDeepStrictEqual(await stage.flows.list({ workflow: 'slow', unsettled: true }), [
    { id },
  ]);
  await stage.cluster.advance(20_000);
  assert.ok(
    (await findingsOf('slow')).includes(
      'that have continued as new or have ended without undoing all that they did',
    ),
  );

  answer.resolve('charge 7');
  await until(stage.cluster, () => undone.length > 0);
  const { remaining, isUnsettled } = await reached(stage, [slow, id], 'failed');
  assert.deepEqual([undone, remaining, isUnsettled], [['charge 7'], [], undefined]);
});

test('a late result takes the place of the next attempt', async () => {
  const answer = Promise.withResolvers<string>();
  let count = 0;
  const work = (): Promise<string> => {
    count += 1;
    return answer.promise;
  };
  const patient = defineWorkflow('patient', (flow) =>
    flow.step('charge', work, { timeout: 200, backoff: '1m' }),
  );
  stage.work(patient);
  const id = await stage.flows.start(patient);
  await reached(stage, [patient, id], 'waiting');
  answer.resolve('charge 8');
  await stage.cluster.advance(61_000);
  assert.deepEqual([await stage.flows.result(patient, id), count], ['charge 8', 1]);
});

test('the late result of an earlier idempotency key is ignored', async () => {
  const first = Promise.withResolvers<string>();
  const log: string[] = [];
  const charge = (): Promise<string> | string =>
    log.push('charge') === 1 ? first.promise : 'in time';
  const repeated = defineWorkflow('repeated', async (flow) => {
    await flow.step('charge', charge, {
      timeout: 200,
      backoff: 0,
      undo: (which) => log.push(`undo ${which}`),
    });
    await flow.step('ship', () => assert.ok(log.length > 3, 'down'), { attempts: 1 });
  });
  const worker = stage.work(repeated);
  const id = await stage.flows.start(repeated);
  await reached(stage, [repeated, id], 'failed');
  await worker.stop();
  await stage.flows.retry(repeated, id);
  first.resolve('late');
  await stage.cluster.advance(100);
  stage.work(repeated);
  await stage.flows.result(repeated, id);
  assert.deepEqual(log, ['charge', 'charge', 'undo in time', 'charge']);
});

test('a run ends at its deadline, aborts the step that has lost, and names it', async () => {
  let signal: AbortSignal | undefined;
  const ask = (context: StepContext): Promise<never> => {
    signal = context.signal;
    return aborted(signal);
  };
  const quote = defineWorkflow('quote', (flow) =>
    Promise.race([flow.step('ask', ask), flow.sleep('deadline', '1s').then(() => 'list price')]),
  );
  stage.work(quote);
  const { result, remaining } = await reached(
    stage,
    [quote, await stage.flows.start(quote)],
    'completed',
  );
  assert.deepEqual([result, signal?.aborted, stage.errors], ['list price', true, []]);
  assert.deepEqual(remaining, [{ name: 'ask', reason: 'unknown' }]);
});

test('a step that has lost a race and then succeeded is named by the completed run', async () => {
  const answer = Promise.withResolvers<void>();
  const booking = defineWorkflow('booking', async (flow) => {
    await Promise.race([
      flow.step('book', () => answer.promise, { undo() {} }),
      flow.sleep('deadline', '1s'),
    ]);
    await flow.waitFor('end');
  });
  stage.work(booking);
  const id = await stage.flows.start(booking);
  await stage.cluster.advance(2_000);
  answer.resolve();
  await reached(stage, [booking, id], 'waiting');
  await stage.flows.signal(booking, id, 'end');
  const { remaining, isUnsettled } = await reached(stage, [booking, id], 'completed');
  assert.deepEqual([remaining, isUnsettled], [[{ name: 'book', reason: 'not-undone' }], true]);
});

test('a lost attempt is counted, and stays in doubt if the next ones fail', async () => {
  let count = 0;
  const charge = (): Promise<never> => {
    count += 1;
    return count === 1 ? never() : assert.fail('the bank is down');
  };
  const lost = defineWorkflow('lost', (flow) =>
    flow.step('charge', charge, { attempts: 1, undo() {} }),
  );
  const first = stage.work(lost);
  const id = await stage.flows.start(lost);
  await until(stage.cluster, () => count > 0);
  await first.stop({ timeoutMs: 0 });
  stage.work(lost);
  const { steps, remaining } = await reached(stage, [lost, id], 'failed');
  assert.deepEqual([steps[0]?.lostCount, remaining], [1, [{ name: 'charge', reason: 'unknown' }]]);
  await stage.flows.retry(lost, id);
  assert.deepEqual((await reached(stage, [lost, id], 'failed')).remaining, remaining);
});

test('a forced cancellation names all that remains, and a late result undoes nothing', async () => {
  const answer = Promise.withResolvers<void>();
  const forced = defineWorkflow('forced', async (flow, account: string) => {
    await flow.call('pay', withdraw, { account, cents: 100 }, { undo: deposit });
    await flow.step('mail', () => {});
    await flow.step('book', () => answer.promise, { undo: () => assert.fail() });
  });
  stage.work(forced);
  const id = await stage.flows.start(forced, 'dee');
  await until(
    stage.cluster,
    async () => (await stage.flows.inspect(forced, id))?.waitsFor === 'book',
  );
  await stage.flows.cancel(forced, id);
  await stage.flows.cancel(forced, id, { force: true });
  answer.resolve();
  await stage.cluster.advance(1_000);
  const { remaining } = await reached(stage, [forced, id], 'cancelled');
  assert.deepEqual(
    remaining.map(({ name, reason }) => `${name} ${reason}`),
    ['pay not-undone', 'mail no-undo', 'book not-undone', 'undefined unknown'],
  );
  assert.equal(await stage.balanceOf('dee'), -100);
});

test('the runs above a child learn that its late step was undone', async () => {
  const answer = Promise.withResolvers<void>();
  const seat = defineWorkflow('late-seat', (flow) =>
    flow.step('book', () => answer.promise, { timeout: 200, attempts: 1, undo() {} }),
  );
  const leg = defineWorkflow('late-leg', (flow) => flow.child('seat', seat, undefined));
  const trip = defineWorkflow('late-trip', (flow) => flow.child('leg', leg, undefined));
  stage.work(seat, leg, trip);
  const id = await stage.flows.start(trip);
  const { remaining } = await reached(stage, [trip, id], 'failed');
  assert.partialDeepStrictEqual(remaining, [{ name: 'leg', reason: 'unknown' }]);
  answer.resolve();
  await stage.cluster.advance(1_000);
  assert.deepEqual((await reached(stage, [trip, id], 'failed')).remaining, []);
});

test('a parent that still waits learns that the late step of its child has taken effect', async () => {
  const answer = Promise.withResolvers<void>();
  const mail = defineWorkflow('late-mail', (flow) =>
    flow.step('send', () => answer.promise, { timeout: 200, attempts: 1 }),
  );
  const signup = defineWorkflow('late-signup', async (flow) => {
    await flow.child('mail', mail, undefined).catch(() => {});
    await flow.waitFor('delivered');
  });
  stage.work(mail, signup);
  await paid('late-signup', 'ada');
  answer.resolve();
  await stage.cluster.advance(1_000);
  await stage.flows.cancel(signup, 'ada');
  const { remaining } = await reached(stage, [signup, 'ada'], 'cancelled');
  assert.partialDeepStrictEqual(remaining, [{ name: 'mail', reason: 'no-undo' }]);
});

for (const how of ['was retried', 'has continued as new'])
  test(`a parent that ${how} learns that the late step of its child was undone`, async () => {
    const { flows } = stage;
    const answer = Promise.withResolvers<void>();
    const suffix = how.replaceAll(' ', '-');
    const seat = defineWorkflow(`seat-that-${suffix}`, (flow) =>
      flow.step('book', () => answer.promise, { timeout: 200, attempts: 1, undo() {} }),
    );
    const trip = defineWorkflow(`trip-that-${suffix}`, async (flow, isSecond: boolean) => {
      if (!isSecond) await flow.child('seat', seat, undefined).catch(() => {});
      if (!isSecond && how !== 'was retried') await flow.continueAsNew(true);
      await flow.step('ship', () => assert.fail('the carrier is down'), { attempts: 1 });
    });
    stage.work(seat, trip);
    const id = await flows.start(trip, false);
    await reached(stage, [trip, id], 'failed');
    if (how === 'was retried') await flows.retry(trip, id);
    const { remaining } = await reached(stage, [trip, id], 'failed');
    assert.partialDeepStrictEqual(remaining, [{ name: 'seat', reason: 'unknown' }]);
    answer.resolve();
    await stage.cluster.advance(1_000);
    assert.deepEqual((await reached(stage, [trip, id], 'failed')).remaining, []);
  });

test('a run that has ended still shows what it was waiting for, as in release 0.4.0', async () => {
  const open = defineWorkflow('open', (flow) =>
    Promise.all([
      flow.waitFor('delivered'),
      flow.sleep('deadline', '1d'),
      flow.step('notify', () => assert.fail('the mail is down'), { backoff: '1h' }),
    ]),
  );
  stage.work(open);
  const id = await stage.flows.start(open);
  const before = await reached(stage, [open, id], 'waiting');
  await stage.flows.cancel(open, id);
  const after = await reached(stage, [open, id], 'cancelled');
  assert.deepEqual(
    before.steps.map(({ status }) => status),
    Array(3).fill('waiting'),
  );
  assert.deepEqual(after.steps, before.steps);
});

test('a run names more losers of races than one write can hold (slow)', async () => {
  const crowd = defineWorkflow('crowd', async (flow) => {
    for (const heat of ['first', 'second']) {
      await Promise.race(
        Array.from({ length: 1_100 }, (_, at) => flow.step(`${heat} ${at}`, () => {})),
      );
      await flow.sleep(`after the ${heat}`, 100);
    }
  });
  stage.work(crowd);
  const id = await stage.flows.start(crowd);
  await stage.cluster.advance(1_000);
  const { status, error, remaining } = (await stage.flows.inspect(crowd, id)) ?? {};
  assert.deepEqual([status, error, remaining?.length], ['completed', undefined, 2_198]);
});

test('a step whose result only its worker has counts as at risk until it is undone', async () => {
  const order = defineWorkflow('w', (flow) => flow.step('charge', () => {}, { undo() {} }));
  const replay = new Replay(order, { run: 'w/a', uid: '', stamp: '', length: 0, entries: [] });
  const unstored = new Map<string, unknown>();
  const undos = new Undos(replay, { record: (change) => replay.addEntry(change) }, unstored);
  await replay.advance();
  assert.equal(undos.stepAtRisk(), undefined);
  unstored.set('charge', new URL('charge:7'));
  assert.equal(undos.stepAtRisk(), 'charge');
  replay.addEntry({ name: 'undo:charge', kind: 'step', state: 'done', size: 0 });
  assert.equal(undos.stepAtRisk(), undefined);
});
