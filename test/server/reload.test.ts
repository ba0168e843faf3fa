// The reload of a server's settings, and `serve --check`: real servers in this process, with real
// files.

import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { connect } from 'node:tls';
import { must } from '../../src/base/assert.ts';
import { createClient } from '../../src/client/with-recipes.ts';
import { fingerprintOf } from '../../src/net/tls/certificate-owner.ts';
import type { ObservedEvent } from '../../src/ports/observer.ts';
import { readServeOptions } from '../../src/server/options/serve.ts';
import { type ReloadContext, reloader } from '../../src/server/serve/reload.ts';
import { prepareCredentials } from '../../src/server/serve/security.ts';
import { newStart, openServer } from '../../src/server/serve/serve.ts';
import { testCertificates } from '../support/certificates.ts';
import { runCommand } from '../support/command-line.ts';
import { freePorts } from '../support/ports.ts';
import { isReady } from '../support/ready.ts';
import { until } from '../support/until.ts';
import { expectWarnings } from '../support/warnings.ts';

const [one, two] = ['1'.repeat(32), '2'.repeat(32)];

/** Files for the nodes a and b, of which only a is a member unless the settings say otherwise. */
async function openFixture(t: TestContext) {
  const certificates = await testCertificates(t, ['a', 'b']);
  const [a, b] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
  function file(name: string, text: string): string {
    const where = path.join(path.dirname(certificates('a').caFile), name);
    writeFileSync(where, text, { mode: 0o600 });
    return where;
  }
  async function open(nodeId: string, settings: object) {
    const usual = { nodeId, members: { a }, wal: 'memory', http: '127.0.0.1:0', tickMs: 10 };
    const write = (changes: object): string =>
      file(`${nodeId}.json`, JSON.stringify({ ...usual, partitions: 1, ...settings, ...changes }));
    const sources = { flags: { config: write({}) }, environment: {} };
    const options = readServeOptions(sources);
    const start = newStart(options);
    const server = await openServer(options, () => {}, start);
    t.after(() => server.close());
    const answers: ObservedEvent[] = [];
    const levels: string[] = [];
    const context: ReloadContext = {
      sources,
      log: { answer: (event) => answers.push(event), setLevel: (level) => levels.push(level) },
      prepare: (next) => prepareCredentials(start.ports, next),
    };
    const signal = reloader(context, options);
    async function reload(changes: object): Promise<ObservedEvent['fields']> {
      write(changes);
      await signal();
      return must(answers.at(-1), 'a reload is answered').fields;
    }
    const url = `http://${server.http}`;
    return { url, server, options, start, sources, answers, levels, write, signal, reload };
  }
  function tls(name: string) {
    const { certificateFile, keyFile, caFile } = certificates(name);
    return { tlsCertificate: certificateFile, tlsKey: keyFile, tlsCa: caFile };
  }
  return { members: { a, b }, file, open, tls };
}

async function accepts(url: string, token: string): Promise<boolean> {
  return (await fetch(`${url}/v1/status`, { headers: { authorization: `Bearer ${token}` } })).ok;
}

function keyOf(file: string): string {
  return fingerprintOf(new X509Certificate(readFileSync(file)));
}

test('a reload changes level and tokens, and names what needs a restart until it is undone (slow)', async (t) => {
  expectWarnings(t, 'http-callers-refused');
  const { open, file } = await openFixture(t);
  const { url, reload, levels } = await open('a', { httpTokenFile: file('one', one) });
  const changes = { logLevel: 'debug', httpTokenFile: file('two', two) };
  const needsRestart = ['tickMs'];
  const changed = ['httpTokenFile', 'logLevel'];
  assert.deepEqual(await reload({ ...changes, tickMs: 99 }), { changed, needsRestart });
  assert.deepEqual([await accepts(url, one), await accepts(url, two)], [false, true]);
  assert.deepEqual(levels, ['debug']);
  assert.deepEqual(await reload({ ...changes, tickMs: 99 }), { changed: [], needsRestart });
  assert.deepEqual(await reload(changes), { changed: [], needsRestart: [] });

  assert.deepEqual((await reload({ httpTokenFile: undefined })).needsRestart, ['httpTokenFile']);
  assert.equal(await accepts(url, one), false, 'a reload never removes a protection');
});

