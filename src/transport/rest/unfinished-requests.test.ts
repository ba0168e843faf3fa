// Callers that never finish a request: over HTTP/2 nothing else would disconnect them.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import {
  type ClientHttp2Session,
  type ClientHttp2Stream,
  connect,
  type IncomingHttpHeaders,
} from 'node:http2';
import { test } from 'node:test';
import type { Clock } from '../../ports/clock.ts';
import { transportBench } from '../../testing/contracts/transport/bench.ts';
import { systemClock } from '../../time/system-clock.ts';
import { type NetworkTransportOptions, restTransport } from '../rest.ts';
import { handshakeRoute } from './handshake-json.ts';

/** Half a minute is over at once, and a longer time never. */
const hurriedClock: Clock = {
  ...systemClock,
  setTimer: (delayMs, callback) =>
    systemClock.setTimer(delayMs === 30_000 ? 10 : delayMs, delayMs > 30_000 ? () => {} : callback),
};

function rule(
  name: string,
  options: NetworkTransportOptions,
  body: (session: ClientHttp2Session, signal: AbortSignal) => Promise<void>,
): void {
  test(name, async ({ signal }) => {
    const bench = transportBench({
      make: () => restTransport({ keepAliveMs: 60_000, ...options }),
      listen: '127.0.0.1:0',
      clock: hurriedClock,
      outboxBytesMax: 0,
    });
    const { endpoint } = await bench.node({ nodeId: 'a' });
    const session = connect(`http://${endpoint}`);
    session.on('error', () => {});
    try {
      await body(session, signal);
    } finally {
      session.destroy();
      await bench.close();
    }
  });
}

/** A request whose body is not whole. */
function begin(session: ClientHttp2Session, path: string): ClientHttp2Stream {
  const stream = session.request({ ':method': 'POST', ':path': path });
  stream.on('error', () => {});
  stream.write('{');
  return stream;
}

rule(
  'an incomplete handshake times out, and the connection is closed',
  { connectTimeoutMs: 20 },
  async (session) => {
    begin(session, handshakeRoute);
    // It may end with a reset, for which `once` would throw.
    await new Promise<void>((resolve) => {
      session.on('close', resolve);
    });
  },
);

rule('a second handshake at the same time is refused', {}, async (session, signal) => {
  begin(session, handshakeRoute);
  const answer = once(begin(session, handshakeRoute), 'response', { signal });
  const [headers] = (await answer) as [IncomingHttpHeaders];
  assert.equal(headers[':status'], 403);
});

rule(
  'an incomplete request of a client times out, and the connection is closed',
  {},
  async (session, signal) => {
    await once(begin(session, '/v1/raft/join'), 'close', { signal });
    assert.ok(!session.destroyed, 'other requests of the connection go on');
  },
);
