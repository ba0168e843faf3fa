// The HTTP API over TLS: whom clients believe, whom the server believes, and who is told what.
// Alone: its servers are processes, and it takes long.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { copyFileSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { connect, TLSSocket } from 'node:tls';
import { promisify } from 'node:util';
import { writeCertificates } from '../../../src/cli/certificates/certificates.ts';
import {
  bytesOf,
  type Credentials,
  credentialsOf,
  send,
} from '../../../src/cli/remote/http-client.ts';
import type { HttpTlsOptions } from '../../../src/http/tls.ts';
import { fingerprintOf } from '../../../src/net/tls/certificate-owner.ts';
import type { ServerApi } from '../../../src/server/api.ts';
import { writeSelfSigned } from '../../support/certificates.ts';
import { entryFile } from '../../support/command-line.ts';
import { NodeProcess } from '../../support/node-process.ts';
import { freePorts } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { until } from '../../support/until.ts';
import { expectWarnings } from '../../support/warnings.ts';
import { fakeService, openFakeApi } from '../fake-node.ts';
import { rawClient } from './support.ts';

async function certificates(t: TestContext, nodes: readonly string[] = ['a']): Promise<string> {
  const directory = temporaryDirectory(t);
  await writeCertificates({ directory, nodes, hosts: ['127.0.0.1'] });
  return directory;
}

function filesIn(directory: string, name = 'a'): { certificateFile: string; keyFile: string } {
  return {
    certificateFile: path.join(directory, `${name}.pem`),
    keyFile: path.join(directory, `${name}.key`),
  };
}

async function openTls(
  t: TestContext,
  tls: HttpTlsOptions,
  token?: string,
): Promise<{ readonly api: ServerApi; readonly url: string }> {
  const tokens = token === undefined ? undefined : { token };
  const api = await openFakeApi({ listen: '127.0.0.1:0', tls, tokens });
  t.after(() => api.close());
  api.attach(fakeService());
  return { api, url: `https://${api.endpoint}` };
}

/** Status and text of an answer. */
async function ask(url: string, credentials: Credentials): Promise<[number, string]> {
  const reply = await send(url, { signal: AbortSignal.timeout(60_000), credentials });
  return [reply.status, (await bytesOf(reply, 100_000)).toString()];
}