test('one bad setting or file changes nothing, and --check refuses it too (slow)', async (t) => {
  const { open, file, tls } = await openFixture(t);
  const [httpTokenFile, secretFile] = [file('one', one), file('secret', one)];
  const a = await open('a', { security: 'shared-secret', httpTokenFile, secretFile, ...tls('a') });
  const check = ['serve', '--check', '--config', a.sources.flags.config];
  assert.equal((await runCommand(check)).stdout, 'the settings of node a are valid\n');
  for (const [bad, reason] of [
    [{ logLevl: 'warn' }, /no such option/],
    [{ secretFile: file('short', 'x') }, /secretFile/],
    [{ httpTokenFile: file('empty', '') }, /has no token/],
    [{ httpTokenFile: undefined, http: '0.0.0.0:1' }, /without authentication/],
    [{ tlsKey: tls('b').tlsKey }, /is not the key/],
    [tls('b'), /b\.pem belongs to b/],
  ] as const) {
    const answer = await a.reload({ logLevel: 'debug', httpTokenFile: file('two', two), ...bad });
    assert.match(String(answer.reason), reason);
    const { code, stderr } = await runCommand(check);
    assert.equal(code, 2);
    assert.match(stderr, reason);
  }
  delete a.start.ports;
  assert.match(String((await a.reload({})).reason), /reload again later/);
  a.sources.flags.config = '/dev/null';
  assert.match(String((await a.reload({})).reason), /only a regular file/);
  assert.deepEqual(a.levels, []);
  assert.ok(await accepts(a.url, one));
});

test('both ports show the new certificate as soon as the reload is logged (slow)', async (t) => {
  const { open, tls } = await openFixture(t);
  const a = await open('a', { security: 'tls', httpSecurity: 'tls', ...tls('a') });
  const renewed = (await openFixture(t)).tls('a');
  await a.reload(renewed);
  for (const endpoint of [a.server.http, a.options.listen]) {
    const port = Number(endpoint.split(':')[1]);
    const ca = readFileSync(renewed.tlsCa);
    const socket = connect({ host: '127.0.0.1', port, servername: 'a', ca });
    await once(socket, 'secureConnect');
    socket.destroy();
  }
});

test('a node with the wrong secret and pins finds its cluster after a reload (slow)', async (t) => {
  const { open, file, tls, members } = await openFixture(t);
  const keys = { a: keyOf(tls('a').tlsCertificate), b: keyOf(tls('b').tlsCertificate) };
  const right = { secretFile: file('one', one), tlsPins: file('pins', JSON.stringify(keys)) };
  const wrong = { secretFile: file('two', two), tlsPins: file('own', `{"b":"${keys.b}"}`) };
  const shared = { members, security: 'shared-secret', tlsCa: undefined };
  await open('a', { ...tls('a'), ...shared, ...right });
  const b = await open('b', { ...tls('b'), ...shared, ...wrong });
  await b.reload(right);
  await until('the cluster is formed', () => isReady(b.url));
});

test("a reload reaches the transport in the node's thread (slow)", async (t) => {
  const { open, file, members } = await openFixture(t);
  const [right, wrong] = [file('one', one), file('two', two)];
  const shared = { members, security: 'shared-secret' };
  await open('a', { ...shared, secretFile: right });
  const inThread = { workerThread: true, wal: 'segment', data: `${wrong}.data` };
  const b = await open('b', { ...shared, ...inThread, secretFile: wrong });
  assert.deepEqual(await b.reload({ secretFile: right }), {
    changed: ['secretFile'],
    needsRestart: [],
  });
  await until('the cluster is formed', () => isReady(b.url));
  const client = createClient({ urls: [b.url] });
  await client.put('greeting', 'hello');
  assert.equal((await client.get('greeting'))?.text(), 'hello');
  await b.server.close();
});

test('any number of signals during a reload lead to one more (slow)', async (t) => {
  const { signal, answers } = await (await openFixture(t)).open('a', {});
  const first = signal();
  await Promise.resolve();
  await Promise.all([first, signal(), signal(), signal()]);
  assert.equal(answers.length, 2);
});
