// Which failures make a client give up its connections to a server.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import {
  failing,
  type Sent,
  type Step,
  virtualTime,
} from '../../../test/support/scripted-client.ts';
import { callServers } from './call-attempts.ts';
import { noteFailure, type Server } from './servers.ts';
import type { ClientSocket } from './socket.ts';
import { newWriter } from './writer.ts';

/** Makes a write that the first server meets with `step`, and that the second one answers. */
async function writePast(t: TestContext, step: Step, callCount = 1) {
  virtualTime(t);
  const writer = newWriter({
    urls: ['http://a.invalid', 'http://b.invalid'],
    timeoutMs: 3_000,
    fetch: async (url) => (url.startsWith('http://a') ? await step({} as Sent) : new Response()),
  });
  writer.admission.callCount = callCount;
  const server = writer.servers.all[0] as Server;
  const retire = t.mock.fn();
  server.sockets.shared = { retire } as object as ClientSocket;
  const request = { method: 'PUT', path: () => '/', take: () => Promise.resolve(true) } as const;
  const writing = callServers(writer, request, {});
  while (!(await Promise.race([writing, nextTurn(false)]))) t.mock.timers.tick(100);
  return { server, isReconnecting: () => server.needsNewConnection || retire.mock.callCount() > 0 };
}

test('connections are kept for as long as their server says that it is overloaded', async (t) => {
  const { server, isReconnecting } = await writePast(
    t,
    failing('QUEUE_FULL', { limitedBy: 'apply' }),
  );
  noteFailure(server);
  assert.equal(isReconnecting(), false);
  t.mock.timers.tick(2_000);
  noteFailure(server);
  assert.equal(isReconnecting(), true);
});

for (const callCount of [1, 100])
  test(`a slow attempt costs the connections only if few calls are under way: ${callCount}`, async (t) => {
    const { isReconnecting } = await writePast(t, () => new Promise(() => {}), callCount);
    assert.equal(isReconnecting(), callCount === 1);
  });
