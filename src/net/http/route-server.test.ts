// Routes over real connections: when a client counts as gone, and when it is disconnected.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, request as requestHttp } from 'node:http';
import { connect, createServer as createServerHttp2, type IncomingHttpHeaders } from 'node:http2';
import { type AddressInfo, createConnection, type Server } from 'node:net';
import { type TestContext, test } from 'node:test';
import { setTimeout as pause } from 'node:timers/promises';
import type { MembershipResult } from '../../ports/calls.ts';
import { silentObserver } from '../../ports/observer.ts';
import { fakeCalls } from '../../testing/contracts/transport/fake-calls.ts';
import { systemClock } from '../../time/system-clock.ts';
import { permittedCalls } from '../../transport/calls/caller-gate.ts';
import { nodeRouteServer } from '../../transport/calls/node-routes.ts';
import type { HttpRequest, HttpResponse } from './request-body.ts';

const path = '/v1/raft/join';
const body = '{"nodeId": "b", "partitionId": 1}';
const changed: MembershipResult = { index: 5, term: 2, voters: ['a', 'b'], learners: [] };

/** Routes of a node on which a change takes as long as `work`. */
function routes(
  work: (signal: AbortSignal) => Promise<void>,
): (request: HttpRequest, response: HttpResponse) => void {
  const calls = fakeCalls({
    async changeMembership({ signal }) {
      assert.ok(signal);
      await work(signal);
      signal.throwIfAborted();
      return changed;
    },
  });
  const server = nodeRouteServer({
    ...{ clock: systemClock, observer: silentObserver },
    admit: () => permittedCalls(calls),
  });
  return (request, response) => void server.handle(request, response);
}

async function portOf(t: TestContext, server: Server): Promise<number> {
  server.listen(0, '127.0.0.1');
  t.after(() => server.close());
  await once(server, 'listening');
  return (server.address() as AddressInfo).port;
}

test('a client that has sent its request and waits is there, over HTTP/1.1 and HTTP/2', async (t) => {
  const answer = routes(() => pause(50));
  const port = await portOf(t, createServer(answer));
  const response = await fetch(`http://127.0.0.1:${port}${path}`, { method: 'POST', body });
  assert.deepEqual(await response.json(), { partitionId: 1, ...changed });

  const session = connect(`http://127.0.0.1:${await portOf(t, createServerHttp2(answer))}`);
  t.after(() => session.destroy());
  const stream = session.request({ ':method': 'POST', ':path': path });
  stream.end(body);
  const [headers] = (await once(stream, 'response')) as [IncomingHttpHeaders];
  assert.equal(headers[':status'], 200);
});

test('the wait of a client that hangs up is ended', async (t) => {
  const { promise: aborted, resolve: abort } = Promise.withResolvers<void>();
  const { promise: begun, resolve: begin } = Promise.withResolvers<void>();
  const answer = routes(async (signal) => {
    begin();
    await once(signal, 'abort');
    abort();
  });
  const port = await portOf(t, createServer(answer));
  const request = requestHttp({ port, path, method: 'POST' });
  request.on('error', () => {});
  request.end(body);
  await begun;
  request.destroy();
  await aborted;
});

test('a body without an end is refused, and its connection is closed after that', async (t) => {
  const port = await portOf(t, createServer(routes(async () => {})));
  const socket = createConnection(port, '127.0.0.1').on('error', () => {});
  const closed = new Promise((resolve) => socket.on('close', resolve));
  const head = 'POST /v1/raft/join HTTP/1.1\r\nhost: a\r\ncontent-length: 1000000000\r\n\r\n';
  socket.write(head + ' '.repeat(100_000));
  const answer = await Promise.race([once(socket, 'data'), closed]);
  assert.match(String(answer), /^HTTP\/1.1 413 /);
  socket.resume().write(' '.repeat(1_048_576));
  await closed;
});
