// The bounds of what a partition takes and keeps about the deliveries to a consumer.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { uniformSpans } from '../../base/hash-spans.ts';
import { deliveryLimits, forgetFinished, hashRange, isRunnerWrite } from './deliveries.ts';
import type { Consumer } from './journal-watermarks.ts';

const { keptCountMax, keyCountMax, reportedCountMax } = deliveryLimits;
const hashes = (length: number): number[] => Array.from({ length }, (_, hash) => hash);

test('a consumer keeps only the latest of very many failures and losses', () => {
  const all = hashes(keptCountMax + 1);
  const deliveries = {
    failures: all.map((hash) => ({ hash, position: 2, count: 1, dueMs: 0 })),
    losses: all.map((hash) => ({ ...hashRange(hash), after: 1, through: 2, count: 1 })),
  };
  const positions = uniformSpans(1);
  const consumer: Consumer = { name: 'mails', isHold: false, positions, claims: [], deliveries };
  forgetFinished(consumer);
  assert.deepEqual(consumer.deliveries, {
    failures: deliveries.failures.slice(1),
    losses: deliveries.losses.slice(1),
  });
});

test('an exchange is refused if it reports or takes too much', () => {
  const isTaken = (failedCount: number, takenCount: number): boolean =>
    isRunnerWrite({
      runner: 'a',
      leaseMs: 1_000,
      positions: uniformSpans(1),
      failures: hashes(failedCount).map((hash) => ({ hash, position: 2, count: 1, backoffMs: 0 })),
      taken: hashes(takenCount).map((hash) => ({ ...hashRange(hash), after: 1, through: 2 })),
    });
  assert.equal(isTaken(reportedCountMax, 2 * keyCountMax), true);
  assert.equal(isTaken(reportedCountMax + 1, 0), false);
  assert.equal(isTaken(0, 2 * keyCountMax + 1), false);
});
