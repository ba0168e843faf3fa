// What a member makes of the starts that another one tells.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { layersOf } from '../../../../test/support/layers.ts';
import type { MemberStart, NodeStart } from '../../../ports/transport.ts';
import { noteStarts } from './starts.ts';

const startOf = (nodeId: string, incarnation: number, id: string, earlier: NodeStart[] = []) =>
  ({ nodeId, nonce: nodeId, incarnation, startId: id, syncedAt: 0, earlier }) satisfies MemberStart;

test('a late message of an earlier start does not make an older copy of its sender', async () => {
  const { host } = await layersOf();
  const first = startOf('b', 1, 'b1');
  const second = startOf('b', 2, 'b2', [first]);
  assert.equal(noteStarts(host.control, 'b', [first]), 'current');
  assert.equal(noteStarts(host.control, 'b', [second]), 'current');
  assert.equal(noteStarts(host.control, 'b', [first]), 'late');
  assert.equal(noteStarts(host.control, 'b', [second]), 'current');
});

test('another start with the number of a known one is that of a copy, then and later', async () => {
  const { host } = await layersOf();
  noteStarts(host.control, 'b', [startOf('b', 2, 'b2')]);
  const copy = startOf('b', 2, 'copy');
  assert.equal(noteStarts(host.control, 'b', [copy]), 'outdated');
  assert.equal(noteStarts(host.control, 'b', [startOf('b', 3, 'next', [copy])]), 'outdated');
});
