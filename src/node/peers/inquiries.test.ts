// What counts as no answer of a peer.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connect, layersOf } from '../../../test/support/layers.ts';
import { whole } from '../../base/codec.ts';
import { failCalls } from './calls.ts';
import { askPeers, callInBackground, tryCallPeer } from './inquiries.ts';

const topic = { name: 'echo', request: whole, response: whole, answer: () => 7 };
const limits = { deadlineMs: Number.POSITIVE_INFINITY, signal: undefined };

test("a silent peer is left out, but the caller's abort is thrown", async () => {
  const { host } = await layersOf();
  const { peers } = host;
  connect(host, 'b');
  const asking = askPeers(peers, ['b', 'c'], { topic, request: 1, limits });
  failCalls(peers);
  assert.deepEqual(await asking, new Map());
  const aborted = { topic, request: 1, limits: { ...limits, signal: AbortSignal.abort() } };
  await assert.rejects(tryCallPeer(peers, 'b', aborted), { code: 'ABORTED' });
});

test('a bug is thrown, and logged if nobody awaits the call', async (t) => {
  const { host } = await layersOf();
  connect(host, 'b');
  const request = { ...whole, write: () => assert.fail('a bug') };
  const call = { topic: { ...topic, request }, request: 1, limits };
  await assert.rejects(askPeers(host.peers, ['b'], call), /a bug/);
  const observe = t.mock.method(host.peers, 'observe');
  assert.equal(await callInBackground(host.peers, 'b', call), undefined);
  assert.equal(observe.mock.calls[0]?.arguments[0]?.name, 'peer-call-failed');
});
