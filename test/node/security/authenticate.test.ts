// The hook `authenticate` on real nodes: over gRPC, Connect and plain JSON, with and without a
// worker thread.

import assert from 'node:assert/strict';
import { createSecretKey, X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { connect } from 'node:http2';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import {
  type Authenticate,
  type ClientCall,
  type ObservedEvent,
  openNode,
  type StartOptions,
} from '../../../src/index.ts';
import { signRequest } from '../../../src/transport/security/signed-request.ts';
import { socketTransport } from '../../../src/transport/socket.ts';
import { testCertificates } from '../../support/certificates.ts';
import { callFailure, plainClient } from '../../support/grpc-client.ts';

const secret = 'a-secret-of-at-least-32-characters';

async function open(t: TestContext, options: Omit<StartOptions, 'data'>) {
  const data = mkdtempSync(join(tmpdir(), 'kommander-authenticate-'));
  const [events, applied]: [ObservedEvent[], string[]] = [[], []];
  const node = await openNode({
    data,
    logger: (event) => void events.push(event),
    stateMachine: () => ({
      accepts: () => true,
      apply: (entries) => entries.map((entry) => applied.push(String(Buffer.from(entry.data)))),
      query: (request) => request,
    }),
    ...options,
  });
  t.after(async () => {
    await node.close();
    rmSync(data, { recursive: true });
  });
  await node.waitForLeader(1);
  const { endpoint } = node.status();
  /** The code of the error, or `ok`. */
  async function ask(path: string, body: object | undefined, headers: object): Promise<string> {
    const response = await fetch(`http://${endpoint}${path}`, {
      headers: { 'content-type': 'application/json', ...headers },
      ...(body && { method: 'POST', body: JSON.stringify(body) }),
    });
    const text = await response.text();
    assert.doesNotMatch(text, /signing key/);
    return response.ok ? 'ok' : String(/[A-Z]+_[A-Z_]+/.exec(text));
  }
  return { endpoint, events, applied, ask };
}

const rpc = (method: string): string => `/kommander.v1.Node/${method}`;
const replica = { nodeId: 'local', partitionId: 1 };
const requests: readonly (readonly [ClientCall['name'], string, object?])[] = [
  ['status', '/v1/raft/status'],
  ['members', '/v1/raft/members'],
  ['leader', '/v1/raft/leader/1'],
  ['changeMembership', '/v1/raft/join', replica],
  ['changeMembership', '/v1/raft/leave', replica],
  ['status', '/kommander.v1.Raft/Status', {}],
  ['status', rpc('Status'), {}],
  ['members', rpc('Members'), {}],
  ['leader', rpc('Leader'), { partitionId: 1 }],
  ['read', rpc('Read'), { partitionId: 1 }],
  ['propose', rpc('Propose'), { partitionId: 1, type: 't', data: btoa('foreign') }],
  ['changeMembership', rpc('ChangeMembership'), { partitionId: 1 }],
];

for (const worker of [false, true]) {
  test(`the hook decides about every call of a program, with worker: ${worker} (slow)`, async (t) => {
    const asked: string[] = [];
    const authenticate: Authenticate = async ({ headers, address, isSigned }) => {
      assert.equal(address, '127.0.0.1');
      if (isSigned || headers.authorization === 'root') return true;
      if (headers.authorization === 'forged') throw new Error('wrong signing key');
      if (headers.authorization !== 'anna') return false;
      return async (call) => {
        asked.push(call.name);
        return call.name === 'propose' && String(Buffer.from(call.data)) === 'of anna';
      };
    };
    const { endpoint, events, applied, ask } = await open(t, { secret, authenticate, worker });
    for (const [name, path, body] of requests) {
      assert.equal(await ask(path, body, {}), 'NOT_AUTHENTICATED', path);
      assert.equal(await ask(path, body, { authorization: 'forged' }), 'NOT_AUTHENTICATED', path);
      assert.equal(await ask(path, body, { authorization: 'anna' }), 'PERMISSION_DENIED', path);
      assert.deepEqual(asked.splice(0), [name]);
    }
    const own = { partitionId: 1, type: 't', data: btoa('of anna') };
    assert.equal(await ask(rpc('Propose'), own, { authorization: 'anna' }), 'ok');
    assert.deepEqual(applied, ['of anna']);
    const failures = events.filter(({ name }) => name === 'authenticate-failed');
    assert.partialDeepStrictEqual(failures, [{ fields: { message: 'wrong signing key' } }]);

    const [path, root] = ['/v1/raft/status', { authorization: 'root' }];
    assert.equal(await ask(path, undefined, root), 'ok');
    assert.equal(await ask(path, undefined, { ...root, origin: 'null' }), 'PERMISSION_DENIED');
    const signed = signRequest({
      ...{
        method: 'GET',
        path,
        body: new Uint8Array(),
        secret: { id: '', key: createSecretKey(secret, 'utf8') },
      },
      ...{ nodeId: 'local', timeMs: Date.now(), nonce: '0'.repeat(32) },
    });
    assert.equal(await ask(path, undefined, signed), 'ok');
    assert.equal(await ask(path, undefined, signed), 'NOT_AUTHENTICATED', 'it is replayed');

    assert.equal(await ask('/grpc.health.v1.Health/Check', {}, {}), 'ok');
    using client = plainClient(endpoint, 'kommander.v1.Node', 'kommander/v1/client.proto');
    assert.equal((await callFailure(client.call('Members'))).status, 'UNAUTHENTICATED');
  });
}

test('the hook gets the certificate and the metadata of a gRPC call (slow)', async (t) => {
  const filesOf = await testCertificates(t, ['local'], ['127.0.0.1']);
  const { endpoint } = await open(t, {
    security: { mode: 'mtls', ...filesOf('local') },
    authenticate: ({ certificate = '', headers }) =>
      new X509Certificate(certificate).subjectAltName === 'URI:urn:kommander:client:client' &&
      (() => headers.role === 'admin'),
  });
  const { caFile, certificateFile, keyFile } = filesOf('client');
  const [ca, cert, key] = [caFile, certificateFile, keyFile].map((file) => readFileSync(file));
  const session = connect(`https://${endpoint}`, { ca, cert, key });
  for (const [role, status] of Object.entries({ admin: '0', guest: '7' })) {
    const head = { ':method': 'POST', ':path': rpc('Members'), 'content-type': 'application/grpc' };
    const stream = session.request({ ...head, role });
    const answered = once(stream.end(Buffer.alloc(5)).resume(), 'trailers');
    const [trailers] = (await answered) as unknown[];
    assert.partialDeepStrictEqual(trailers, { 'grpc-status': status });
  }
  session.close();
});

test('a hook that would have no effect is refused, and one that peers can bypass is reported', async (t) => {
  const authenticate = (): boolean => false;
  await assert.rejects(openNode({ data: 'unused', transport: socketTransport(), authenticate }), {
    message: /authenticate has no effect/,
  });
  const { events } = await open(t, { authenticate, security: { mode: 'insecure' } });
  assert.ok(events.some(({ name }) => name === 'peers-not-authenticated'));
});
