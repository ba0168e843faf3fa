// Certificates for trying mutual TLS, read back with what Node.js knows of them.

import assert from 'node:assert/strict';
import { createPrivateKey, X509Certificate } from 'node:crypto';
import { readFileSync, rmSync, statSync, symlinkSync, unlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { lacks } from '../../../test/support/needs.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { systemClock } from '../../time/system-clock.ts';
import { type CertificateOrder, writeCertificates } from './certificates.ts';

function certificateIn(directory: string, name: string): X509Certificate {
  return new X509Certificate(readFileSync(path.join(directory, `${name}.pem`)));
}

const hosts = ['127.0.0.1', '::1', 'localhost'];

test('every node gets a certificate of the CA with its id, its hosts and a key of its own (slow)', async (t) => {
  const directory = temporaryDirectory(t);
  const nodes = ['a', 'b_2.c'];
  const nowMs = Date.UTC(2026, 0, 1);
  const clock = { wallMs: () => nowMs };
  const written = await writeCertificates({ directory, nodes, hosts, days: 30, clock });
  assert.deepEqual(
    written.map(({ name, isKept }) => [name, isKept]),
    ['ca', ...nodes, 'client'].map((name) => [name, false]),
  );
  const authority = certificateIn(directory, 'ca');
  assert.ok(authority.ca);
  assert.ok(authority.verify(authority.publicKey));
  for (const node of nodes) {
    const certificate = certificateIn(directory, node);
    assert.ok(certificate.checkIssued(authority));
    assert.ok(certificate.verify(authority.publicKey));
    assert.ok(!certificate.ca);
    assert.equal(
      certificate.subjectAltName,
      `DNS:${node}, DNS:localhost, IP Address:127.0.0.1, IP Address:0:0:0:0:0:0:0:1, URI:urn:kommander:node:${node}`,
    );
    const keyFile = path.join(directory, `${node}.key`);
    assert.ok(certificate.checkPrivateKey(createPrivateKey(readFileSync(keyFile))));
    assert.equal(statSync(keyFile).mode & 0o777, 0o600);
    assert.equal(certificate.validToDate.getTime(), nowMs + 30 * 86_400_000);
  }
  assert.equal(statSync(path.join(directory, 'ca.key')).mode & 0o777, 0o600);
  assert.notEqual(certificateIn(directory, 'a').serialNumber, authority.serialNumber);
  // This certificate does not belong to any node.
  assert.equal(
    certificateIn(directory, 'client').subjectAltName,
    'URI:urn:kommander:client:client',
  );
});

test('what is there is kept, and its CA signs what is missing (slow)', async (t) => {
  const directory = temporaryDirectory(t);
  await writeCertificates({ directory, nodes: ['a'], hosts });
  const before = ['ca.pem', 'ca.key', 'a.pem', 'a.key', 'client.pem', 'client.key'].map((file) => [
    path.join(directory, file),
    readFileSync(path.join(directory, file), 'utf8'),
  ]);
  const written = await writeCertificates({ directory, nodes: ['a', 'b'], hosts });
  assert.deepEqual(
    written.filter(({ isKept }) => !isKept).map(({ name }) => name),
    ['b'],
  );
  for (const [file = '', text] of before) assert.equal(readFileSync(file, 'utf8'), text);
  assert.ok(certificateIn(directory, 'b').verify(certificateIn(directory, 'ca').publicKey));
});

test('a host that is the id of a node is in the certificate of no other node', async (t) => {
  const directory = temporaryDirectory(t);
  await writeCertificates({ directory, nodes: ['a', 'b'], hosts: ['a', 'b', 'host'] });
  await writeCertificates({ directory, nodes: ['c'], hosts: ['a', 'b', 'c', 'host'] });
  for (const node of ['a', 'b', 'c']) {
    assert.equal(
      certificateIn(directory, node).subjectAltName,
      `DNS:${node}, DNS:host, URI:urn:kommander:node:${node}`,
    );
  }
});

test('a certificate that has expired is not kept as if it were good', async (t) => {
  const directory = temporaryDirectory(t);
  const order = { directory, nodes: ['a'], hosts: [], days: 1 };
  const clock = { wallMs: () => systemClock.wallMs() - 2 * 86_400_000 };
  await writeCertificates({ ...order, clock });
  await assert.rejects(writeCertificates(order), {
    code: 'INVALID_OPTION',
    message: /a\.pem has expired: remove a\.pem and a\.key/,
  });
});

test('no node gets an id that is a host in the certificate of another node', async (t) => {
  const directory = temporaryDirectory(t);
  await writeCertificates({ directory, nodes: ['a'], hosts: ['b', 'host'] });
  writeFileSync(path.join(directory, 'other.pem'), 'something else');
  await assert.rejects(writeCertificates({ directory, nodes: ['c', 'b'], hosts: [] }), {
    code: 'INVALID_OPTION',
    message: /a\.pem has the host b, so node a could act as node b/,
  });
  await writeCertificates({ directory, nodes: ['c'], hosts: [] });
});

test('a bad value and files that do not fit together are refused by name', async (t) => {
  const directory = temporaryDirectory(t);
  const order: CertificateOrder = { directory, nodes: ['a'], hosts };
  async function refused(changes: Partial<CertificateOrder>, message: RegExp): Promise<void> {
    await assert.rejects(writeCertificates({ ...order, ...changes }), {
      code: 'INVALID_OPTION',
      message,
    });
  }
  await refused({ nodes: [] }, /--nodes: names no node/);
  await refused({ nodes: ['a/b'] }, /"a\/b" is not a node id/);
  await refused({ nodes: ['ca'] }, /another id/);
  await refused({ hosts: ['a b'] }, /--hosts: "a b" is not a host name/);
  await refused({ hosts: ['300.1.1.1'] }, /--hosts/);
  await refused({ days: 0 }, /--days: 0 is no/);
  await refused({ directory: path.join(import.meta.filename, 'x') }, /--out: .* cannot be used/);

  await writeCertificates(order);
  const key = path.join(directory, 'a.key');
  const keyText = readFileSync(key, 'utf8');
  writeFileSync(key, readFileSync(path.join(directory, 'client.key')));
  await refused({}, /a\.key is not the key of .*a\.pem/);
  writeFileSync(key, 'no key');
  await refused({}, /is damaged/);
  rmSync(key);
  await refused({}, /a\.pem exists without .*a\.key/);
  writeFileSync(key, keyText);
  for (const file of ['ca.pem', 'ca.key']) rmSync(path.join(directory, file));
  await refused({}, /a\.pem was not signed by/);
});

test('what could not be written is written by the next try', {
  skip: lacks('symbolic links'),
}, async (t) => {
  const directory = temporaryDirectory(t);
  const order: CertificateOrder = { directory, nodes: ['a'], hosts };
  const obstacle = path.join(directory, 'ca.pem');
  symlinkSync(path.join(directory, 'nowhere'), obstacle);
  await assert.rejects(writeCertificates(order), { code: 'INVALID_OPTION' });
  unlinkSync(obstacle);
  await writeCertificates(order);
  assert.ok(certificateIn(directory, 'a').verify(certificateIn(directory, 'ca').publicKey));
});
