// A long network on loopback: a TCP proxy in front of a node, which holds every byte for half of a
// round trip in each direction. HTTP/2 and Raft see the delay. TCP does not, so its slow start and
// its windows cost nothing here.

import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import type { Endpoint } from '../../src/index.ts';
import { median } from './statistics.ts';

export interface DelayingLink extends Disposable {
  readonly endpoint: Endpoint;
}

/** Timers count whole milliseconds, so a shorter delay than this is made of brief sleeps. */
const timerMsMin = 2;
const sleepMs = 0.05;
const neverNotified = new Int32Array(new SharedArrayBuffer(4));
const sleepers: (() => void)[] = [];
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

/** The median milliseconds that an echo really takes through such a link. */
export async function measureRoundTrip(roundTripMs: number): Promise<number> {
  await using echo = createServer({ noDelay: true }, (socket) => socket.pipe(socket));
  await once(echo.listen(0, '127.0.0.1'), 'listening');
  using link = await delayingLink(`127.0.0.1:${(echo.address() as AddressInfo).port}`, roundTripMs);
  const port = Number(link.endpoint.split(':')[1]);
  const socket = connect({ host: '127.0.0.1', port, noDelay: true });
  const timesMs: number[] = [];
  for (const endMs = performance.now() + 1_000; performance.now() < endMs;) {
    const startMs = performance.now();
    socket.write('.');
    await once(socket, 'data');
    timesMs.push(performance.now() - startMs);
  }
  socket.end();
  return median(timesMs);
}

/** All links share one sleep, and the sockets are read between two. */
function afterSleep(callback: () => void): void {
  if (sleepers.push(callback) > 1) return;
  setImmediate(() => {
    Atomics.wait(neverNotified, 0, 0, sleepMs);
    for (const sleeper of sleepers.splice(0)) sleeper();
  });
}

function delay(from: Socket, to: Socket, delayMs: number): void {
  // Both ways of waiting end late, so bytes may leave a little early.
  const earlyMs = delayMs < timerMsMin ? 2 * sleepMs : 0.5;
  const releaseIn = (ms: number): void => {
    if (delayMs < timerMsMin) afterSleep(release);
    else setTimeout(release, Math.max(1, ms));
  };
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
    if (held[0] !== undefined) releaseIn(held[0].dueMs - performance.now());
  };
  const account = (byteLength: number): void => {
    heldBytes += byteLength;
    if (heldBytes > heldBytesMax) from.pause();
    else from.resume();
  };
  const hold = (chunk?: Buffer): void => {
    account(chunk?.byteLength ?? 0);
    if (held.push({ dueMs: performance.now() + delayMs, chunk }) === 1)
      releaseIn(delayMs - earlyMs);
  };
  from.on('data', hold);
  from.on('end', hold);
  from.on('error', () => to.destroy());
}
