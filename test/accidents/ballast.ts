// Large values that fill the memory of a cluster, and are deleted again.

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { until } from '../support/until.ts';

const writerCount = 4;
const pauseMs = 100;
/** Far more than the node that is to be filled has. */
const keysMax = 1_024;
const body = Buffer.alloc(524_288, 'ballast');

/**
 * It goes on writing after the first refusal, as an application would: memory that held only
 * garbage comes back.
 */
export class Ballast {
  readonly #url: string;
  readonly #writers: Promise<unknown>;
  #keyCount = 0;
  #isRefused = false;
  #isStopped = false;

  constructor(url: string) {
    this.#url = url;
    this.#writers = Promise.allSettled(Array.from({ length: writerCount }, () => this.#write()));
  }

  refused(): Promise<void> {
    return until(() => this.#isRefused, pauseMs);
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.#writers;
  }

  async remove(): Promise<void> {
    await this.stop();
    for (let key = 0; key < this.#keyCount; key++)
      assert.match(`${await this.#send('DELETE', key)}`, /200|404/);
  }

  async #write(): Promise<void> {
    while (!this.#isStopped && this.#keyCount < keysMax) {
      const key = this.#keyCount++;
      while (!this.#isStopped && (await this.#send('PUT', key)) === 507) {
        this.#isRefused = true;
        await sleep(pauseMs);
      }
    }
  }

  async #send(method: 'PUT' | 'DELETE', key: number): Promise<number> {
    const init = method === 'PUT' ? { method, body } : { method };
    const response = await fetch(`${this.#url}/v1/kv/ballast-${key}`, init);
    await response.arrayBuffer();
    return response.status;
  }
}
