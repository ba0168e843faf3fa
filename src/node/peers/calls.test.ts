// The bound of the calls that wait for peers.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connect, layersOf } from '../../../test/support/layers.ts';
import { isKommanderError } from '../../base/errors.ts';
import { replicaTopic } from '../control/partitions/range-calls.ts';
import { callPeer, failCalls } from './calls.ts';

test('callers that fill the table of calls leave room for 1,024 calls of upkeep', async () => {
  const { host } = await layersOf({ queuedEntriesMax: 2 });
  connect(host, 'b');
  const { isUpkeep: _, ...plain } = replicaTopic;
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
