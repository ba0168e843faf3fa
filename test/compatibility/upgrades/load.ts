// Writes new keys through all nodes while they are replaced, and looks for every acknowledged one
// afterwards.

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { createClient } from '../../../src/client/with-recipes.ts';

export interface Load {
  readonly acknowledged: string[];
  /** The longest time for which a writer got no acknowledgement. */
  pauseMsMax: number;
  end(): Promise<void>;
}

export interface LoadOptions {
  readonly writers: number;
  readonly thinkMs: number;
}

function contentOf(key: string): string {
  return key.padEnd(100, key);
}

/**
 * Lets a log grow past several checkpoints while the state stays small, so that a node that is down
 * will need a snapshot.
 */
export async function fillLog(url: string): Promise<void> {
  for (let count = 0; count < 8; count++) {
    const response = await fetch(`${url}/v1/kv/filler`, {
      method: 'PUT',
      body: new Uint8Array(65_536),
    });
    await response.text();
  }
}

export function beginLoad(urls: readonly string[], options: LoadOptions): Load {
  const ending = new AbortController();
  const client = createClient({ urls });
  const load: Load = {
    acknowledged: [],
    pauseMsMax: 0,
    async end() {
      ending.abort();
      await Promise.all(writers);
    },
  };
  const writers = Array.from({ length: options.writers }, async (_, writer) => {
    for (let number = 0, lastMs = performance.now(); !ending.signal.aborted; number++) {
      const key = `w${writer}-${number}`;
      const [{ status }] = await Promise.allSettled([client.put(key, contentOf(key))]);
      if (status === 'fulfilled') {
        load.acknowledged.push(key);
        load.pauseMsMax = Math.max(load.pauseMsMax, performance.now() - lastMs);
        lastMs = performance.now();
      }
      await sleep(options.thinkMs);
    }
  });
  return load;
}

/** Reads at a time. */
const readsMax = 32;

/** A node answers from its own replicas. */
export async function assertStored(url: string, keys: readonly string[]): Promise<void> {
  const check = async (key: string): Promise<void> => {
    const found = await (await fetch(`${url}/v1/kv/${key}`)).text();
    assert.ok(
      found === contentOf(key),
      `${key} was acknowledged, and ${url} says ${found.slice(0, 300)}`,
    );
  };
  for (let at = 0; at < keys.length; at += readsMax)
    await Promise.all(keys.slice(at, at + readsMax).map(check));
}
