// The bound of the calls that wait for peers.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connect, layersOf } from '../../../test/support/layers.ts';
import { isKommanderError } from '../../base/errors.ts';
import { replicaTopic } from '../control/partitions/range-calls.ts';
import { sampleTopic } from '../replica/divergence/state-sample.ts';
import { callPeer, failCalls } from './calls.ts';
import type { CallRoom } from './context.ts';

test('callers that fill the table of calls leave room for 1,024 calls of upkeep', async () => {
  const { host } = await layersOf({ queuedEntriesMax: 2 });
  connect(host, 'b');
  const { callLimit: _, ...plain } = replicaTopic;
  const limits = { deadlineMs: Number.POSITIVE_INFINITY, signal: undefined };
  const topics = [plain, plain, plain, ...Array.from({ length: 1_025 }, () => replicaTopic)];
  const calls = topics.map((topic) =>
    callPeer(host.peers, 'b', { topic, request: 1, limits }).catch((error: unknown) =>
      isKommanderError(error, 'QUEUE_FULL'),
    ),
  );
  failCalls(host.peers);
  const outcomes = await Promise.all(calls);
  const refused = outcomes.flatMap((isRefused, at) => (isRefused === true ? at : []));
  assert.deepEqual(refused, [2, 1_027]);
});

test('comparisons that wait for a sick peer leave room for callers and for upkeep', async () => {
  const { host } = await layersOf({ queuedEntriesMax: 2 });
  connect(host, 'b');
  const limits = { deadlineMs: Number.POSITIVE_INFINITY, signal: undefined };
  const call = (room: CallRoom | undefined): Promise<unknown> =>
    callPeer(host.peers, 'b', {
      topic: { ...replicaTopic, callLimit: room ?? 'callers' },
      request: 1,
      limits,
    }).catch((error: unknown) => isKommanderError(error) && error.code);
  const comparisons = Array.from({ length: 1_025 }, () => call(sampleTopic.callLimit));
  const others = [call('callers'), call('upkeep')];
  failCalls(host.peers);
  assert.equal((await Promise.all(comparisons)).indexOf('QUEUE_FULL'), 1_024);
  assert.deepEqual(await Promise.all(others), ['PEER_UNAVAILABLE', 'PEER_UNAVAILABLE']);
  assert.deepEqual(new Set(Object.values(host.peers.callCounts)), new Set([0]));
});
