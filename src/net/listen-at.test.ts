// Errors of listening servers: those at the start are thrown, and later ones are reported as
// events.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';
import { test } from 'node:test';
import { listenProblem } from '../base/endpoint.ts';
import type { ObservedEvent } from '../ports/observer.ts';
import { listenAt } from './listen-at.ts';

test('connections that the system refuses are reported, and the next one is served', async (t) => {
  const events: ObservedEvent[] = [];
  const server = createServer((socket) => socket.end());
  t.after(() => server.close());
  const observer = (event: ObservedEvent): void => void events.push(event);
  await listenAt(server, { endpoint: '127.0.0.1:0', option: 'http', observer });
  for (let count = 0; count < 2; count++) server.emit('error', new Error('accept EMFILE'));
  assert.deepEqual(
    events.map(({ name }) => name),
    ['listener-failed', 'listener-failed'],
  );
  const { port } = server.address() as AddressInfo;
  await once(connect(port, '127.0.0.1').resume(), 'end');
});

test('the error says what to do when a server cannot listen, or at least what the system reports', () => {
  const problem = (code: string): string =>
    listenProblem(Object.assign(new Error('as it says'), { code }));
  assert.match(problem('EADDRNOTAVAIL'), /this host has no such address/);
  assert.match(problem('EACCES'), /above 1023/);
  assert.equal(problem('EOTHER'), 'as it says');
});
