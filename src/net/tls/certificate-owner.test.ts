// Which node a certificate belongs to.

import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { writeSelfSigned } from '../../../test/support/certificates.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { belongsTo, fingerprintOf, ownerNames, pinnedKeys } from './certificate-owner.ts';

async function certificateOf(
  t: TestContext,
  name: string,
  dnsNames: readonly string[],
): Promise<X509Certificate> {
  const directory = temporaryDirectory(t);
  const { certificateFile } = await writeSelfSigned(directory, name, { dnsNames });
  return new X509Certificate(readFileSync(certificateFile));
}

test('a certificate belongs to the node whose id is exactly one of its names', async (t) => {
  const certificate = await certificateOf(t, 'subject', ['a', 'b.example', '*.c']);
  for (const node of ['a', 'b.example']) assert.ok(belongsTo(certificate, node, undefined), node);
  for (const node of ['A', 'b', 'example', 'x.c', 'subject', '']) {
    assert.ok(!belongsTo(certificate, node, undefined), node);
  }
  assert.deepEqual(ownerNames(certificate, undefined), ['a', 'b.example', '*.c']);
});

test('a name with a separator in it is one name', async (t) => {
  const certificate = await certificateOf(t, 'a', ['x, DNS:b', 'y", DNS:c, "', 'DNS:d']);
  for (const node of ['b', 'c', 'd', 'a'])
    assert.ok(!belongsTo(certificate, node, undefined), node);
});

test('with pinned keys the names are ignored', async (t) => {
  const certificate = await certificateOf(t, 'a', ['a']);
  const pins = { b: ['sha256/other', fingerprintOf(certificate)], c: fingerprintOf(certificate) };
  const pinned = pinnedKeys({ certificateFile: '', keyFile: '', pins });
  assert.ok(!belongsTo(certificate, 'a', pinned));
  assert.ok(belongsTo(certificate, 'b', pinned));
  assert.ok(belongsTo(certificate, 'c', pinned));
  assert.deepEqual(ownerNames(certificate, pinned), ['b', 'c']);
});

test('a certificate without names is shown by its subject, and one with many names by some of them', async (t) => {
  const nameless = await certificateOf(t, 'somebody', []);
  assert.deepEqual(ownerNames(nameless, undefined), ['CN=somebody']);
  const many = await certificateOf(
    t,
    'a',
    Array.from({ length: 100 }, (_, at) => `n${at}`),
  );
  assert.equal(ownerNames(many, undefined).length, 8);
});
