// A bad network on loopback: TCP proxies in front of nodes, which limit the bandwidth of every
// connection, or lose its large packets. The faults may begin while connections are open.

import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { setTimeout as pause } from 'node:timers/promises';

export interface FaultyLinks extends Disposable {
  /** For each direction of each connection. */
  bytesPerSecond: number;
  /** A larger chunk is lost. TCP delivers in order, so nothing that follows it arrives either. */
  chunkBytesMax: number;
  /** Listens on a free port, passes each connection on to `target`, and gives its own address. */
  proxy(this: void, target: string): Promise<string>;
}

/** A narrow connection gets its bytes in parts that take this long. */
const partMs = 50;

export function faultyLinks(): FaultyLinks {
  const servers: Server[] = [];
  const links: FaultyLinks = {
    bytesPerSecond: Number.POSITIVE_INFINITY,
    chunkBytesMax: Number.POSITIVE_INFINITY,
    async proxy(target) {
      const { hostname: host, port } = new URL(`tcp://${target}`);
      const server = createServer({ noDelay: true }, (caller) => {
        const called = connect({ host, port: Number(port), noDelay: true });
        const close = (): void => {
          caller.destroy();
          called.destroy();
        };
        for (const end of [caller, called]) end.on('error', close);
        carry(links, caller, called).then(close, close);
        carry(links, called, caller).then(close, close);
      });
      servers.push(server);
      await once(server.listen(0, '127.0.0.1'), 'listening');
      return `127.0.0.1:${(server.address() as AddressInfo).port}`;
    },
    [Symbol.dispose]() {
      for (const server of servers) server.close();
    },
  };
  return links;
}

async function carry(links: FaultyLinks, from: Socket, to: Socket): Promise<void> {
  let isBlocked = false;
  for await (const chunk of from as AsyncIterable<Buffer>) {
    isBlocked ||= chunk.byteLength > links.chunkBytesMax;
    if (isBlocked) continue;
    const partBytes = Math.min(chunk.byteLength, (links.bytesPerSecond * partMs) / 1_000);
    for (let at = 0; at < chunk.byteLength && !to.destroyed; at += partBytes) {
      const part = chunk.subarray(at, at + partBytes);
      to.write(part);
      const takesMs = (1_000 * part.byteLength) / links.bytesPerSecond;
      if (takesMs >= 1) await pause(takesMs);
    }
  }
}
