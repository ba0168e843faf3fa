// Runs the real client against the real routes in virtual time, without sockets.

import { must } from '../../src/base/assert.ts';
import type { KommanderNode } from '../../src/index.ts';
import type { Timer } from '../../src/ports/clock.ts';
import type { BusyLoop } from './busy-loops.ts';

/** Hands a client's requests to the nodes. The port 1 in a URL is that of the first host. */
export function virtualFetch(
  clientLoop: BusyLoop,
  hosts: readonly { readonly loop: BusyLoop; readonly node: KommanderNode }[],
): typeof fetch {
  return (url, init) =>
    new Promise((resolve, reject) => {
      const host = hosts[Number(new URL(url instanceof Request ? url.url : url).port) - 1];
      const { loop, node } = must(host, 'the URL is that of a node');
      const signal = must(init?.signal ?? undefined, 'the client can abort its requests');
      const back = (work: () => void): void =>
        void loop.after(0, () => clientLoop.defer(() => signal.aborted || work()));
      let stream: ReadableStreamDefaultController;
      const body = new ReadableStream({
        start(controller) {
          stream = controller;
        },
      });
      signal.addEventListener('abort', () => {
        reject(signal.reason as Error);
        stream.error(signal.reason);
      });
      const answer = async (): Promise<void> => {
        const response = await must(node.http, 'the node has a port').fetch(new Request(url, init));
        back(() => resolve(new Response(body, response)));
        for await (const piece of response.body ?? []) back(() => stream.enqueue(piece));
        back(() => stream.close());
      };
      loop.run(answer).catch(reject);
    });
}

/**
 * The client has no option for a clock. `t.mock` would record each of the many calls.
 * @returns a function that restores the real time
 */
export function replaceGlobalTime(running: () => BusyLoop): () => void {
  const restorers: (() => void)[] = [];
  const replace = (owner: object, name: string, value: unknown): void => {
    const former: unknown = Reflect.get(owner, name);
    Reflect.set(owner, name, value);
    restorers.push(() => Reflect.set(owner, name, former));
  };
  const reallyClear = clearTimeout;
  let drawCount = 0;
  replace(globalThis, 'setTimeout', (callback: () => void, ms: number) => {
    const timer = { ...running().setTimer(Math.max(1, ms), callback), unref: (): Timer => timer };
    return timer;
  });
  replace(globalThis, 'clearTimeout', (timer?: Timer | NodeJS.Timeout) =>
    timer && 'cancel' in timer ? timer.cancel() : reallyClear(timer),
  );
  // With the `fetch` of Node.js in its place, the client would wait for real turns.
  replace(globalThis, 'fetch', () => Promise.reject(new Error('there is no network')));
  replace(performance, 'now', () => running().monotonicMs());
  replace(Date, 'now', () => running().wallMs());
  replace(Math, 'random', () => (++drawCount * 0.618_034) % 1);
  return () => {
    for (const restore of restorers) restore();
  };
}
