// Schedules in a cluster under the virtual clock, which begins at midnight in UTC. The due times
// and policies are tested in src/recipes/schedules/plan.test.ts, and random faults in the
// simulator.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../src/base/assert.ts';
import type { Recipes, ScheduledTask, ScheduleOptions } from '../../src/recipes/index.ts';
import { limits } from '../../src/recipes/state.ts';
import { abortOf, recipeTest, switchedMachine } from '../support/recipe-stage.ts';
import { sized } from '../support/test-size.ts';

const startMs = Date.UTC(2026, 0, 1);
const everySecond = '* * * * * *';
const lease = { leaseMs: 1_000 };
const dayMs = 86_400_000;
/** Slow ticks, because these tests let many seconds pass. */
const slow = { settings: { tickMs: 50, electionTicks: 6 } };
const alone = { nodes: 1, settings: { tickMs: 200 } };

/** Notes the runs of a schedule as `second:attempt`. */
function diary() {
  const runs: string[] = [];
  const start = (
    recipes: Recipes,
    cron: string,
    { task, ...options }: ScheduleOptions & { task?: ScheduledTask } = {},
  ) =>
    recipes.schedule(
      's',
      cron,
      (run) => {
        runs.push(`${(run.dueMs - startMs) / 1_000}:${run.attempt}`);
        return task?.(run);
      },
      { ...lease, ...options },
    );
  return { runs, start };
}

recipeTest(
  'each due time runs once and not early, also when the leader dies at that moment',
  async ({ a, b, c, cluster, sleep }) => {
    const { runs, start } = diary();
    const task: ScheduledTask = ({ dueMs }) => assert.ok(dueMs <= cluster.time.wallMs());
    const errors: unknown[] = [];
    const options = { task, onError: (error: unknown) => errors.push(error) };
    const [, schedule] = [a, b, c].map((each) => start(each, '3-7 * * * * *', options));
    assert.equal((await schedule?.status())?.nextMs, startMs + 3_000);
    await sleep(startMs + 5_000 - cluster.time.wallMs());
    await cluster.crash('a');
    await sleep(4_000);
    assert.deepEqual(runs, ['3:1', '4:1', '5:1', '6:1', '7:1']);
    assert.deepEqual(errors, []);
    const { nextMs, last, running } = must(await c.scheduleStatus('s'), 'it exists');
    assert.deepEqual(
      [nextMs, last?.dueMs, last?.outcome, running],
      [startMs + 63_000, startMs + 7_000, 'succeeded', []],
    );
  },
  slow,
);

for (const interrupted of ['repeat', 'skip'] as const)
  recipeTest(
    `a run whose node is cut off is told to stop, and then the policy is: ${interrupted}`,
    async ({ a, b, cluster, sleep }) => {
      const { runs, start } = diary();
      const started = Promise.withResolvers<Parameters<ScheduledTask>[0]>();
      start(b, '3 * * * * *', {
        onError() {},
        task: (run) => {
          started.resolve(run);
          return new Promise(() => {});
        },
      });
      const first = await started.promise;
      cluster.isolate(['b']);
      const task: ScheduledTask = ({ token }) =>
        assert.ok(first.signal.aborted && !first.isHeld() && token > first.token);
      const schedule = start(a, '3 * * * * *', { interrupted, task });
      await sleep(3_000);
      const { last } = must(await schedule.status(), 'it exists');
      assert.deepEqual(
        [runs, last?.outcome],
        interrupted === 'repeat' ? [['3:1', '3:2'], 'succeeded'] : [['3:1'], 'interrupted'],
      );
    },
    slow,
  );

recipeTest(
  'a task that throws has failed, is reported, and runs again at the next due time',
  async ({ a, sleep }) => {
    const { runs, start } = diary();
    const errors: unknown[] = [];
    const thrown = [Object.create(null) as Error, new Error('x'.repeat(2_000))];
    const schedule = start(a, '5,6 * * * * *', {
      task: () => Promise.reject(must(thrown[runs.length - 1], 'it runs twice')),
      onError: (error) => errors.push(error),
    });
    await sleep(7_000);
    const { last } = must(await schedule.status(), 'it exists');
    assert.deepEqual([runs, errors], [['5:1', '6:1'], thrown]);
    assert.deepEqual([last?.outcome, last?.error], ['failed', `Error: ${'x'.repeat(1_017)}`]);
  },
  alone,
);

