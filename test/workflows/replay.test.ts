// Replays of a history to which workers with different code have added.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineWorkflow, type Workflow } from '../../src/workflows/index.ts';
import { type Change, noteOf, sizeOf } from '../../src/workflows/service/entries.ts';
import { notedRemovalsMax, triedGuardsMax } from '../../src/workflows/worker/guards.ts';
import { Replay } from '../../src/workflows/worker/replay.ts';
import { presentStep } from '../../src/workflows/worker/tasks.ts';

const script = { run: 'w/a', uid: '', stamp: '', length: 0, entries: [] };

const onboarding = defineWorkflow('onboarding', async (flow) => {
  if (!flow.hasPassed('screen')) await flow.step('screen', () => 'clear');
  await flow.waitFor('signed');
});

test('a kept function takes a guarded step that it had skipped, if another worker has run it', async () => {
  const replay = new Replay(onboarding, script);
  replay.addEntry({ name: 'signed', kind: 'signal', state: 'waiting', target: 'signed', size: 0 });
  await replay.advance();
  assert.deepEqual([...replay.invocation.names], ['signed']);
  replay.addEntry(noteOf('reached', 'screen'));
  replay.addEntry({ name: 'screen', kind: 'step', state: 'done', value: 'clear', size: 20 });
  await replay.advance();
  assert.equal(replay.invocation.stuckReason(), undefined);
  assert.deepEqual([...replay.invocation.names], ['screen', 'signed']);
});

test('the search for the answers of guards forgets the mistakes of its earlier tries', async () => {
  const order = defineWorkflow('order', async (flow) => {
    if (!flow.hasPassed('screen')) await flow.step('screen', () => 'clear');
    await flow.step('reserve', () => 1);
    await flow.step('charge', () => new Response());
  });
  const replay = new Replay(order, script);
  replay.addEntry(noteOf('reached', 'screen'));
  // An older worker has gone on, and could not store the second result.
  replay.addEntry({ name: 'reserve', kind: 'step', state: 'done', value: 1, size: 20 });
  replay.addEntry({ name: 'charge', kind: 'step', state: 'done', size: sizeOf('charge') });
  await replay.advance();
  assert.equal(replay.invocation.stuckReason(), undefined);
  assert.equal(replay.invocation.failure?.target, 'charge');
});

test('a guard has no answer if the step that it replaces was lost before the wait for a permit', async () => {
  const options = { name: 'order', concurrency: 1, removed: ['charge'] };
  const order = defineWorkflow(options, async (flow) => {
    if (!flow.hasPassed('collect')) await flow.step('collect', () => 1);
  });
  const replay = new Replay(order, script);
  replay.addEntry(noteOf('lost', 'charge'));
  replay.addEntry({ name: 'concurrency:', kind: 'place', state: 'waiting', size: 0 });
  replay.addEntry({ name: 'concurrency:', kind: 'place', state: 'done', size: 0 });
  await replay.advance();
  assert.match(replay.invocation.stuckReason() ?? '', /no answer.* the removed "charge"/);
});

for (const [before, isStuck] of [
  ['repeated', true],
  ['new', false],
] as const)
  test(`after a retry, a guard behind a ${before} step ${isStuck ? 'doubts' : 'ignores'} a removed one that was kept`, async () => {
    const order = defineWorkflow({ name: 'order', removed: ['charge'] }, async (flow) => {
      const pay = async () => {
        await flow.step('reserve', () => 1);
        if (!flow.hasPassed('collect')) await flow.step('collect', () => 1);
      };
      await Promise.all([pay(), flow.step('load', () => 1)]);
    });
    const done = { kind: 'step', state: 'done', value: 1, size: 20 } as const;
    const replay = new Replay(order, script);
    replay.addEntry({ ...done, name: 'charge', isOptional: true });
    replay.addEntry({ ...done, name: 'load', isOptional: true });
    if (before === 'repeated') replay.addEntry(noteOf('reached', 'reserve'));
    replay.addEntry({ ...done, name: 'reserve' });
    await replay.advance();
    assert.equal(/the removed "charge"/.test(replay.invocation.stuckReason() ?? ''), isStuck);
  });

test('a run keeps the mistake of a running step when its function is called again', async () => {
  const replay = new Replay(onboarding, script);
  replay.addEntry({ name: 'signed', kind: 'signal', state: 'waiting', target: 'signed', size: 0 });
  await replay.advance();
  const task = { name: 'mail', kind: 'step' } as const;
  presentStep.run({ task, fail() {} }, () => replay.publish(new Response()));
  replay.addEntry(noteOf('reached', 'screen'));
  await replay.advance();
  assert.match(replay.invocation.failure?.error.message ?? '', /the published value/);
});

