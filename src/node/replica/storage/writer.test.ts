// Which writes of the node's writer are synced.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { layersOf } from '../../../../test/support/layers.ts';
import { isMetaStored, storeMeta, storeMetaLazily } from './queue.ts';
import { flushLazyHardStates } from './writer.ts';

test('metadata that must be durable is synced, also when a lazy write takes it along', async (t) => {
  const { replicas } = (await layersOf()).host;
  const write = t.mock.method(replicas.wal, 'write');
  storeMetaLazily(replicas, 'hint', Uint8Array.of(1));
  await flushLazyHardStates(replicas);
  storeMetaLazily(replicas, 'hint', Uint8Array.of(2));
  storeMeta(replicas, 'promise', Uint8Array.of(3));
  await flushLazyHardStates(replicas);
  const batches = write.mock.calls.map(({ arguments: [batch] }) => batch);
  assert.deepEqual(
    batches.map(({ meta, sync }) => ({ hasPromise: meta.has('promise'), sync })),
    [
      { hasPromise: false, sync: false },
      { hasPromise: true, sync: true },
    ],
  );
  assert.ok(isMetaStored(replicas));
});
