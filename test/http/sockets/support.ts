// What the tests of sockets share: a socket that sends messages as they are, and a proxy that
// counts what passes and can misbehave.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, request as httpRequest, type Server } from 'node:http';
import { type AddressInfo, connect } from 'node:net';
import type { Duplex } from 'node:stream';
import type { TestContext } from 'node:test';
import { type ClientOptions, WebSocket } from 'ws';
import {
  socketLimits,
  socketPath,
  socketProtocol,
  splitMessage,
} from '../../../src/client/protocol/socket.ts';
import { openHttpApi } from '../../../src/http/api.ts';
import type { RouteGroup } from '../../../src/http/group.ts';
import type { HttpLimits } from '../../../src/http/limits.ts';
import type { HttpAnswer } from '../../../src/net/index.ts';
import type { ObservedEvent } from '../../../src/ports/observer.ts';
import { flagNames, type ServerApiOptions } from '../../../src/server/api.ts';
import { fakeService, openFakeApi } from '../../server/fake-node.ts';
import { until } from '../../support/until.ts';

/** The port of a key-value store without consensus, until the test ends. */
export async function openStore(t: TestContext, options: Partial<ServerApiOptions> = {}) {
  const events: ObservedEvent[] = [];
  const observer = (event: ObservedEvent): void => void events.push(event);
  const api = await openFakeApi({ listen: '127.0.0.1:0', observer, ...options });
  t.after(() => api.close());
  const service = fakeService();
  api.attach(service);
  return { url: api.url ?? '', api, service, events };
}

/** A port whose route `/v1/test` answers as the test says. */
export async function openRoute(
  t: TestContext,
  answer: () => HttpAnswer,
  limits: Partial<HttpLimits> = {},
) {
  const events: ObservedEvent[] = [];
  const group: RouteGroup = {
    routes: { 'GET /v1/test': { answer, openTo: 'key-holders' } },
    open: () => undefined,
  };
  const observer = (event: ObservedEvent): void => void events.push(event);
  const options = { listen: '127.0.0.1:0', optionNames: flagNames, limits, observer };
  const api = await openHttpApi({ ...options, groups: [group] });
  t.after(() => api.close());
  api.attach(fakeService());
  return { url: api.url ?? '', events };
}

/** An answer without an end, in pieces of a quarter of the credit. */
export function endless() {
  const source = { pieceCount: 0, hasEnded: false };
  async function* pieces(): AsyncGenerator<Uint8Array> {
    try {
      for (; ; source.pieceCount++) yield new Uint8Array(socketLimits.windowBytes / 4);
    } finally {
      source.hasEnded = true;
    }
  }
  return { source, answer: (): HttpAnswer => ({ status: 200, stream: pieces() }) };
}

export interface Received {
  readonly line: readonly unknown[];
  readonly body: Buffer;
}

export interface RawSocket {
  readonly webSocket: WebSocket;
  /** What its hello has said. */
  readonly carried: unknown;
  /** Resolves with the code. */
  readonly closed: Promise<number>;
  /** The messages for a request, so far. */
  of(id: number): readonly Received[];
  tell(line: readonly unknown[], body?: string): void;
  /** @returns the id */
  begin(request: string, headers?: object, body?: string): number;
  /** Waits for the first message for a request. */
  first(id: number): Promise<Received>;
  /** The status of the answer and its code of error, or the kind of another first message. */
  ask(request: string, headers?: object, body?: string): Promise<string>;
}

/** Rejects with the status of a refused upgrade in its message. */
export async function rawSocket(
  t: TestContext,
  url: string,
  { path = socketPath, ...options }: ClientOptions & { readonly path?: string } = {},
): Promise<RawSocket> {
  const webSocket = new WebSocket(url + path, socketProtocol, options);
  t.after(() => webSocket.terminate());
  const all: Received[] = [];
  webSocket.on('message', (data: Buffer) => {
    const [line, body] = splitMessage(data);
    all.push({ line: line as unknown[], body });
  });
  const closed = new Promise<number>((resolve) => webSocket.once('close', resolve));
  await once(webSocket, 'message');
  webSocket.on('error', () => {});
  assert.equal(all[0]?.line[0], 'hello');
  let lastId = 0;
  const socket: RawSocket = {
    webSocket,
    carried: all[0]?.line[1],
    closed,
    of: (id) => all.filter(({ line }) => line[1] === id),
    tell: (line, body = '') => webSocket.send(`${JSON.stringify(line)}\n${body}`),
    begin(request, headers = {}, body = '') {
      socket.tell(['request', ++lastId, ...request.split(' '), headers], body);
      return lastId;
    },
    async first(id) {
      await until(() => socket.of(id).length > 0);
      return socket.of(id)[0] as Received;
    },
    async ask(...request) {
      const { line, body } = await socket.first(socket.begin(...request));
      if (line[2] === undefined) return String(line[0]);
      const status = Number(line[2]);
      if (status < 400) return `${status}`;
      return `${status} ${(JSON.parse(String(body)) as { code: string }).code}`;
    },
  };
  return socket;
}

