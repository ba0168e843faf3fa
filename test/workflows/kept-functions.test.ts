// A function that a worker keeps in memory, while another worker adds to the history.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineWorkflow } from '../../src/workflows/index.ts';
import { noteOf } from '../../src/workflows/service/entries.ts';
import { Replay } from '../../src/workflows/worker/replay.ts';

const onboarding = defineWorkflow('onboarding', async (flow) => {
  if (!flow.hasPassed('screen')) await flow.step('screen', () => 'clear');
  await flow.waitFor('signed');
});

test('a kept function takes a guarded step that it had skipped, if another worker has run it', async () => {
  const replay = new Replay(onboarding, { run: 'w/a', uid: '', stamp: '', length: 0, entries: [] });
  replay.addEntry({ name: 'signed', kind: 'signal', state: 'waiting', target: 'signed', size: 0 });
  await replay.advance();
  assert.deepEqual([...replay.invocation.names], ['signed']);
  replay.addEntry(noteOf('reached', 'screen'));
  replay.addEntry({ name: 'screen', kind: 'step', state: 'done', size: 0 });
  await replay.advance();
  assert.equal(replay.invocation.stuckReason(), undefined);
  assert.deepEqual([...replay.invocation.names], ['screen', 'signed']);
});
