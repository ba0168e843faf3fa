// A load balancer of TCP on loopback, like a Service of Kubernetes: a connection stays with the
// server that it was opened to.

import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import type { TestContext } from 'node:test';

export interface Balancer {
  readonly url: string;
  /** The URLs for the next connections; the last one repeats. `silent` never answers. */
  readonly routeTo: (...urls: string[]) => void;
  /** The open connections carry nothing more, and nobody is told. */
  readonly silenceConnections: () => void;
}

export async function openBalancer(t: TestContext, ...firstUrls: string[]): Promise<Balancer> {
  let urls = firstUrls;
  const sockets: Socket[] = [];
  const server = createServer((near) => {
    const url = (urls.length > 1 ? urls.shift() : urls[0]) ?? 'silent';
    sockets.push(near.on('error', () => {}));
    if (url === 'silent') return;
    const far = connect(Number(new URL(url).port), '127.0.0.1');
    sockets.push(far.on('error', () => near.destroy()));
    near.pipe(far).pipe(near);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    routeTo: (...next) => {
      urls = next;
    },
    silenceConnections: () => {
      for (const socket of sockets) socket.unpipe();
    },
  };
}
