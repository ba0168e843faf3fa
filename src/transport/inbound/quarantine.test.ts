// The bounds of the quarantine. strangers.test.ts runs it with each transport.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { virtualClock } from '../../testing/virtual-clock.ts';
import { handshakeWith } from '../protocol/handshake.ts';
import { callersMax, Quarantine } from './quarantine.ts';

const caller = (at: number) =>
  handshakeWith('a', 'control', { clusterId: 'x', nodeId: 'b', incarnation: 1, startId: `${at}` });

test('silent callers are dismissed, and the oldest is forgotten first', async () => {
  const clock = virtualClock();
  const quarantine = new Quarantine(clock);
  for (let at = 0; at <= callersMax; at++) {
    const lane = { handshake: caller(at), end: (): void => quarantine.remove(lane) };
    quarantine.add(lane);
    await clock.run(3_000);
  }
  assert.deepEqual(quarantine.lanes, []);
  assert.equal(quarantine.directoriesOf(caller(0)), undefined);
  assert.deepEqual(quarantine.directoriesOf(caller(1)), []);
});
