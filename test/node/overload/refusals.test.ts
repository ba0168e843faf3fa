// A refusal costs less than a write, or an overload would feed itself.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineMachine } from '../../../src/index.ts';
import { testCluster } from '../../support/seeded-cluster.ts';

test('a typed partition, as the recipes use it, does not encode the commands that it refuses', async () => {
  let encodedCount = 0;
  const counter = defineMachine({
    initial: () => ({ sum: 0 }),
    apply(state, amount: number) {
      state.sum += amount;
    },
    codec: {
      encode(amount: number) {
        encodedCount += 1;
        return Uint8Array.of(amount);
      },
      decode: (bytes: Uint8Array) => bytes[0] ?? 0,
    },
  });
  await using cluster = await testCluster({ nodes: 1, machines: { counter }, queuedEntriesMax: 8 });
  const partition = cluster.node('a').partition(counter);
  const add = () => partition.replicate(1, { retry: true });
  await add();
  encodedCount = 0;
  const outcomes = await Promise.allSettled(Array.from({ length: 100 }, add));
  const acceptedCount = outcomes.filter(({ status }) => status === 'fulfilled').length;
  assert.equal(acceptedCount, 8);
  assert.equal(encodedCount, acceptedCount + 1, 'only the first refusal is not foreseen');
  await add();
  assert.equal(await partition.read(({ sum }) => sum), acceptedCount + 2);
});
