// What a port finds wrong with its certificates before a connection fails.
// Slow: every test makes keys and handshakes.

import assert from 'node:assert/strict';
import { EventEmitter } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import * as nodeTls from 'node:tls';
import {
  authority,
  dayMs,
  install,
  keyOf,
  pemOf,
  type Signed,
  signed,
} from '../../../test/support/authorities.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import type { CertificateState } from '../../ports/certificates.ts';
import { virtualClock } from '../../testing/virtual-clock.ts';
import { systemClock } from '../../time/system-clock.ts';
import { fingerprintOf } from './certificate-owner.ts';
import { checkLimits } from './checks.ts';
import type { Audience } from './inspection.ts';
import { openTlsMaterial } from './material.ts';

const root = await authority('root');
// `certs dev` in another folder makes a CA of the same name.
const other = await authority('root');
const intermediate = await authority('intermediate', { by: root });
const good = await signed('a', { by: root });

interface Setting extends Partial<Audience> {
  readonly chain?: readonly [Signed, ...Signed[]];
  /** Empty: there is no such file. */
  readonly trusted?: readonly Signed[];
  readonly nodesTrust?: readonly Signed[];
  readonly pins?: Readonly<Record<string, string>>;
}

async function opened(t: TestContext, setting: Setting = {}) {
  const { chain = [good], trusted = [root], nodesTrust = [], pins } = setting;
  const { mode = 'mtls', isForClients = false } = setting;
  const directory = temporaryDirectory(t);
  const [caFile, nodesCaFile] = [join(directory, 'ca.pem'), join(directory, 'nodes.pem')];
  const files = {
    certificateFile: join(directory, 'a.pem'),
    keyFile: join(directory, 'a.key'),
    ...(pins ? { pins } : trusted.length > 0 && { caFile }),
    ...(nodesTrust.length > 0 && { nodesCaFile }),
  };
  install(files, ...chain);
  writeFileSync(caFile, pemOf(...trusted));
  writeFileSync(nodesCaFile, pemOf(...nodesTrust));
  const clock = virtualClock({ wallMs: systemClock.wallMs() });
  const logged: string[] = [];
  const observer = ({ name }: { name: string }): void => void logged.push(name);
  const material = await openTlsMaterial(files, { mode, isForClients, clock, observer });
  t.after(() => material.close());
  if (!isForClients) material.checkOwner('a');
  let told: CertificateState | undefined;
  material.followState((state) => {
    told = state;
  });
  /** The problems once the files were looked at, as the follower knows them. */
  async function problems(): Promise<string> {
    for (let count = 0; count < 2; count++) {
      clock.advance(1_000);
      while (clock.timerCount === 0) await nextTurn();
    }
    return (told?.problems ?? []).map(({ kind, text }) => `${kind}: ${text}`).join('\n');
  }
  return {
    checks: material.checks,
    files,
    clock,
    logged,
    problems,
    renew(this: void, own: Signed, ...intermediates: Signed[]): Promise<string> {
      install(files, own, ...intermediates);
      return problems();
    },
    trust(this: void, authorities: readonly Signed[], file = caFile): Promise<string> {
      writeFileSync(file, pemOf(...authorities));
      return problems();
    },
  };
}

