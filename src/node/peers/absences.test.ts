// To whom a graceful stop is announced. What peers log then is tested in
// test/node/lifecycle/log-of-peers.test.ts.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connect, layersOf } from '../../../test/support/layers.ts';
import { systemClock } from '../../time/system-clock.ts';
import { announceStop } from './absences.ts';

test('a stop is announced at once to the connected peers, and no virtual clock is waited for', async () => {
  const { host, sent } = await layersOf();
  connect(host, 'b');
  assert.equal(announceStop(host.peers), undefined);
  assert.deepEqual(
    sent.map(({ peer, item }) => [peer, item.kind === 'call' && item.topic]),
    [['b', 'stopping']],
  );
});

test('in real time, only a node that has peers waits for its announcement', async () => {
  // Its turns never come, as under the fake timers of a test runner.
  const clock = { ...systemClock, defer() {}, setTimer: () => ({ cancel() {} }) };
  const alone = await layersOf({ clock, members: ['a'] });
  assert.equal(announceStop(alone.host.peers), undefined);
  const member = await layersOf({ clock });
  connect(member.host, 'b');
  assert.ok(announceStop(member.host.peers) instanceof Promise);
});
