// A long network on loopback: a TCP proxy in front of a node, which holds every byte for half of a
// round trip in each direction. HTTP/2 and Raft see the delay. TCP does not, so its slow start and
// its windows cost nothing here.

import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import type { Endpoint } from '../../src/index.ts';

export interface DelayingLink extends Disposable {
  readonly endpoint: Endpoint;
}

/** Timers fire up to a millisecond late, so bytes may leave this much early. */
const earlyMs = 0.5;
/** A direction stops reading while it holds more. */
const heldBytesMax = 67_108_864;

/** Listens on a free port of loopback, and passes each connection on to `target`. */
export async function delayingLink(target: Endpoint, roundTripMs: number): Promise<DelayingLink> {
  const { hostname: host, port } = new URL(`tcp://${target}`);
  const options = { noDelay: true, allowHalfOpen: true };
  const server = createServer(options, (caller) => {
    const called = connect({ host, port: Number(port), ...options });
    delay(caller, called, roundTripMs / 2);
    delay(called, caller, roundTripMs / 2);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return {
    endpoint: `127.0.0.1:${(server.address() as AddressInfo).port}`,
    [Symbol.dispose]: () => void server.close(),
  };
}

function delay(from: Socket, to: Socket, delayMs: number): void {
  /** No chunk stands for the end. */
  const held: { readonly dueMs: number; readonly chunk: Buffer | undefined }[] = [];
  let heldBytes = 0;
  const release = (): void => {
    const waitingAt = held.findIndex(({ dueMs }) => dueMs > performance.now() + earlyMs);
    to.cork();
    for (const { chunk } of held.splice(0, waitingAt === -1 ? held.length : waitingAt)) {
      if (chunk === undefined) to.end();
      else to.write(chunk, () => account(-chunk.byteLength));
    }
    to.uncork();
    if (held[0] !== undefined) setTimeout(release, Math.max(1, held[0].dueMs - performance.now()));
  };
  const account = (byteLength: number): void => {
    heldBytes += byteLength;
    if (heldBytes > heldBytesMax) from.pause();
    else from.resume();
  };
  const hold = (chunk?: Buffer): void => {
    account(chunk?.byteLength ?? 0);
    if (held.push({ dueMs: performance.now() + delayMs, chunk }) === 1)
      setTimeout(release, delayMs - earlyMs);
  };
  from.on('data', hold);
  from.on('end', hold);
  from.on('error', () => to.destroy());
}
