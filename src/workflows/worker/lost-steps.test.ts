// The steps that a lost worker may have begun, with this code or with another version of it.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PlannedRun } from '../../../test/support/planned-run.ts';
import { done, lost } from '../../../test/support/workflow-service.ts';
import type { Flow } from '../definition.ts';
import type { Change } from '../service/entries.ts';
import { triedGuardsMax } from './guards.ts';
import { codeMarkOf, lostStepsOf, otherLostStepsOf } from './lost-steps.ts';

const nothing = (): void => {};

async function lostIn(body: (flow: Flow) => Promise<unknown>, ...history: Change[]) {
  const { replay } = await new PlannedRun(body).hear(...history);
  return (await lostStepsOf(replay)).map(({ name }) => name);
}

async function guarded(flow: Flow, name: string): Promise<void> {
  if (!flow.hasPassed(name)) await flow.step(name, nothing);
}

test('the steps that are next may have begun, and no wait', async () => {
  const body = async (flow: Flow): Promise<void> => {
    await flow.step('first', nothing);
    await Promise.all([flow.step('x', nothing), flow.sleep('z', 1), flow.step('y', nothing)]);
  };
  assert.deepEqual(await lostIn(body, done('first')), ['x', 'y']);
});

test('older code may have begun what follows guarded steps, up to a bound', async () => {
  const behind = (count: number) => async (flow: Flow) => {
    for (let at = 0; at < count; at++) await guarded(flow, `new ${at}`);
    await flow.step('old', nothing);
  };
  assert.deepEqual(await lostIn(behind(2)), ['new 0', 'new 1', 'old']);
  assert.equal((await lostIn(behind(triedGuardsMax))).at(-1), 'old');
  assert.equal((await lostIn(behind(triedGuardsMax + 1))).includes('old'), false);
});

test('a guarded step that looks passed may have begun, unless the history rules that out', async () => {
  const beside = (flow: Flow) => Promise.all([guarded(flow, 'new'), flow.step('old', nothing)]);
  assert.deepEqual(await lostIn(beside, done('old')), ['new']);
  const before = (flow: Flow) => guarded(flow, 'new').then(() => flow.step('old', nothing));
  assert.deepEqual(await lostIn(before, done('old')), []);
});

test('a lapsed lease adds its steps without an outcome, and any step if its code was other', async () => {
  const run = new PlannedRun(async () => {}, { removed: ['y', 'x'] });
  const { replay } = await run.hear(done('ended'), done('due', { state: 'due' }), lost('noted'));
  const markOf = (...removed: string[]): number => codeMarkOf({ ...replay.workflow, removed });
  const steps = ['ended', 'due', 'noted', 'undo:ended', 'unknown'];
  const lostWith = (...codeMarks: number[]) => otherLostStepsOf(replay, { steps, codeMarks });
  assert.deepEqual(lostWith(markOf('x', 'y')), ['due', 'unknown']);
  assert.deepEqual(lostWith(markOf('x', 'y'), markOf('x')), ['due', 'unknown', undefined]);
  assert.equal(markOf(), 0);
});
