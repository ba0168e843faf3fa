// What a worker tells the service of its steps, so that the next worker knows which may have run.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { lowerLimits } from '../../../test/support/lower-limits.ts';
import { hang, PlannedRun } from '../../../test/support/planned-run.ts';
import type { Flow } from '../definition.ts';
import { limits } from '../service/state.ts';

const parallel = (flow: Flow): Promise<unknown> =>
  Promise.all([flow.sleep('z', 1), flow.step('x', hang, { timeout: '1h' }), flow.step('y', hang)]);

test('the steps that run or are about to are shown with their ages, up to a bound', async (t) => {
  const run = await new PlannedRun(parallel).hear();
  const shownAt = (ageMs: number) => [
    ['x', ageMs, true],
    ['y', ageMs, false],
  ];
  const { steps, clock } = run;
  clock.stall(100);
  assert.deepEqual(steps.showInWrite(), shownAt(0));
  await run.work();
  clock.stall(700);
  assert.deepEqual(steps.reportRunning(), shownAt(700));
  lowerLimits(t, limits, { shownStepsMax: 1 });
  const fresh = await new PlannedRun(parallel).hear();
  assert.deepEqual([steps.reportRunning().length, fresh.steps.reportRunning().length], [1, 1]);
});

test('a step that has run for long is unshown until the present lease has listed it', async () => {
  const run = new PlannedRun(parallel);
  const { steps, clock } = run;
  assert.equal(steps.hasUnreported(0), false);
  clock.stall(100);
  await run.work();
  clock.stall(700);
  assert.equal(steps.hasUnreported(700), false);
  steps.forgetShown();
  assert.deepEqual([steps.hasUnreported(701), steps.hasUnreported(700)], [false, true]);
});

test('a guarded step begins only after a write under this lease has listed it', async () => {
  const body = (flow: Flow) => (flow.hasPassed('new') ? hang() : flow.step('new', hang));
  const { steps } = await new PlannedRun(body).hear();
  const beginsAfter = (tell: () => unknown): boolean => {
    tell();
    steps.startPending();
    return steps.running.size > 0;
  };
  const underOldLease = () => [steps.showInWrite(), steps.forgetShown()];
  const tellings = [() => steps.reportRunning(), underOldLease, () => steps.showInWrite()];
  assert.deepEqual(tellings.map(beginsAfter), [false, false, true]);
});

test('a step is at risk from its beginning until the function has its outcome', async () => {
  const answer = Promise.withResolvers<void>();
  const run = new PlannedRun((flow) =>
    Promise.all([flow.step('s', () => answer.promise), flow.step('t', hang)]),
  );
  const { steps, clock } = run;
  assert.equal(steps.stepAtRisk(), undefined);
  await run.work();
  assert.equal(steps.stepAtRisk(), 's');
  answer.resolve();
  await clock.settle();
  assert.deepEqual([steps.hasOutcomes, steps.isIdle], [true, false]);
  await run.work();
  assert.deepEqual([steps.stepAtRisk(), steps.unstoredResults.size], ['t', 0]);
});
