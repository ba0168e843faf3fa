// The bound of the calls that wait for peers.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isKommanderError } from '../../base/errors.ts';
import { replicaTopic } from '../control/map/range-calls.ts';
import type { Host } from '../host.ts';
import { callPeer, failCalls } from './calls.ts';

test('callers that fill the table of calls leave room for 1,024 calls of upkeep', async () => {
  const host = {
    ...{ state: 'running', isTurnScheduled: true, nextRequestId: 0, peerCalls: new Map() },
    settings: { nodeId: 'a', queuedEntriesMax: 2 },
    reachable: new Set(['b']),
    genesis: { unknownDirectories: new Map() },
    mapWork: { peerVersions: new Map([['b', 0]]) },
    outbox: { queue() {} },
  } as unknown as Host;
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
