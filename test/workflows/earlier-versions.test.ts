// What stays as it was: versions 2 and 3 of the service, whose logs must replay, and a worker that
// cannot get from them what it gets from the present one.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Flow } from '../../src/workflows/index.ts';
import { noteOf } from '../../src/workflows/service/entries.ts';
import { shardOf } from '../../src/workflows/service/state.ts';
import { PlannedRun } from '../support/planned-run.ts';
import {
  done,
  failed,
  failure,
  neighbours,
  sleep,
  timedOut,
  undoable,
  WorkflowService,
  waitFor,
} from '../support/workflow-service.ts';

for (const version of [3, 4]) {
  const isPresent = version === 4;

  test(`version ${version} ${isPresent ? 'allows' : 'refuses'} a retry beside a stray signal`, () => {
    const flows = new WorkflowService({ version });
    flows.save('a', 'running', [done('s', undoable)]);
    flows.command('signal', 'a', { name: 'stray' });
    flows.save('a', 'failed', [failure(), done('undo:s')]);
    assert.match(String(flows.command('retry', 'a')), isPresent ? /^true/ : /^RETRY_UNSAFE/);
  });

  test(`version ${version} refuses a retry if a wait that runs again lists an unread signal`, () => {
    const flows = new WorkflowService({ version });
    const listening = { waits: [] };
    flows.save('a', 'running', [done('s', undoable), waitFor('p')], { listening });
    flows.command('signal', 'a', { name: 'p' });
    flows.save('a', 'failed', [failure(), done('undo:s')], { listening });
    assert.match(String(flows.command('retry', 'a')), /^RETRY_UNSAFE.*the unread signal "p"/);
  });

  test(`version ${version} ${isPresent ? 'lists' : 'does not list'} what continueAsNew leaves`, () => {
    const flows = new WorkflowService({ version });
    flows.save('a', 'ready', [failed('s', { ...timedOut, ...undoable })], { next: {} });
    assert.equal(flows.inspect('a').isUnsettled, isPresent || undefined);
  });

  test(`version ${version} asks ${isPresent ? 'the workers' : 'one worker'} about an unlisted signal`, () => {
    const flows = new WorkflowService({ version });
    const listening = { waits: ['w'] };
    flows.save('a', 'waiting', [waitFor('w', { signals: ['x'], afterMs: 10 })], { listening });
    flows.command('signal', 'a', { name: 'y' });
    flows.save('a', 'waiting', [], { listening });
    flows.advance(10);
    assert.equal(flows.events.includes('unlisted a/1'), isPresent);
    assert.equal(flows.story('a'), `ready: w waiting${isPresent ? '' : ', w done'}`);
  });
}

test('an effect that version 3 has carried over unsettles its run at the next continueAsNew', () => {
  const earlier = new WorkflowService({ version: 3 });
  earlier.save('a', 'ready', [done('s', undoable), noteOf('unused', 's')], { next: {} });
  const flows = new WorkflowService();
  for (const [key, shard] of earlier.state) flows.state.set(key, shard);
  flows.save('a', 'ready', [], { next: {} });
  assert.equal(flows.inspect('a').isUnsettled, true);
});

const race = [waitFor('p'), sleep('term'), sleep('term', { state: 'done' })];

test('under version 2, a signal that went to a race that was over goes to one later wait', async () => {
  const run = new PlannedRun(async (flow: Flow) => {
    await Promise.race([flow.waitFor('p').then(String), flow.sleep('term', 1)]);
    await flow.step('remind', () => {});
    for (const name of ['second', 'third']) await flow.waitFor(name, { signal: 'p' });
  });
  Object.assign(run.hold, { version: 2 });
  const story = await run.work(...race, waitFor('p', { state: 'done', value: 1 }), done('remind'));
  assert.equal(story, 'waiting: second done, third waiting');
});

test('a review reports a bounded number of runs with unlisted signals, from version 4 on (slow)', () => {
  const reportedBy = (version: number): number => {
    const flows = new WorkflowService({ version });
    for (const name of neighbours(65)) {
      flows.save(name, 'waiting', [waitFor('w', { signals: ['x'] })], {
        listening: { waits: ['w'] },
      });
      flows.command('signal', name, { name: 'y' });
    }
    flows.events.length = 0;
    flows.send('review', { shard: shardOf('w0/1') });
    return flows.events.filter((event) => event.startsWith('unlisted')).length;
  };
  assert.deepEqual([3, 4].map(reportedBy), [0, 64]);
});
