// A light load: one writer for each node, each write to a key of its own, so that every
// acknowledged one can be found again.

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { until } from '../support/until.ts';

const pauseMs = 150;
const keysAtOnce = 16;
const requestMsMax = 3_000;

export class Load {
  readonly #urls: readonly string[];
  readonly #acknowledged: { readonly key: string; readonly url: string }[] = [];
  readonly #writers: Promise<unknown>;
  #sentCount = 0;
  #isStopped = false;

  constructor(urls: readonly string[]) {
    this.#urls = urls;
    this.#writers = Promise.all(urls.map((url) => this.#write(url)));
  }

  /** Waits until each of these nodes has acknowledged another write. */
  async progress(urls: readonly string[] = this.#urls): Promise<void> {
    const from = this.#acknowledged.length;
    await until(
      () => urls.every((url) => this.#acknowledged.slice(from).some((write) => write.url === url)),
      50,
    );
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.#writers;
  }

  /**
   * Reads the writes that are acknowledged by now through each of these nodes.
   * @returns their number
   */
  async verify(urls: readonly string[] = this.#urls): Promise<number> {
    const writes = [...this.#acknowledged];
    for (let at = 0; at < writes.length; at += keysAtOnce) {
      const some = writes.slice(at, at + keysAtOnce);
      await Promise.all(urls.flatMap((url) => some.map(({ key }) => checkKey(url, key))));
    }
    return writes.length;
  }

  async #write(url: string): Promise<void> {
    for (; !this.#isStopped; await sleep(pauseMs)) {
      const key = `key-${this.#sentCount++}`;
      try {
        const signal = AbortSignal.timeout(requestMsMax);
        const response = await fetch(`${url}/v1/kv/${key}`, { method: 'PUT', body: key, signal });
        if (response.ok) this.#acknowledged.push({ key, url });
        await response.arrayBuffer();
      } catch (error) {
        if (!(error instanceof TypeError || error instanceof DOMException)) throw error;
      }
    }
  }
}

async function checkKey(url: string, key: string): Promise<void> {
  const response = await fetch(`${url}/v1/kv/${key}`);
  assert.equal(await response.text(), key);
}
