// What tests of the HTTP API share: a server, the shape of its errors, and a client that sends
// bytes as they are.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import type { TestContext } from 'node:test';
import { type ErrorCode, errorCatalogue } from '../../../src/base/errors.ts';
import type { HttpLimits } from '../../../src/http/limits.ts';
import type { ObservedEvent } from '../../../src/ports/observer.ts';
import type { ServerApi } from '../../../src/server/api.ts';
import { until } from '../../support/until.ts';
import { type FakeService, fakeService, openFakeApi } from '../fake-node.ts';

interface Fixture {
  readonly url: string;
  readonly api: ServerApi;
  readonly service: FakeService;
  readonly events: ObservedEvent[];
}

/** The API of a node without consensus, until the test ends. */
export async function openFixture(
  t: TestContext,
  limits: Partial<HttpLimits> = {},
): Promise<Fixture> {
  const events: ObservedEvent[] = [];
  const observer = (event: ObservedEvent): void => void events.push(event);
  const api = await openFakeApi({ listen: '127.0.0.1:0', observer, limits });
  t.after(() => api.close());
  const service = fakeService();
  api.attach(service);
  return { url: `http://${api.endpoint}`, api, service, events };
}

export interface ErrorJson {
  readonly code: ErrorCode;
  readonly message: string;
  readonly retryable: boolean;
  readonly mayHaveCommitted: boolean;
  readonly details: Record<string, unknown>;
}

/**
 * Checks that a response is the JSON error of `code` with everything that the contract promises.
 */
export async function assertError(
  response: Response,
  status: number,
  code: ErrorCode,
): Promise<ErrorJson> {
  const body = (await response.json()) as ErrorJson;
  assert.equal(response.status, status, JSON.stringify(body));
  assert.equal(body.code, code);
  assert.equal(response.headers.get('content-type'), 'application/json');
  assert.deepEqual(Object.keys(body), [
    'code',
    'message',
    'retryable',
    'mayHaveCommitted',
    'details',
  ]);
  assert.equal(body.retryable, errorCatalogue[code].retryable);
  assert.equal(body.mayHaveCommitted, errorCatalogue[code].mayHaveCommitted);
  assert.ok(body.message.length > 0);
  return body;
}

export interface RawClient {
  readonly socket: Socket;
  readonly closed: Promise<unknown>;
  /** Waits for `text` in what comes next, and returns everything up to the end of what has come. */
  reads(text: string): Promise<string>;
}

export async function rawClient(t: TestContext, endpoint: string): Promise<RawClient> {
  const [host = '', port = ''] = endpoint.split(':');
  const socket = connect(Number(port), host);
  socket.setEncoding('latin1');
  socket.on('error', () => {});
  t.after(() => socket.destroy());
  const closed = new Promise((resolve) => socket.once('close', resolve));
  let received = '';
  socket.on('data', (text: string) => {
    received += text;
  });
  await once(socket, 'connect');
  return {
    socket,
    closed,
    async reads(text) {
      await until(() => received.includes(text) || socket.destroyed);
      assert.ok(received.includes(text), `expected ${text}, got ${received}`);
      await new Promise((resolve) => setImmediate(resolve));
      const all = received;
      received = '';
      return all;
    },
  };
}

export { until };
