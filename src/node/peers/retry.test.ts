// Which errors `retry` repeats, and what its last error says about all attempts.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type ErrorCode, UntypedKommanderError } from '../../base/errors.ts';
import type { Peers } from './context.ts';
import { poll, type RetryPolicy, retry, retryWhenMisrouted } from './retry.ts';

const limits = { deadlineMs: 100, signal: undefined };
const always: RetryPolicy = { isIdempotent: true, mayRetry: () => true };

/** A running node whose clock jumps to the end of each pause. */
function runningPeers(queuedEntriesMax = 8): Peers {
  let nowMs = 0;
  const setTimer = (delayMs: number, wake: () => void): unknown => {
    nowMs += delayMs;
    queueMicrotask(wake);
    return { cancel: () => {} };
  };
  return {
    settings: { electionMs: 100, queuedEntriesMax, clock: { monotonicMs: () => nowMs, setTimer } },
    node: { state: 'running' },
    cluster: { map: { version: 0 } },
    wakeCallbacks: new Set(),
  } as unknown as Peers;
}

function fail(code: ErrorCode, mayHaveCommitted: boolean): Promise<never> {
  return Promise.reject(new UntypedKommanderError(code, { code, details: {}, mayHaveCommitted }));
}

test('an attempt that may have taken effect is the last one, whatever its code', async () => {
  let count = 0;
  const done = retry(runningPeers(), limits, retryWhenMisrouted, () =>
    fail('PEER_UNAVAILABLE', ++count === 3),
  );
  await assert.rejects(done, { code: 'PEER_UNAVAILABLE', mayHaveCommitted: true });
  assert.equal(count, 3);
});

test('the error at the deadline says that an earlier attempt may have taken effect', async () => {
  let count = 0;
  const done = retry(runningPeers(), limits, always, () =>
    ++count === 1 ? fail('PROPOSAL_TIMEOUT', true) : fail('NO_LEADER', false),
  );
  await assert.rejects(done, { code: 'NO_LEADER', mayHaveCommitted: true });
  assert.equal(count, 7, 'pauses of 2, 4, 8, 16 and three times up to 25 ms');
});

test('an abort in a pause says whether an attempt may have taken effect', async () => {
  for (const mayHaveCommitted of [false, true]) {
    const aborted = { ...limits, signal: AbortSignal.abort() };
    const done = retry(runningPeers(), aborted, always, () => fail('NO_LEADER', mayHaveCommitted));
    await assert.rejects(done, { code: 'ABORTED', mayHaveCommitted });
  }
});

test('a caller that finds no room to pause gets its error at once', async () => {
  const peers = runningPeers(0);
  await assert.rejects(
    retry(peers, limits, retryWhenMisrouted, () => fail('NO_LEADER', false)),
    { code: 'NO_LEADER', mayHaveCommitted: false },
  );
  assert.equal(peers.settings.clock.monotonicMs(), 0);
});

test('a poll ends with the first result, or without one at the deadline', async () => {
  let count = 0;
  assert.equal(await poll(runningPeers(), limits, () => ++count === 3 && 'found'), 'found');
  assert.equal(await poll(runningPeers(), limits, () => false), undefined);
});
