// TLS between nodes over real sockets: which certificates are accepted, and what happens when files
// change.

import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import {
  copyFileSync,
  mkdirSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { connect as connectHttp2, createSecureServer } from 'node:http2';
import type { AddressInfo, Server } from 'node:net';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import {
  type ConnectionOptions,
  connect,
  createServer,
  type TLSSocket,
  type Server as TlsServer,
} from 'node:tls';
import { authority, install, pemOf, signed } from '../../../test/support/authorities.ts';
import { writeSelfSigned } from '../../../test/support/certificates.ts';
import { lacks } from '../../../test/support/needs.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { writeCertificates } from '../../cli/certificates/certificates.ts';
import type { ObservedEvent } from '../../ports/observer.ts';
import type { TlsFiles } from '../../ports/tls-files.ts';
import { type VirtualClock, virtualClock } from '../../testing/virtual-clock.ts';
import { systemClock } from '../../time/system-clock.ts';
import { fingerprintOf } from './certificate-owner.ts';
import { openTlsMaterial, type TlsMaterial } from './material.ts';

const dayMs = 86_400_000;

/** A directory with a CA and certificates of these nodes. */
async function certificatesOf(t: TestContext, ...nodes: string[]): Promise<string> {
  const directory = temporaryDirectory(t);
  await writeCertificates({ directory, nodes, hosts: [] });
  return directory;
}

function filesOf(directory: string, name: string): TlsFiles & { readonly caFile: string } {
  return {
    certificateFile: path.join(directory, `${name}.pem`),
    keyFile: path.join(directory, `${name}.key`),
    caFile: path.join(directory, 'ca.pem'),
  };
}

interface Opened {
  readonly material: TlsMaterial;
  readonly clock: VirtualClock;
  readonly events: ObservedEvent[];
  /** Lets the material look at its files once. */
  readonly look: () => Promise<void>;
  /** Lets it see that they have changed, and that they have come to rest. */
  readonly lookTwice: () => Promise<void>;
}

async function open(
  t: TestContext,
  files: TlsFiles,
  { mode = 'mtls', wallMs = systemClock.wallMs() }: { mode?: 'tls' | 'mtls'; wallMs?: number } = {},
): Promise<Opened> {
  const clock = virtualClock({ wallMs });
  const events: ObservedEvent[] = [];
  const observer = (event: ObservedEvent): void => void events.push(event);
  const material = await openTlsMaterial(files, { mode, clock, observer });
  t.after(() => material.close());
  const look = async (): Promise<void> => {
    clock.advance(1_000);
    while (clock.timerCount === 0) await nextTurn();
  };
  return {
    ...{ material, clock, events, look },
    async lookTwice() {
      await look();
      await look();
    },
  };
}

async function listen(t: TestContext, server: Server): Promise<number> {
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.after(() => server.close());
  return (server.address() as AddressInfo).port;
}

/** A server that keeps its callers, as one that a node has. */
async function serve(
  t: TestContext,
  material: TlsMaterial,
): Promise<{ readonly server: TlsServer; readonly port: number }> {
  const server = createServer(material.serverOptions());
  material.onChange(() => server.setSecureContext(material.serverOptions()));
  server.on('secureConnection', (socket) => {
    socket.on('error', () => {});
    t.after(() => socket.destroy());
  });
  return { server, port: await listen(t, server) };
}

/** Connects; resolves with both ends. */
async function meet(
  t: TestContext,
  { server, port }: { readonly server: TlsServer; readonly port: number },
  options: ConnectionOptions,
): Promise<{ readonly caller: TLSSocket; readonly called: TLSSocket }> {
  const called = once(server, 'secureConnection') as Promise<[TLSSocket]>;
  const caller = connect({ host: '127.0.0.1', port, ALPNProtocols: ['h2'], ...options });
  t.after(() => caller.destroy());
  await once(caller, 'secureConnect');
  return { caller, called: (await called)[0] };
}

/** Connects; resolves with the code of the error with which the handshake ends. */
async function refusalBy(port: number, options: ConnectionOptions): Promise<string> {
  const caller = connect({ host: '127.0.0.1', port, ...options });
  const [error] = (await once(caller, 'error')) as [Error & { code: string }];
  return error.code;
}

test('with mtls both sides know the owner of the other certificate', async (t) => {
  const directory = await certificatesOf(t, 'a', 'b');
  const a = (await open(t, filesOf(directory, 'a'))).material;
  const b = (await open(t, filesOf(directory, 'b'))).material;
  const { caller, called } = await meet(t, await serve(t, b), a.clientOptions('b'));
  assert.equal(caller.getProtocol(), 'TLSv1.3');
  assert.equal(caller.alpnProtocol, 'h2');
  assert.equal(a.peerProblem(caller, 'b'), undefined);
  assert.equal(b.peerProblem(called, 'a'), undefined);
  assert.equal(b.callerProblem(called), undefined);
  assert.deepEqual(b.callerNames(called), ['a', 'urn:kommander:node:a']);
  const problem = b.peerProblem(called, 'c');
  assert.equal(problem?.code, 'WRONG_CERTIFICATE');
  assert.match(problem.message, /belongs to a, .* and not to node c/);
});

test('the TLS handshake fails when another node answers', async (t) => {
  const directory = await certificatesOf(t, 'a', 'b');
  const a = (await open(t, filesOf(directory, 'a'))).material;
  const { port } = await serve(t, (await open(t, filesOf(directory, 'b'))).material);
  assert.equal(await refusalBy(port, a.clientOptions('c')), 'WRONG_CERTIFICATE');
});

test('a certificate of another CA is refused on both sides', async (t) => {
  const ours = (await open(t, filesOf(await certificatesOf(t, 'a'), 'a'))).material;
  const theirs = (await open(t, filesOf(await certificatesOf(t, 'a'), 'a'))).material;
  const { server, port } = await serve(t, ours);
  const ended = once(server, 'tlsClientError');
  assert.match(await refusalBy(port, theirs.clientOptions('a')), /SELF_SIGNED|UNABLE_TO/);
  await ended;

  server.on('secureConnection', () => assert.fail('the caller was taken'));
  const refused = once(server, 'tlsClientError') as Promise<[Error, TLSSocket]>;
  const caller = connect({ port, ...theirs.clientOptions('a'), rejectUnauthorized: false });
  caller.on('error', () => {});
  // Whoever overrules the handshake is told all the same.
  await once(caller, 'secureConnect');
  const problem = theirs.peerProblem(caller, 'a');
  assert.match(problem?.message ?? '', /is not valid: (?:SELF_SIGNED|UNABLE_TO)/);
  const [, called] = await refused;
  assert.match(String(called.authorizationError), /SELF_SIGNED|UNABLE_TO/);
});

test('a certificate that has expired is refused', async (t) => {
  const directory = temporaryDirectory(t);
  const wallMs = systemClock.wallMs() - 10 * dayMs;
  const clock = { wallMs: () => wallMs };
  await writeCertificates({ directory, nodes: ['a'], hosts: [] });
  await writeCertificates({ directory, nodes: ['old'], hosts: [], days: 1, clock });
  // Its clock is behind, or it would not use the certificate itself.
  const old = (await open(t, filesOf(directory, 'old'), { wallMs })).material;
  const a = (await open(t, filesOf(directory, 'a'))).material;
  const { port } = await serve(t, old);
  assert.equal(await refusalBy(port, a.clientOptions('old')), 'CERT_HAS_EXPIRED');
});

test('with mtls a caller without a certificate is refused', async (t) => {
  const directory = await certificatesOf(t, 'a');
  const { server, port } = await serve(t, (await open(t, filesOf(directory, 'a'))).material);
  server.on('secureConnection', () => assert.fail('the caller was taken'));
  const refused = once(server, 'tlsClientError');
  const caller = connect({
    port,
    ca: readFileSync(path.join(directory, 'ca.pem')),
    host: 'localhost',
    checkServerIdentity: () => undefined,
  });
  caller.on('error', () => {});
  await refused;
});

test('with tls only the called node authenticates', async (t) => {
  const directory = await certificatesOf(t, 'a', 'b');
  const a = (await open(t, filesOf(directory, 'a'), { mode: 'tls' })).material;
  const b = (await open(t, filesOf(directory, 'b'), { mode: 'tls' })).material;
  const server = await serve(t, b);
  const { caller, called } = await meet(t, server, a.clientOptions('b'));
  assert.equal(b.callerProblem(called), undefined);
  assert.equal(b.peerProblem(called, 'a'), undefined);
  assert.deepEqual(b.callerNames(called), []);
  assert.equal(a.peerProblem(caller, 'b'), undefined);
  assert.equal(a.peerProblem(caller, 'a')?.code, 'WRONG_CERTIFICATE');
  assert.equal(await refusalBy(server.port, a.clientOptions('a')), 'WRONG_CERTIFICATE');
});

test('a pinned key is accepted whoever signed its certificate, even if it has expired', async (t) => {
  const directory = temporaryDirectory(t);
  const a = await writeSelfSigned(directory, 'a');
  const b = await writeSelfSigned(directory, 'b', { isOver: true });
  const c = await writeSelfSigned(directory, 'c');
  const pins = { a: pinOf(a), b: [pinOf(c), pinOf(b)], c: pinOf(c) };
  const ofA = (await open(t, { ...a, pins })).material;
  const ofB = (await open(t, { ...b, pins })).material;
  const server = await serve(t, ofB);
  const { caller, called } = await meet(t, server, ofA.clientOptions('b'));
  assert.equal(ofA.peerProblem(caller, 'b'), undefined);
  assert.equal(ofA.peerProblem(caller, 'a')?.code, 'WRONG_CERTIFICATE');
  assert.equal(ofB.callerProblem(called), undefined);
  assert.equal(ofB.peerProblem(called, 'a'), undefined);
  assert.match(ofB.peerProblem(called, 'b')?.message ?? '', /belongs to a and not to node b: see/);
  assert.deepEqual(ofB.callerNames(called), ['a']);
});

test('with pinned keys a caller with another key or none is refused', async (t) => {
  const directory = temporaryDirectory(t);
  const a = await writeSelfSigned(directory, 'a');
  const stranger = await writeSelfSigned(directory, 'stranger');
  const ofA = (await open(t, { ...a, pins: { a: pinOf(a) } })).material;
  const ofStranger = (await open(t, { ...stranger, pins: { a: pinOf(a) } })).material;
  const server = await serve(t, ofA);
  const strange = (await meet(t, server, ofStranger.clientOptions('a'))).called;
  const nameless = (await meet(t, server, { rejectUnauthorized: false })).called;
  for (const [called, message] of [
    [strange, /the key sha256\/.*, which is not in pins/],
    [nameless, /showed no certificate/],
  ] as const) {
    assert.match(ofA.callerProblem(called)?.message ?? '', message);
    assert.equal(ofA.peerProblem(called, 'a')?.code, 'WRONG_CERTIFICATE');
    assert.deepEqual(ofA.callerNames(called), []);
  }
});

test('a node with a wrong key is detected before anything is sent to it', async (t) => {
  const directory = temporaryDirectory(t);
  const a = await writeSelfSigned(directory, 'a');
  const b = await writeSelfSigned(directory, 'b');
  const ofA = (await open(t, { ...a, pins: { a: pinOf(a), b: pinOf(a) } })).material;
  const ofB = (await open(t, { ...b, pins: { a: pinOf(a) } })).material;
  const server = createSecureServer({ ...ofB.serverOptions(), allowHTTP1: true });
  server.on('stream', () => assert.fail('the request arrived'));
  server.on('sessionError', () => {});
  const port = await listen(t, server);
  const session = connectHttp2('https://kommander', {
    createConnection: () => connect({ port, ALPNProtocols: ['h2'], ...ofA.clientOptions('b') }),
  });
  session.once('connect', (_session, socket) =>
    session.destroy(ofA.peerProblem(socket as TLSSocket, 'b')),
  );
  session.on('error', () => {});
  const stream = session.request({ ':method': 'POST' }, { endStream: false });
  stream.write('secret');
  const [error] = (await once(stream, 'error')) as [Error];
  assert.match(error.message, /which is not in pins/);
});

test('TLS sessions are never resumed', async (t) => {
  const directory = await certificatesOf(t, 'a', 'b');
  const a = (await open(t, filesOf(directory, 'a'))).material;
  const server = await serve(t, (await open(t, filesOf(directory, 'b'))).material);
  const first = await meet(t, server, a.clientOptions('b'));
  const heard = once(first.caller, 'session') as Promise<[Buffer]>;
  first.caller.on('data', () => {});
  first.called.write('x');
  const [session] = await heard;
  const second = await meet(t, server, { ...a.clientOptions('b'), session });
  assert.equal(second.caller.isSessionReused(), false);
  assert.equal(a.peerProblem(second.caller, 'b'), undefined);
});

test('new connections use changed files, on both sides, and old ones stay open', async (t) => {
  const directory = await certificatesOf(t, 'a', 'b');
  const next = await certificatesOf(t, 'a', 'b');
  const a = await open(t, filesOf(directory, 'a'));
  const b = await open(t, filesOf(directory, 'b'));
  const server = await serve(t, b.material);
  const before = await meet(t, server, a.material.clientOptions('b'));
  for (const file of ['a.pem', 'a.key', 'b.pem', 'b.key', 'ca.pem']) {
    copyFileSync(path.join(next, file), path.join(directory, file));
  }
  await b.lookTwice();
  const { port } = server;
  assert.match(await refusalBy(port, a.material.clientOptions('b')), /SELF_SIGNED|UNABLE_TO/);
  await a.lookTwice();
  const after = await meet(t, server, a.material.clientOptions('b'));
  assert.equal(a.material.peerProblem(after.caller, 'b'), undefined);
  assert.equal(b.material.peerProblem(after.called, 'a'), undefined);
  before.called.write('still here');
  assert.equal(String((await once(before.caller, 'data'))[0]), 'still here');
  assert.deepEqual(namesOf(b.events), ['certificate-read', 'certificate-read']);
  const endsOn = new Date(b.clock.wallMs() + 365 * dayMs).toISOString().slice(0, 10);
  assert.deepEqual(b.events.at(-1)?.fields, { file: path.join(directory, 'b.pem'), endsOn });
});

test('a renewal waits until it is valid, unless the present certificate is not', async (t) => {
  const files = filesOf(temporaryDirectory(t), 'a');
  const by = await authority('ca');
  writeFileSync(files.caFile, pemOf(by));
  const next = await signed('a', { by, fromDays: 1 });
  const wallMs = next.certificate.validFromDate.getTime() - 45_000;
  for (const dates of [{ days: 2 }, { days: 1 - 30_000 / dayMs }, { fromDays: 1 }]) {
    const present = await signed('a', { by, ...dates });
    install(files, present);
    const { material, clock, lookTwice } = await open(t, files, { wallMs });
    install(files, next);
    for (const expected of [dates.days === 2 ? present : next, next]) {
      clock.stall(40_000);
      await lookTwice();
      assert.equal(material.serverOptions().cert, pemOf(expected));
    }
  }
});

test('a list of CAs is not used before it is completely written', async (t) => {
  const directory = await certificatesOf(t, 'a');
  const others = await certificatesOf(t, 'b');
  const files = filesOf(directory, 'a');
  const authorities = [files.caFile, filesOf(others, 'b').caFile].map((file) =>
    readFileSync(file, 'utf8'),
  );
  const { material, look } = await open(t, files);
  await look();
  const present = material.serverOptions().ca;
  const [own = '', other = ''] = authorities;
  writeFileSync(files.caFile, other);
  await look();
  assert.deepEqual(material.serverOptions().ca, present);
  writeFileSync(files.caFile, `${other}${own}`);
  await look();
  assert.deepEqual(material.serverOptions().ca, present);
  await look();
  assert.deepEqual(material.serverOptions().ca, [other, own]);
});

test('files that do not fit together are not used, and reported once (slow)', async (t) => {
  const directory = await certificatesOf(t, 'a', 'b');
  const files = filesOf(directory, 'a');
  const wallMs = systemClock.wallMs() - 10 * dayMs;
  const past = { directory, nodes: ['old'], hosts: [], days: 1, clock: { wallMs: () => wallMs } };
  await writeCertificates(past);
  const { material, events, look, lookTwice } = await open(t, files);
  const { cert: present } = material.serverOptions();
  const [pem, key] = [files.certificateFile, files.keyFile].map((file) =>
    readFileSync(file, 'utf8'),
  );
  const put = (pemText = '', keyText = ''): void => {
    writeFileSync(files.certificateFile, pemText);
    writeFileSync(files.keyFile, keyText);
  };
  const textOf = (file: string): string => readFileSync(path.join(directory, file), 'utf8');
  const cases: [pem: string | undefined, key: string | undefined, message: RegExp][] = [
    [textOf('b.pem'), key, /a\.key is not the key of the certificate in .*a\.pem/],
    [pem?.slice(0, -30), key, /a\.pem holds half a certificate/],
    ['', key, /a\.pem holds no certificate/],
    [pem?.replace(/MI../, 'AAAA'), key, /a\.pem holds a damaged certificate/],
    [pem, key?.slice(0, 100), /a\.key holds no key/],
    [textOf('old.pem'), textOf('old.key'), /a\.pem has expired, at 20/],
    ['x'.repeat(1_048_577), key, /a\.pem is larger than 1048576 bytes/],
  ];
  for (const [badPem, badKey, message] of cases) {
    events.length = 0;
    put(badPem, badKey);
    await look();
    assert.equal(events.length, 0, 'they may be half written');
    for (let looks = 0; looks < 3; looks++) await look();
    assert.deepEqual(namesOf(events), ['certificate-not-read']);
    assert.match(String(events[0]?.fields.message), message);
    assert.doesNotMatch(JSON.stringify(events), /PRIVATE|MIGH/);
    assert.equal(material.serverOptions().cert, present);
  }
  put(textOf('b.pem'), textOf('b.key'));
  await lookTwice();
  assert.equal(material.serverOptions().cert, textOf('b.pem'));
  assert.deepEqual(namesOf(events).slice(1), ['certificate-read']);
});

test("a new file with another node's certificate is not used", async (t) => {
  const directory = await certificatesOf(t, 'a', 'b');
  const files = filesOf(directory, 'a');
  const { material, events, lookTwice } = await open(t, files);
  material.checkOwner('a');
  const { cert: present } = material.serverOptions();
  const of = filesOf(directory, 'b');
  copyFileSync(of.certificateFile, files.certificateFile);
  copyFileSync(of.keyFile, files.keyFile);
  await lookTwice();
  assert.equal(material.serverOptions().cert, present);
  const [problem] = events.filter(({ name }) => name === 'certificate-not-read');
  assert.match(String(problem?.fields.message), /belongs to b, .* and not to this node/);
});

test('a directory that is replaced through its symbolic link is noticed, as in Kubernetes', {
  skip: lacks('POSIX'),
}, async (t) => {
  const directory = temporaryDirectory(t);
  for (const version of ['1', '2']) {
    const target = path.join(directory, version);
    mkdirSync(target);
    await writeCertificates({ directory: target, nodes: ['a'], hosts: [] });
  }
  symlinkSync('1', path.join(directory, '..data'));
  for (const file of ['a.pem', 'a.key', 'ca.pem']) {
    symlinkSync(path.join('..data', file), path.join(directory, file));
  }
  const { material, lookTwice } = await open(t, filesOf(directory, 'a'));
  symlinkSync('2', path.join(directory, '..data_tmp'));
  renameSync(path.join(directory, '..data_tmp'), path.join(directory, '..data'));
  rmSync(path.join(directory, '1'), { recursive: true });
  await lookTwice();
  assert.equal(
    material.serverOptions().cert,
    readFileSync(path.join(directory, '2', 'a.pem'), 'latin1'),
  );
});

test('there is a warning once a day for a certificate that expires within 14 days', async (t) => {
  const directory = temporaryDirectory(t);
  await writeCertificates({ directory, nodes: ['a'], hosts: [], days: 90 });
  const { clock, events, look } = await open(t, filesOf(directory, 'a'));
  clock.stall(74 * dayMs);
  const days: number[] = [];
  for (let day = 0; day < 5; day++) {
    events.length = 0;
    for (let looks = 0; looks < 3; looks++) await look();
    days.push(namesOf(events).filter((name) => name === 'certificate-ends-soon').length);
    clock.stall(dayMs);
  }
  assert.deepEqual(days, [0, 0, 1, 1, 1]);
});

test('invalid files are refused at the start', async (t) => {
  const directory = await certificatesOf(t, 'a');
  const files = filesOf(directory, 'a');
  for (const option of ['certificateFile', 'keyFile', 'caFile']) {
    const missing = { ...files, [option]: path.join(directory, 'none') };
    await assert.rejects(open(t, missing), {
      code: 'INVALID_OPTION',
      message: /none cannot be read: ENOENT/,
      details: { option },
    });
  }
});

test('after close there is no timer, also when it is closed during a read', async (t) => {
  const directory = await certificatesOf(t, 'a', 'b');
  const files = filesOf(directory, 'a');
  const { material, clock, events, look } = await open(t, files);
  await look();
  copyFileSync(path.join(directory, 'b.pem'), files.certificateFile);
  copyFileSync(path.join(directory, 'b.key'), files.keyFile);
  const other = await open(t, files);
  await look();
  clock.advance(1_000);
  material.close();
  // The other one has begun later and is done: so is this one.
  await other.look();
  await other.look();
  assert.equal(clock.timerCount, 0);
  assert.deepEqual(namesOf(events), ['certificate-read']);
});

function pinOf({ certificateFile }: { readonly certificateFile: string }): string {
  return fingerprintOf(new X509Certificate(readFileSync(certificateFile)));
}

function namesOf(events: readonly ObservedEvent[]): readonly string[] {
  return events.map(({ name }) => name);
}
