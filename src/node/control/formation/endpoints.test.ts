// Which of two announcements of a member's endpoint counts.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { layersOf } from '../../../../test/support/layers.ts';
import { hearAddresses } from './endpoints.ts';

test('an announcement that looks older counts only from the member itself', async () => {
  const { host } = await layersOf();
  const heard = (from: string, endpoint: string, startedAt: number): string | undefined => {
    hearAddresses(host.control, from, [{ nodeId: 'b', endpoint, startedAt }]);
    return host.peers.endpoints.get('b');
  };
  assert.equal(heard('b', 'old:1', 9), 'old:1');
  assert.equal(heard('c', 'new:1', 5), 'old:1');
  assert.equal(heard('b', 'new:1', 5), 'new:1');
  assert.equal(heard('c', 'old:1', 9), 'new:1');
});