for (const isForClients of [false, true]) {
  const port = isForClients ? 'the HTTP port' : "the nodes' port";

  test(`each wrong renewal is a problem of ${port} until it is fixed`, async (t) => {
    const { renew, problems, files, logged } = await opened(t, { isForClients });
    const early = await authority('early', { by: root, fromDays: 1 });
    const mistakes: [RegExp, Signed, ...Signed[]][] = [
      [
        /^untrusted: .*a\.pem no longer leads to .*ca\.pem: .* has another key$/,
        await signed('a', { by: other }),
      ],
      [/^untrusted: .*"CN=intermediate" is missing$/, await signed('a', { by: intermediate })],
      [/^usage: .* server: INVALID_PURPOSE$/, await signed('a', { by: root, use: 'client' })],
      [/^unread: .* is not valid before/, await signed('a', { by: root, fromDays: 1 })],
      [/^unread: .* has expired/, await signed('a', { by: root, days: -1 })],
      [/^early: .*"CN=early" is not valid before/, await signed('a', { by: early }), early],
      [/^unread: .* is not the key of/, { ...good, privateKey: root.privateKey }],
      [
        isForClients ? /^names: .* no longer valid for a$/ : /^unread: .* not to this node/,
        await signed('b', { by: root }),
      ],
    ];
    for (const [expected, ...chain] of mistakes) {
      logged.length = 0;
      assert.match(await renew(...chain), expected);
      assert.match(await problems(), expected);
      const warnings = logged.filter((name) => name !== 'certificate-read');
      assert.match(warnings.join(), /^certificate-(not-read|unusable)$/);
      assert.equal(await renew(good), '');
    }
    writeFileSync(files.certificateFile, pemOf(good).slice(0, 200));
    assert.match(await problems(), /^unread: .* half a certificate/);
    assert.equal(await renew(await signed('a', { by: intermediate }), intermediate), '');
  });

  test(`a change of the CA by the manual is no problem of ${port}`, async (t) => {
    const { renew, trust } = await opened(t, { isForClients });
    assert.equal(await trust([root, other]), '');
    assert.equal(await renew(await signed('a', { by: other })), '');
    assert.equal(await trust([other]), '');
    assert.match(await trust([root]), /^untrusted/);
  });

  test(`${port} ends with the first of its signers, and not with an unused CA`, async (t) => {
    const short = await authority('short', { days: 3 });
    const link = await authority('link', { by: root, days: 5 });
    const cases: [Setting, string][] = [
      [{ trusted: [short, root] }, 'own a.pem false'],
      [
        { chain: [await signed('a', { by: short })], trusted: [short, root] },
        'authority ca.pem true',
      ],
      [{ chain: [await signed('a', { by: link }), link] }, 'intermediate a.pem true'],
    ];
    for (const [setting, expected] of cases) {
      const { checks, logged } = await opened(t, { ...setting, isForClients });
      const { role, file = '' } = checks.state().end ?? {};
      const isWarned = logged.includes('certificate-ends-soon');
      assert.equal(`${role} ${file.replace(/.*[/\\]/, '')} ${isWarned}`, expected);
    }
  });
}

test('a certificate for servers alone will do unless nodes call with it', async (t) => {
  const chain = [await signed('a', { by: root, use: 'server' })] as const;
  const problemsIn = async (setting: Setting) =>
    (await opened(t, { ...setting, chain })).problems();
  assert.match(await problemsIn({}), /^usage: .* client: INVALID_PURPOSE$/);
  assert.equal(await problemsIn({ mode: 'tls' }), '');
  assert.equal(await problemsIn({ isForClients: true }), '');
});

test("a node's CAs may be only those of its peers", async (t) => {
  for (const chain of [[good], [await signed('a', { by: intermediate }), intermediate]] as const)
    assert.equal(await (await opened(t, { chain, trusted: [other] })).problems(), '');
});

test('the HTTP port need not know its own CA', async (t) => {
  const chain = [await signed('a', { by: intermediate }), intermediate] as const;
  const { problems, renew } = await opened(t, { isForClients: true, chain, trusted: [other] });
  assert.equal(await problems(), '');
  const next = await authority('next', { by: root });
  assert.equal(await renew(await signed('a', { by: next }), next), '');
  assert.match(await renew(await signed('a', { by: next })), /^untrusted: .*"CN=next" is missing/);
  assert.equal(await renew(await signed('a', { by: root })), '');
  assert.match(await renew(await signed('a', { by: root, use: 'client' })), /^usage/);
});

test('the HTTP port may change to a public CA', async (t) => {
  if (nodeTls.setDefaultCACertificates === undefined) return t.skip('this Node.js cannot add one');
  const usual = nodeTls.getCACertificates();
  t.after(() => nodeTls.setDefaultCACertificates(usual));
  nodeTls.setDefaultCACertificates([pemOf(other)]);
  const { renew } = await opened(t, { isForClients: true });
  assert.equal(await renew(await signed('a', { by: other })), '');
  assert.match(await renew(await signed('a', {})), /^untrusted/);
});

test("an HTTP port without CAs goes by those of the nodes, and by any certificate's dates", async (t) => {
  const setting = { isForClients: true, mode: 'tls', trusted: [], nodesTrust: [root] } as const;
  const { renew, trust, files } = await opened(t, setting);
  assert.match(await renew(await signed('a', { by: other })), /^untrusted: .*nodes\.pem/);
  assert.equal(await trust([root, other], files.nodesCaFile), '');
  assert.match(await renew(await signed('a', { by: other, fromDays: 1 })), /^early/);
});

