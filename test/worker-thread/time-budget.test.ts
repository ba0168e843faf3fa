// The application's thread gets its turns although the batches of many partitions arrive together.
// Slow: it starts a thread.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sliceMs } from '../../src/base/time-budget.ts';
import { openNode } from '../../src/index.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { block } from './machines.ts';

test('after a call that has spent the budget, the event loop turns before the next', async (t) => {
  let inRowCount = 0;
  let mostCount = 0;
  const apply = (): void => {
    mostCount = Math.max(mostCount, ++inRowCount);
    setImmediate(() => (inRowCount = 0));
    block(sliceMs + 1);
  };
  const ids = [1, 2, 3, 4, 5, 6];
  await using node = await openNode({
    data: temporaryDirectory(t),
    worker: true,
    logger: () => {},
    partitions: ids.length,
    stateMachine: () => ({ apply }),
    proposalTimeoutMs: 60_000,
  });
  for (let round = 0; round < 2; round++)
    await Promise.all(ids.map((id) => node.replicate(id, 'put', Uint8Array.of(1))));
  assert.equal(mostCount, 1);
});
