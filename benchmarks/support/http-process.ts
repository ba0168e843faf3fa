// The callers of one side of the benchmark `http`.

import { assert } from '../../src/base/assert.ts';
import type * as Client from '../../src/client/with-recipes.ts';
import { answerAsSide, importFrom, type Opening } from './side-process.ts';
import type { store } from './value-service.ts';

type Store = Record<'put' | 'get', (key: string) => PromiseLike<unknown>>;

const keys = Array.from({ length: 1_024 }, (_, at) => `bench/${at}`);

answerAsSide(async (opening) => {
  const { put, get } = await storeOf(opening);
  let count = 0;
  const withNextKey = (call: Store['put']) => async (): Promise<void> =>
    assert(Boolean(await call(keys[count++ % keys.length] as string)), 'every key has a value');
  return {
    async prepare() {
      for (let at = 0; at < keys.length; at += 64)
        await Promise.all(keys.slice(at, at + 64).map(put));
    },
    calls: { put: withNextKey(put), get: withNextKey(get) },
  };
});

async function storeOf({ side, library, urls = [], valueBytes = 0 }: Opening): Promise<Store> {
  const value = 'v'.repeat(valueBytes);
  if (side === 'etcd') {
    const { Etcd3 } = await import('etcd3');
    const etcd = new Etcd3({ hosts: [...urls] });
    return {
      put: (key) => etcd.put(key).value(value).exec(),
      get: (key) => etcd.get(key).buffer(),
    };
  }
  const file = side === 'service' ? 'client/with-recipes.js' : 'client/index.js';
  const { createClient } = await importFrom<typeof Client>(library, file);
  const client = createClient({ urls, ...(side === 'plain' && { batch: false }) });
  if (side !== 'service')
    return { put: (key) => client.put(key, value), get: (key) => client.get(key) };
  const service = client.service<typeof store>('store');
  return { put: (key) => service.put({ key, value }), get: (key) => service.get(key) };
}