/** @returns the URL of a server that listens until the test ends */
export async function listening(t: TestContext, server: Server): Promise<string> {
  const connections = new Set<Duplex>();
  server.on('connection', (connection) => connections.add(connection));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => {
    server.close();
    for (const connection of connections) connection.destroy();
  });
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

export interface CountingProxy {
  url: string;
  target: string;
  /** What it does with an upgrade. A function gets the connection. */
  upgrades: 'pass' | 'refuse' | 'hang' | ((...upgrade: never[]) => void);
  /** It takes the offer of a socket out of answers, as a proxy may. */
  hidesOffer: boolean;
  requestCount: number;
  /** Requests whose answers have not ended. */
  openCount: number;
  upgradeCount: number;
  /** Of the upgrades that it has passed on, until they close. */
  readonly tunnels: Set<{ readonly client: Duplex; readonly node: Duplex }>;
}

export async function openProxy(
  t: TestContext,
  target: string,
  upgrades: CountingProxy['upgrades'] = 'pass',
): Promise<CountingProxy> {
  const counts = { requestCount: 0, openCount: 0, upgradeCount: 0 };
  const proxy: CountingProxy = {
    url: '',
    target,
    upgrades,
    hidesOffer: false,
    ...counts,
    tunnels: new Set(),
  };
  const server = createServer((request, response) => {
    proxy.requestCount += 1;
    proxy.openCount += 1;
    const { method, headers } = request;
    const onward = httpRequest(proxy.target + request.url, { method, headers, agent: false });
    onward.on('response', (answer) => {
      if (proxy.hidesOffer) delete answer.headers['kommander-socket'];
      answer.pipe(response.writeHead(answer.statusCode ?? 502, answer.headers));
    });
    onward.on('error', () => (response.headersSent ? response : response.writeHead(502)).end());
    response.on('close', () => {
      proxy.openCount -= 1;
      onward.destroy();
    });
    request.pipe(onward);
  });
  server.on('upgrade', (request, client, head) => {
    proxy.upgradeCount += 1;
    client.on('error', () => {});
    if (typeof proxy.upgrades === 'function')
      proxy.upgrades(...([request, client, head] as never[]));
    if (proxy.upgrades === 'refuse') client.end('HTTP/1.1 400 No\r\ncontent-length: 0\r\n\r\n');
    if (proxy.upgrades !== 'pass') return;
    const node = connect(Number(new URL(proxy.target).port), '127.0.0.1').on('error', () => {});
    const lines = Object.entries(request.headers).map(([name, value]) => `${name}: ${value}\r\n`);
    node.write(`GET ${request.url} HTTP/1.1\r\n${lines.join('')}\r\n`);
    client.pipe(node).pipe(client);
    const tunnel = { client, node };
    proxy.tunnels.add(tunnel);
    client.on('close', () => {
      proxy.tunnels.delete(tunnel);
      node.destroy();
    });
  });
  proxy.url = await listening(t, server);
  return proxy;
}

/** Repeats a call until it is answered without a request over HTTP. */
export async function untilOnSocket(
  seen: { readonly requestCount: number },
  call: () => Promise<unknown>,
): Promise<void> {
  await until(async () => {
    const { requestCount } = seen;
    await call();
    return seen.requestCount === requestCount;
  });
}

/** Returns a function that moves the wall clock on, as a suspension of the host does. */
export function wallClock(t: TestContext): (ms: number) => void {
  const { now } = Date;
  let aheadMs = 0;
  Date.now = () => now() + aheadMs;
  t.after(() => {
    Date.now = now;
  });
  return (ms) => {
    aheadMs += ms;
  };
}