recipeTest(
  'a stop lets a run end, and leaves one that takes too long to another process',
  async ({ a, open, sleep, cluster }) => {
    const { runs, start } = diary();
    const cron = '5,7 * * * * *';
    start(a, cron, { task: ({ signal }) => sleep(500).then(() => signal.throwIfAborted()) });
    await sleep(startMs + 5_400 - cluster.time.wallMs());
    await a.close();
    const second = open('a');
    assert.equal((await second.scheduleStatus('s'))?.last?.outcome, 'succeeded');
    const stuck = start(second, cron, {
      task: ({ signal }) => abortOf(signal).then(() => signal.throwIfAborted()),
    });
    await sleep(2_000);
    await stuck.stop({ timeoutMs: 300 });
    await sleep(1_500);
    assert.equal((await stuck.status())?.last?.outcome, 'interrupted');
    start(second, cron);
    await sleep(500);
    assert.deepEqual(runs, ['5:1', '7:1', '7:2']);
  },
  alone,
);

recipeTest(
  'the expression of the last start is in force, for as long as it has a caller',
  async ({ a, open, sleep }) => {
    const [old, fresh] = [diary(), diary()];
    await old.start(a, '*/2 * * * * *').status();
    const schedule = fresh.start(open('a'), '1-59/2 * * * * *');
    await sleep(24_000);
    assert.deepEqual([old.runs.length, fresh.runs.length], [0, 12]);
    await schedule.stop();
    await sleep(20_000);
    assert.equal((await a.scheduleStatus('s'))?.cron, '*/2 * * * * *');
    // The old expression makes up for the time in which nobody served the new one.
    assert.equal(old.runs.length, 10);
  },
  alone,
);

recipeTest(
  'a removed schedule ends its run, and stays away until it is started again',
  async ({ a, sleep }) => {
    const { runs, start } = diary();
    const aborted = Promise.withResolvers<unknown>();
    const schedule = start(a, everySecond, {
      task: ({ signal }) => abortOf(signal).then(aborted.resolve),
    });
    await sleep(2_500);
    assert.deepEqual(await a.scheduleNames(), ['s']);
    assert.deepEqual([await a.removeSchedule('s'), await a.removeSchedule('s')], [true, false]);
    await aborted.promise;
    await sleep(2_500);
    assert.deepEqual([runs.length, await schedule.status()], [1, undefined]);
    start(a, everySecond);
    await sleep(1_500);
    assert.equal(runs.length, 2);
  },
  alone,
);

const everyDay = Array.from({ length: 30 }, (_, day) => day + 1);
const madeUp = [
  ['latest', [30]],
  ['all', everyDay],
  ['skip', []],
] as const;
for (const [missed, days] of madeUp.slice(0, sized(1, 3)))
  recipeTest(
    `after a month without the cluster, these missed runs are made up: ${missed}`,
    async ({ a, open, cluster, sleep }) => {
      const { runs, start } = diary();
      await start(a, '@daily', { missed }).status();
      await sleep(500);
      await cluster.crash('a');
      cluster.time.stall(30.5 * dayMs);
      await cluster.begin('a');
      await sleep(4_000);
      const schedule = start(open('a'), '@daily', { missed });
      await sleep(2_000);
      assert.deepEqual(
        runs,
        days.map((day) => `${day * 86_400}:1`),
      );
      assert.equal((await schedule.status())?.nextMs, startMs + 31 * dayMs);
    },
    alone,
  );

recipeTest(
  'the wall clock of a caller decides nothing',
  async ({ open, cluster, sleep }) => {
    for (const byMs of [dayMs, -dayMs]) {
      const { runs, start } = diary();
      const second = Math.ceil((cluster.time.wallMs() - startMs) / 1_000) + 2;
      const wallMs = (): number => cluster.time.wallMs() + byMs;
      await using _ = start(open('a', { wallMs }), `${second} * * * * *`);
      await sleep(1_900);
      assert.deepEqual(runs, []);
      await sleep(2_500);
      assert.deepEqual(runs, [`${second}:1`]);
    }
  },
  alone,
);

