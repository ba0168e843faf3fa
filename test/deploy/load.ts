// Writes while something is done to a cluster. No call may fail, and every acknowledged write must
// be there afterwards.

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import type { createClient } from '../../src/client/with-recipes.ts';

const writerCount = 4;
const pauseMs = 100;
const writesMax = 200_000;

export interface Store {
  /** @returns the number under which the cluster has stored the key */
  write(key: string): Promise<number>;
  stored(prefix: string): Promise<Map<string, number>>;
}

export function keyStore(client: ReturnType<typeof createClient>): Store {
  return {
    write: async (key) => (await client.put(key, key)).index,
    async stored(prefix) {
      const stored = new Map<string, number>();
      for await (const { key, index } of client.list({ prefix, consistency: 'linearizable' }))
        stored.set(key, index);
      return stored;
    },
  };
}

/** @returns the figures, in words */
export async function underLoad(store: Store, work: () => Promise<unknown>): Promise<string> {
  const prefix = `${crypto.randomUUID()}/`;
  const acknowledged = new Map<string, number>();
  let [count, slowestMs, isDone] = [0, 0, false];
  async function write(): Promise<void> {
    while (!isDone && count < writesMax) {
      const [key, startMs] = [prefix + count++, performance.now()];
      acknowledged.set(key, await store.write(key));
      slowestMs = Math.max(slowestMs, performance.now() - startMs);
      await sleep(pauseMs);
    }
  }
  const working = work().finally(() => {
    isDone = true;
  });
  await Promise.all([working, ...Array.from({ length: writerCount }, write)]);
  assert.deepEqual(await store.stored(prefix), acknowledged);
  return `${count} writes, 0 failed, 0 lost, the slowest ${Math.round(slowestMs)} ms`;
}
