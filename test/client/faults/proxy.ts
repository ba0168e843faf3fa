// What can happen to a request between a client and the nodes, as a `fetch`.

import { must } from '../../../src/base/assert.ts';
import { KommanderError } from '../../../src/base/errors.ts';
import { errorBody, httpStatusOf } from '../../../src/base/http-errors.ts';
import type { Random } from '../../../src/base/random.ts';
import type { BusyLoop } from '../../support/busy-loops.ts';
import { virtualFetch } from '../../support/virtual-fetch.ts';
import { type Cluster, sessionMs } from './cluster.ts';

/** Each request to this URL reaches a random node. */
export const balancedUrl = 'http://127.0.0.1:9';

const fates = [
  'lost',
  'held up',
  'answer lost',
  'answer held up',
  'connection reset',
  'bad gateway',
  'repeated later',
  'resent',
  'resent and refused',
] as const;

export interface FaultyProxy {
  readonly cluster: Cluster;
  readonly random: Random;
  /** The share of requests that meet a fault. */
  faultShare: number;
  /** The ids of the writes of which a copy was sent that their client cannot know of. */
  readonly copiedIds: Set<string>;
}

export function pick<Item>(random: Random, items: readonly Item[]): Item {
  return items[random.below(items.length)] as Item;
}

export function faultyFetch(proxy: FaultyProxy, loop: BusyLoop) {
  const { cluster, random } = proxy;
  const deliver = virtualFetch(loop, cluster.hosts);
  const never = (): Promise<never> => new Promise(() => {});
  const holdUp = (): Promise<void> => loop.wait(random.below(3 * sessionMs));

  async function pass(url: string, init: RequestInit): Promise<Response> {
    // A request that has left is delivered, even if its client has given it up.
    const send = (): Promise<Response> =>
      deliver(url.replace(balancedUrl, `http://127.0.0.1:${1 + random.below(3)}`), {
        ...init,
        signal: new AbortController().signal,
      });
    const sendCopy = async (): Promise<void> => {
      const body = Buffer.from((init.body ?? []) as Uint8Array).toString();
      for (const [id] of `${url} ${body}`.matchAll(/write-\d+/g)) proxy.copiedIds.add(id);
      await (await send()).text();
    };
    if (random.unit() >= proxy.faultShare) return await send();
    switch (pick(random, fates)) {
      case 'lost':
        return await never();
      case 'held up':
        return await holdUp().then(send);
      case 'answer lost':
        return await send().then(never);
      case 'answer held up':
        return (await Promise.all([send(), holdUp()]))[0];
      case 'connection reset':
        await send();
        throw new TypeError('the connection was reset');
      case 'bad gateway':
        void holdUp().then(send);
        return new Response('bad gateway', { status: 502 });
      case 'repeated later':
        void holdUp().then(sendCopy);
        return await send();
      case 'resent':
        return await sendCopy().then(send);
      case 'resent and refused': {
        await sendCopy();
        const code = pick(random, ['SERVER_STARTING', 'SERVER_CLOSING', 'QUEUE_FULL'] as const);
        const body = errorBody(new KommanderError('the call had no effect', { code }));
        return new Response(body, { status: httpStatusOf[code] });
      }
    }
  }

  return (url: string, init: RequestInit): Promise<Response> =>
    new Promise((resolve, reject) => {
      const signal = must(init.signal ?? undefined, 'the client can abort its requests');
      signal.addEventListener('abort', () => reject(signal.reason as Error));
      pass(url, init).then((response) => {
        const body = response.body?.pipeThrough(new TransformStream(), {
          signal,
          preventCancel: true,
        });
        resolve(new Response(body, response));
      }, reject);
    });
}