recipeTest(
  'a name that no timer can have is refused, and leaves no schedule behind',
  async ({ a }) => {
    const name = '😀'.slice(0, 1);
    const refused = { code: 'INVALID_ARGUMENT' };
    await assert.rejects(async () => a.schedule(name, everySecond, () => {}).status(), refused);
    await assert.rejects(a.removeSchedule(name), refused);
    assert.deepEqual(await a.scheduleNames(), []);
  },
  alone,
);

const defined = { name: 's', cron: '@daily', timeZone: 'UTC', isStart: true };
const asked = { name: 's', nodeId: 'a', leaseMs: 1_000 };

test('a step counts once, with a fresh time, and never for a time that has not come', () => {
  const { run, state, moveTo } = switchedMachine(startMs);
  run('schedule.define', defined);
  const schedule = must(state.schedules?.get('s'), 'it was defined');
  const step = (throughMs: number, more = {}) => {
    const times = { throughMs, dueMs: throughMs, nextMs: throughMs + dayMs };
    return run('schedule.advance', { ...asked, revision: schedule.revision, ...times, ...more });
  };
  assert.throws(() => step(startMs + 1), { code: 'INVALID_ARGUMENT' });
  moveTo(startMs + dayMs);
  assert.equal(step(startMs + dayMs), undefined);
  const { revision } = schedule;
  const { token } = step(startMs + dayMs) as { token: number };
  assert.equal(step(startMs + dayMs, { revision }), undefined);
  for (const more of [{}, { replaces: token }])
    assert.throws(() => step(startMs + dayMs, more), { code: 'INVALID_ARGUMENT' });
});

test('a schedule begins again when a time that was far ahead has been corrected', () => {
  for (const [aheadMs, throughMs] of [
    [3 * 3_600_000, startMs + 3 * 3_600_000],
    [365 * dayMs, startMs],
  ] as const) {
    const { run, state, moveTo, timers } = switchedMachine(startMs + aheadMs);
    run('schedule.define', defined);
    moveTo(startMs);
    run('schedule.tick', defined);
    const schedule = must(state.schedules?.get('s'), 'it was defined');
    assert.equal(schedule.throughMs, throughMs);
    const nextMs = startMs + dayMs;
    run('schedule.advance', { ...asked, revision: schedule.revision, throughMs, nextMs });
    // The time of timers is still ahead, and runs at 15/16 of the true speed.
    assert.ok(must(timers.get('schedule s'), 'it waits') < startMs + aheadMs + (dayMs * 15) / 16);
  }
});

test('a partition has a limited number of schedules', () => {
  const { run } = switchedMachine(startMs);
  for (let n = 0; n < limits.schedulesMax; n++)
    run('schedule.define', { ...defined, name: `${n}` });
  assert.throws(() => run('schedule.define', defined), { code: 'STATE_FULL' });
  run('schedule.remove', { name: '0' });
  run('schedule.define', defined);
});

recipeTest(
  'bad arguments of a schedule are refused by the call',
  async ({ a }) => {
    const task = (): void => {};
    const refused: [string, ...Parameters<Recipes['schedule']>][] = [
      ['name', '', everySecond, task],
      ['task', 's', everySecond, undefined as never],
      ['cron', 's', '61 * * * *', task],
      ['cron', 's', '0 0 30 2 *', task],
      ['cron', 's', '2030-01-01T00:00:00', task],
      ['cron', 's', `${'1,'.repeat(200)}1 * * * *`, task],
      ['timeZone', 's', everySecond, task, { timeZone: 'Mars/Olympus' }],
      ['timezone', 's', everySecond, task, { timezone: 'UTC' } as never],
      ['missed', 's', everySecond, task, { missed: 'none' as never }],
      ['missedAfterMs', 's', everySecond, task, { missedAfterMs: 999 }],
      ['leaseMs', 's', everySecond, task, { leaseMs: 1 }],
    ];
    for (const [argument, ...given] of refused)
      assert.throws(() => a.schedule(...given), { details: { argument } });
    await a.close();
    assert.throws(() => a.schedule('s', everySecond, task), { code: 'NODE_CLOSED' });
  },
  alone,
);
