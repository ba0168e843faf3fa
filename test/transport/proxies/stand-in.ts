// An HTTP/2 proxy with the habits of real ones: it answers PINGs itself, spreads requests over
// connections as it likes, and does not notice that a host has lost power.

import { once } from 'node:events';
import {
  type ClientHttp2Session,
  connect,
  createServer,
  type Http2Session,
  type IncomingHttpHeaders,
  type ServerHttp2Stream,
} from 'node:http2';
import type { AddressInfo } from 'node:net';
import type { TestContext } from 'node:test';

/** What has a connection to the node: as in Traefik, in HAProxy, and in nginx. */
export const habits = ['all callers', 'each caller', 'each request'] as const;
export type Habit = (typeof habits)[number];

export interface StandIn {
  readonly endpoint: string;
  readonly requests: IncomingHttpHeaders[];
  forbiddenPath?: string;
  /** Streams that are open at the node. */
  openCount: number;
  /** The present streams stay open at both ends, and carry nothing more. */
  silence(): void;
}

export async function standIn(t: TestContext, target: string, habit: Habit): Promise<StandIn> {
  const pool = new Map<unknown, ClientHttp2Session>();
  const sessions: Http2Session[] = [];
  const kept = <Session extends Http2Session>(session: Session): Session => {
    sessions.push(session.on('error', () => {}));
    return session;
  };
  let silenceCount = 0;
  const server = createServer().on('session', kept);
  server.on('stream', (near: ServerHttp2Stream, headers) => {
    near.on('error', () => {});
    proxy.requests.push(headers);
    if (near.destroyed) return;
    if (headers[':path'] === proxy.forbiddenPath)
      return near.respond({ ':status': 403 }, { endStream: true });
    const key = { 'all callers': server, 'each caller': near.session, 'each request': near }[habit];
    let session = pool.get(key);
    if (!session || session.closed || session.destroyed)
      session = kept(connect(`http://${target}`));
    pool.set(key, session);
    const far = session.request(headers, { endStream: false }).on('error', () => {});
    const countAtStart = silenceCount;
    const carries = (): boolean => silenceCount === countAtStart;
    proxy.openCount += 1;
    near.on('data', (chunk) => carries() && far.writable && far.write(chunk));
    near.on('end', () => carries() && far.end());
    near.on('close', () => carries() && far.destroy());
    far.on('response', (answer) => near.destroyed || near.closed || near.respond(answer));
    far.on('data', (chunk) => carries() && near.writable && near.write(chunk));
    far.on('close', () => {
      proxy.openCount -= 1;
      if (!carries() || near.destroyed || near.closed) return;
      if (!near.headersSent) near.respond({ ':status': 502 });
      near.end();
    });
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => {
    server.close();
    for (const session of sessions) session.destroy();
  });
  const endpoint = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  const proxy: StandIn = {
    endpoint,
    requests: [],
    openCount: 0,
    silence: () => {
      silenceCount += 1;
    },
  };
  return proxy;
}