test('a client that knows the CA of a node asks it over TLS 1.3, and others are told to name it (slow)', async (t) => {
  const directory = await certificates(t);
  const { url } = await openTls(t, { mode: 'tls', files: filesIn(directory) });
  const credentials = credentialsOf({ ca: path.join(directory, 'ca.pem') }, {});
  const [status] = await ask(`${url}/v1/status`, credentials);
  assert.equal(status, 200);
  await assert.rejects(ask(`${url}/v1/status`, {}), {
    code: 'TRANSPORT_FAILED',
    message: /certificate of https:\/\/127\.0\.0\.1:\d+ is not trusted \(.*--ca FILE/,
  });
  const elsewhere = url.replace('127.0.0.1', '127.0.0.2');
  await assert.rejects(ask(`${elsewhere}/v1/status`, credentials), { code: 'TRANSPORT_FAILED' });
});

test('with mutual TLS a certificate of the CA is asked for, but for health checks (slow)', async (t) => {
  const directory = await certificates(t);
  const caFile = path.join(directory, 'ca.pem');
  const { url } = await openTls(t, { mode: 'mtls', files: { ...filesIn(directory), caFile } });
  const flagsOf = (name: string): { ca: string; certificate: string; key: string } => {
    const { certificateFile: certificate, keyFile: key } = filesIn(directory, name);
    return { ca: caFile, certificate, key };
  };
  const client = credentialsOf(flagsOf('client'), {});
  assert.equal((await ask(`${url}/v1/status`, client))[0], 200);
  const nobody = credentialsOf({ ca: caFile }, {});
  const [refused, text] = await ask(`${url}/v1/status`, nobody);
  assert.equal(refused, 401);
  assert.match(text, /"code":"NOT_AUTHENTICATED".*"reason":"no-certificate"/);
  assert.equal((await ask(`${url}/healthz`, nobody))[0], 200);
  await writeSelfSigned(directory, 'stranger');
  const stranger = credentialsOf(flagsOf('stranger'), {});
  assert.match((await ask(`${url}/v1/status`, stranger))[1], /"reason":"wrong-certificate"/);
});

test('where tokens are asked for too, a certificate is not enough (slow)', async (t) => {
  const directory = await certificates(t);
  const caFile = path.join(directory, 'ca.pem');
  const files = { ...filesIn(directory), caFile };
  const token = 'a-token-of-the-test';
  const { url } = await openTls(t, { mode: 'mtls', files }, token);
  const { certificateFile: certificate, keyFile: key } = filesIn(directory, 'client');
  const flags = { ca: caFile, certificate, key };
  assert.match((await ask(`${url}/v1/status`, credentialsOf(flags, {})))[1], /"no-token"/);
  const both = credentialsOf(flags, { KOMMANDER_HTTP_TOKEN: token });
  assert.equal((await ask(`${url}/v1/status`, both))[0], 200);
  const onlyToken = credentialsOf({ ca: caFile }, { KOMMANDER_HTTP_TOKEN: token });
  assert.match((await ask(`${url}/v1/status`, onlyToken))[1], /"no-certificate"/);
});

test('who says nothing instead of a greeting of TLS has no more time than for headers', async (t) => {
  const timeouts = t.mock.method(TLSSocket.prototype, 'setTimeout');
  const tls = { mode: 'tls', files: filesIn(await certificates(t)) } as const;
  const api = await openFakeApi({
    listen: '127.0.0.1:0',
    tls,
    limits: { headersTimeoutMs: 100 },
  });
  t.after(() => api.close());
  const { closed } = await rawClient(t, api.endpoint);
  await closed;
  assert.equal(timeouts.mock.calls.at(-1)?.arguments[0], 100);
});

test('a connection over TLS on which no request was begun is closed without an answer', async (t) => {
  const tls = { mode: 'tls', files: filesIn(await certificates(t)) } as const;
  const limits = { headersTimeoutMs: 1_500, requestTimeoutMs: 1_600 };
  const api = await openFakeApi({ listen: '127.0.0.1:0', tls, limits });
  t.after(() => api.close());
  const { hostname: host, port } = new URL(`https://${api.endpoint}`);
  const socket = connect({ host, port: Number(port), rejectUnauthorized: false });
  await once(socket, 'secureConnect');
  let answer = '';
  socket.on('data', (text: Buffer) => {
    answer += text.toString();
  });
  await once(socket, 'close');
  assert.equal(answer, '');
});

test('a pinned client is known by its key, whoever signed it', async (t) => {
  const directory = await certificates(t);
  const own = await writeSelfSigned(directory, 'operator');
  const other = await writeSelfSigned(directory, 'other');
  const shown = fingerprintOf(new X509Certificate(readFileSync(own.certificateFile)));
  const files = { ...filesIn(directory), pins: { operator: shown } };
  const { url } = await openTls(t, { mode: 'mtls', files });
  const ca = path.join(directory, 'ca.pem');
  const statusOf = async ({ certificateFile, keyFile }: typeof own): Promise<number> => {
    const credentials = credentialsOf({ ca, certificate: certificateFile, key: keyFile }, {});
    return (await ask(`${url}/v1/status`, credentials))[0];
  };
  assert.deepEqual([await statusOf(own), await statusOf(other)], [200, 401]);
});

test('new connections get the certificate that is in the files now (slow)', async (t) => {
  const [directory, later] = [await certificates(t), await certificates(t)];
  const { url } = await openTls(t, { mode: 'tls', files: filesIn(directory) });
  const newAuthority = credentialsOf({ ca: path.join(later, 'ca.pem') }, {});
  await assert.rejects(ask(`${url}/healthz`, newAuthority), { code: 'TRANSPORT_FAILED' });
  for (const name of ['a.pem', 'a.key'])
    copyFileSync(path.join(later, name), path.join(directory, name));
  await until(async () => {
    try {
      return (await ask(`${url}/healthz`, newAuthority))[0] === 200;
    } catch {
      return false;
    }
  });
});

test('what is no TLS, or an older one, gets no answer, and a handshake that never ends does not hold the server', async (t) => {
  const directory = await certificates(t);
  const { api } = await openTls(t, { mode: 'tls', files: filesIn(directory) });
  const plain = await rawClient(t, api.endpoint);
  plain.socket.write('GET /healthz HTTP/1.1\r\nhost: x\r\n\r\n');
  await plain.closed;
  const [host = '', port] = api.endpoint.split(':');
  await assert.rejects(
    new Promise((resolve, reject) => {
      const options = { host, port: Number(port), rejectUnauthorized: false };
      connect({ ...options, maxVersion: 'TLSv1.2' }, () => resolve(undefined)).on('error', reject);
    }),
  );
  const silent = await rawClient(t, api.endpoint);
  await api.close();
  await silent.closed;
});

test('a node whose both doors ask for certificates is asked by commands that have one (slow)', async (t) => {
  expectWarnings(t, 'http-callers-refused');
  const directory = await certificates(t);
  const [port] = await freePorts(1);
  const { certificateFile, keyFile } = filesIn(directory);
  const caFile = path.join(directory, 'ca.pem');
  const own = ['--tls-certificate', certificateFile, '--tls-key', keyFile, '--tls-ca', caFile];
  const node = ['--node-id', 'a', '--members', `a=127.0.0.1:${port}`, '--wal', 'memory'];
  const security = ['--security', 'mtls', '--http-security', 'mtls', '--http', '127.0.0.1:0'];
  const flags = [...node, ...own, ...security, '--stop-with-parent'];
  const server = new NodeProcess([entryFile, 'serve', ...flags], { t });
  const url = await server.until('it listens', () => / http=(https:\S+) /.exec(server.stdout)?.[1]);
  const client = filesIn(directory, 'client');
  const credentials = ['--certificate', client.certificateFile, '--key', client.keyFile];
  const command = [entryFile, 'status', '--url', url, '--ca', caFile];
  const { stdout } = await promisify(execFile)(process.execPath, [...command, ...credentials]);
  assert.match(stdout, /^node a is /);
  await assert.rejects(promisify(execFile)(process.execPath, command), {
    stderr: /it requires a certificate: give --certificate FILE and --key FILE/,
  });
});

test('a client that speaks TLS to a server that does not is told so (slow)', async (t) => {
  const api = await openFakeApi({ listen: '127.0.0.1:0' });
  t.after(() => api.close());
  await assert.rejects(ask(`https://${api.endpoint}/healthz`, {}), {
    code: 'TRANSPORT_FAILED',
    message: /TLS handshake .* failed.*write http:\/\//,
  });
});