test('a run does not fail for a mistake that its function made under a wrong answer of a guard', async () => {
  const order = defineWorkflow({ name: 'order', removed: ['charge'] }, async (flow) => {
    const pay = async () => {
      if (flow.hasPassed('collect')) flow.publish(new Response());
      else await flow.step('collect', () => 1);
    };
    await Promise.all([pay(), flow.step('load', () => 1)]);
  });
  const replay = new Replay(order, script);
  replay.addEntry({ name: 'load', kind: 'step', state: 'done', value: 1, size: 20 });
  await replay.advance();
  const { failure, open } = replay.invocation;
  assert.deepEqual([failure, [...open.keys()]], [undefined, ['collect']]);
});

test('a guard without a step of its own stays true in code that has removed a step', async () => {
  const order = defineWorkflow({ name: 'order', removed: ['fax'] }, async (flow) => {
    const price = flow.hasPassed('new prices') ? 10 : 12;
    await flow.step('quote', () => price);
    return price;
  });
  const replay = new Replay(order, script);
  replay.addEntry({ name: 'quote', kind: 'step', state: 'done', value: 10, size: 20 });
  await replay.advance();
  assert.equal(replay.invocation.result?.value, 10);
});

test('a step in doubt does not pass a guard to which a repeated step has led the run', async () => {
  const order = defineWorkflow('order', async (flow) => {
    const isRisky = await flow.step('rate', () => true);
    if (isRisky && !flow.hasPassed('screen')) await flow.step('screen', () => 1);
    await flow.step('charge', () => 1);
  });
  const replay = new Replay(order, script);
  for (const name of ['rate', 'charge']) replay.addEntry(noteOf('reached', name));
  replay.addEntry(noteOf('lost', 'charge'));
  replay.addEntry({ name: 'rate', kind: 'step', state: 'done', value: true, size: 20 });
  replay.addEntry(noteOf('late', 'charge'));
  await replay.advance();
  assert.deepEqual([...replay.invocation.open.keys()], ['screen']);
});

test('a history notes the removed names once, up to a bound', async () => {
  const removed = Array.from({ length: notedRemovalsMax + 1 }, (_, at) => `old ${at}`);
  const replay = new Replay({ ...onboarding, removed }, script);
  const first = replay.invocation.guards.noteOf('screen');
  replay.addEntry(first);
  const second = replay.invocation.guards.noteOf('file');
  assert.deepEqual([first.value, second.value], [removed.slice(1), []]);
});

async function replayOf(workflow: Workflow, ...history: Change[]) {
  const replay = new Replay(workflow, script);
  for (const entry of history) replay.addEntry(entry);
  await replay.advance();
  return replay.invocation;
}

const lost = (name: string, isSure = true): Change => ({ ...noteOf('lost', name), value: isSure });

test('a lost step passes a guard only if a worker has surely come to it, and not to the guarded one', async () => {
  const order = defineWorkflow('order', async (flow) => {
    if (!flow.hasPassed('screen')) await flow.step('screen', () => 1);
    await flow.step('charge', () => 1);
  });
  const nextAfter = async (...history: Change[]) => [...(await replayOf(order, ...history)).names];
  assert.deepEqual(await nextAfter(lost('charge')), ['charge']);
  assert.deepEqual(await nextAfter(lost('charge', false)), ['screen']);
  assert.deepEqual(await nextAfter(lost('charge'), lost('screen')), ['screen']);
});

test('lost steps pass a bounded number of parallel guards', async () => {
  const items = Array.from({ length: triedGuardsMax + 1 }, (_, at) => at);
  const order = defineWorkflow('order', (flow) =>
    Promise.all(
      items.map(async (item) => {
        if (!flow.hasPassed(`screen ${item}`)) await flow.step(`screen ${item}`, () => 1);
        await flow.step(`charge ${item}`, () => 1);
      }),
    ),
  );
  const charges = items.map((item) => `charge ${item}`);
  const { names } = await replayOf(order, ...charges.map((name) => lost(name)));
  assert.deepEqual([...names], charges.with(-1, `screen ${triedGuardsMax}`));
});

test('a removed step is held back only for a guarded step in doubt, and only in older code', async () => {
  const older = defineWorkflow('order', (flow) => flow.step('charge', () => 1));
  const guard = { ...noteOf('reached', 'collect'), value: ['charge'] };
  const isStuck = async (workflow: Workflow, step: string) =>
    (await replayOf(workflow, guard, lost(step))).stuckReason() !== undefined;
  assert.equal(await isStuck(older, 'collect'), true);
  assert.equal(await isStuck(older, 'pack'), false);
  assert.equal(await isStuck({ ...older, removed: ['charge'] }, 'collect'), false);
});

test('a kept function fits every history that a new call of it would fit', async () => {
  const replay = new Replay(onboarding, script);
  await replay.advance();
  replay.addEntry({ name: 'signed', kind: 'signal', state: 'waiting', target: 'signed', size: 0 });
  await replay.advance();
  assert.equal(replay.invocation.stuckReason(), undefined);
  assert.deepEqual([...replay.invocation.names], ['signed']);
});