test('what the HTTP port has lost is told for a day, and what a node has lost permanently', async (t) => {
  for (const isForClients of [true, false]) {
    const { renew, problems, clock } = await opened(t, { isForClients });
    assert.match(await renew(await signed('a', { by: other })), /^untrusted/);
    clock.stall(checkLimits.clientLossMs);
    assert.equal((await problems()) === '', isForClients);
  }
});

test('a wildcard may take the place of a name', async (t) => {
  const named = (name: string) => signed('a', { by: root, dnsNames: [name] });
  const { renew } = await opened(t, { isForClients: true, chain: [await named('a.example.com')] });
  assert.equal(await renew(await named('*.example.com')), '');
});

function socketOf({ certificate }: Signed): nodeTls.TLSSocket {
  const getPeerCertificate = () => certificate.toLegacyObject();
  return Object.assign(new EventEmitter(), { getPeerCertificate }) as unknown as nodeTls.TLSSocket;
}

test('the CA of a caller counts while its connection is open', async (t) => {
  const short = await authority('short', { days: 3 });
  const { checks, trust, problems } = await opened(t, { trusted: [root, short] });
  const client = await signed('job', { by: short, use: 'client', dnsNames: [] });
  const [first, second] = [socketOf(client), socketOf(client)];
  checks.noteCaller(socketOf(await signed('b', { by: short })));
  assert.equal(checks.state().othersEnd?.subject, '"CN=root"');
  for (const socket of [first, second]) checks.noteCaller(socket);
  assert.equal(checks.state().othersEnd?.subject, '"CN=short"');
  first.emit('close');
  assert.match(await trust([root]), /^caller: .* certificate of CN=job leads to no CA/);
  second.emit('close');
  assert.equal(await problems(), '');
});

test('only so many callers are kept, and fewer are named', async (t) => {
  const { checks, trust } = await opened(t, { trusted: [root, other] });
  const sockets = [];
  for (let count = 0; count <= checkLimits.callersMax; count++) {
    const fingerprint256 = String(count);
    const shown = { raw: good.certificate.raw, fingerprint256 };
    const socket = Object.assign(new EventEmitter(), { getPeerCertificate: () => shown });
    checks.noteCaller(socket as unknown as nodeTls.TLSSocket);
    sockets.push(socket);
  }
  assert.equal(sockets.at(-1)?.listenerCount('close'), 0);
  assert.equal((await trust([other])).match(/^caller/gm)?.length, checkLimits.namedCallersMax);
});

test("a peer's chain is judged by this node's CAs or pins", async (t) => {
  const { checks } = await opened(t);
  const kindOf = (...chain: Signed[]) => checks.judgePeer('b', pemOf(...chain)).problem?.kind;
  const b = await signed('b', { by: intermediate });
  assert.equal(kindOf(b, intermediate), undefined);
  assert.equal(kindOf(b), 'untrusted');
  assert.equal(kindOf(await signed('b', { by: other }), other), 'untrusted');
  assert.equal(
    kindOf(b, ...Array<Signed>(checkLimits.chainLengthMax).fill(b), intermediate),
    'untrusted',
  );
  assert.equal(kindOf(good), 'names');
  assert.equal(kindOf(await signed('b', { by: root, fromDays: 1 })), 'early');
  assert.equal(kindOf(), 'untrusted');
  const pinning = await opened(t, { pins: { b: fingerprintOf(b.certificate) } });
  assert.equal(pinning.checks.judgePeer('b', pemOf(b)).problem, undefined);
  assert.match(pinning.checks.judgePeer('c', pemOf(b)).problem?.text ?? '', /not in pins for c/);
  assert.equal(pinning.checks.state().end, undefined);
});

test('peers get no key that shares the file of the certificate', async (t) => {
  const { files, problems, checks, clock } = await opened(t);
  writeFileSync(files.certificateFile, keyOf(good) + pemOf(good));
  assert.equal(await problems(), '');
  assert.equal(checks.shownChain(), pemOf(good));
  assert.ok((checks.state().end?.endsAtMs ?? 0) > clock.wallMs() + 364 * dayMs);
});
