// The sockets of multicast discovery: what the system is given at one time is bounded.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { interfacesFor, openMulticastSockets } from './sockets.ts';

test('of datagrams that the system has not taken yet there are 16 at most; later ones are sent again', async () => {
  const received: number[] = [];
  const { promise: ended, resolve } = Promise.withResolvers<void>();
  const failures: string[] = [];
  const loopback = { family: 4, named: ['127.0.0.1'], ownHost: '127.0.0.1' } as const;
  const { interfaces } = interfacesFor(loopback, () => {});
  const sockets = await openMulticastSockets({
    group: '239.0.0.222',
    port: 10_000 + (process.pid % 10_000),
    family: 4,
    interfaces,
    isExplicit: true,
    onDatagram([first = 0]) {
      received.push(first);
      if (received.length === 16) sockets.send(Uint8Array.of(200));
      if (first === 200) resolve();
    },
    onError: (where, error) => failures.push(`${where}: ${error.message}`),
  });
  for (let count = 0; count < 100; count++) sockets.send(Uint8Array.of(count));
  await ended;
  await sockets.close();
  assert.deepEqual(received, [...Array.from({ length: 16 }, (_, at) => at), 200]);
  assert.deepEqual(failures, []);
});
