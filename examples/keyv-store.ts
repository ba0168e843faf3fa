// A store for Keyv 6 (keyv.org) on the keys of `kommander serve`. Values with a time to live expire
// in the cluster. `npm run test:keyv` runs Keyv's own test suite against it.
//
//   const cache = new Keyv({ store: new KommanderStore(createClient({ urls })) });

import { EventEmitter } from 'node:events';
import type { Client } from 'kommander/client';

export class KommanderStore extends EventEmitter {
  /** Tells Keyv to give `set` a time of expiry, and to leave the namespace to the store. */
  readonly capabilities = { expires: true };
  /** Keyv sets it, if it has one. It stands with a colon before every key. */
  namespace: string | undefined;
  readonly #client: Client;

  constructor(client: Client) {
    super();
    this.#client = client;
  }

  async get<Value>(key: string): Promise<Value | undefined> {
    return (await this.#client.get(this.#prefix() + key))?.text() as Value | undefined;
  }

  getMany<Value>(keys: string[]): Promise<(Value | undefined)[]> {
    return Promise.all(keys.map((key) => this.get<Value>(key)));
  }

  async has(key: string): Promise<boolean> {
    return (await this.get(key)) !== undefined;
  }

  hasMany(keys: string[]): Promise<boolean[]> {
    return Promise.all(keys.map((key) => this.has(key)));
  }

  /** @param expires in milliseconds since 1970 */
  async set(key: string, value: unknown, expires?: number): Promise<boolean> {
    if (typeof value !== 'string') throw new TypeError('Keyv must serialize values to text');
    const ttlMs = expires === undefined ? undefined : Math.max(1, Math.ceil(expires - Date.now()));
    await this.#client.put(this.#prefix() + key, value, { ttlMs });
    return true;
  }

  setMany(entries: { key: string; value: unknown; expires?: number }[]): Promise<boolean[]> {
    return Promise.all(entries.map(({ key, value, expires }) => this.set(key, value, expires)));
  }

  async delete(key: string): Promise<boolean> {
    return (await this.#client.delete(this.#prefix() + key)) !== undefined;
  }

  deleteMany(keys: string[]): Promise<boolean[]> {
    return Promise.all(keys.map((key) => this.delete(key)));
  }

  async clear(): Promise<void> {
    await this.#client.deleteRange({ prefix: this.#prefix() });
  }

  async *iterator<Value>(): AsyncGenerator<(string | Awaited<Value>)[], void> {
    const prefix = this.#prefix();
    for await (const found of this.#client.list({ prefix, values: true }))
      yield [found.key.slice(prefix.length), found.text()];
  }

  /** Never empty, or `clear` would delete the keys of all other programs. */
  #prefix(): string {
    return `${this.namespace || 'keyv'}:`;
  }
}
