// The limit of a member's answers that no cluster of a test reaches.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { layersOf } from '../../../../test/support/layers.ts';
import { memberCountMax } from '../../../base/node-limits.ts';
import { clusterIdOf } from '../../shared/formats/genesis-record.ts';
import { answerAsMember } from './admission.ts';

test('a cluster of 1,024 nodes admits no more', async () => {
  const members = Array.from({ length: memberCountMax }, (_, at) => `n${at}`);
  const { host } = await layersOf({ nodeId: 'n0', members });
  const node = { clusterId: clusterIdOf(host.cluster.genesis), nonce: 'e', endpoint: 'x:1' };
  assert.throws(() => answerAsMember(host.control, 'x', { kind: 'join', role: 'voter', ...node }), {
    code: 'MEMBERSHIP_REFUSED',
    message: /has 1024 nodes, the maximum: remove one first/,
  });
});
