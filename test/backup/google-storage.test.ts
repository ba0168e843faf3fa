// The S3 adapter against a stand-in for Google Cloud Storage on loopback, which follows Google's
// documentation: https://cloud.google.com/storage/docs/request-preconditions and
// https://cloud.google.com/storage/docs/authentication/signatures. Google itself is never called.

import assert from 'node:assert/strict';
import { createHash, createHmac } from 'node:crypto';
import type { IncomingMessage } from 'node:http';
import { describe, test } from 'node:test';
import { s3Store } from '../../src/backup/stores/s3.ts';
import type { BackupStore } from '../../src/ports/backup-store.ts';
import { backupStoreContract } from '../../src/testing/contracts/backup-store.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { type Served, s3Bucket, s3Keys, simpleS3 } from '../support/s3-servers.ts';

const sha256 = (content: string | Buffer): string =>
  createHash('sha256').update(content).digest('hex');
const hmac = (key: string | Buffer, text: string): Buffer =>
  createHmac('sha256', key).update(text).digest();

/** Computes the signature from the request as it has arrived. */
function hasGoogleSignature({ method, url, headers }: IncomingMessage, body: Buffer): boolean {
  const form =
    /^GOOG4-HMAC-SHA256 Credential=([^/]+)\/((\d{8})\/(\w+)\/storage\/goog4_request), SignedHeaders=(\S+), Signature=(\w+)$/;
  const [, id, scope, date = '', location = '', list = '', signature] =
    form.exec(headers.authorization ?? '') ?? [];
  const names = list.split(';').sort();
  const own = Object.keys(headers).filter((name) => name.startsWith('x-goog-'));
  if (id !== s3Keys.accessKeyId || !['host', ...own].every((name) => names.includes(name)))
    return false;
  const signedHeaders = names.map((name) => `${name}:${String(headers[name])}\n`).join('');
  const request = `${method}\n${url}\n\n${signedHeaders}\n${names.join(';')}\n${sha256(body)}`;
  const text = `GOOG4-HMAC-SHA256\n${String(headers['x-goog-date'])}\n${scope}\n${sha256(request)}`;
  const ofDate = hmac(`GOOG4${s3Keys.secretAccessKey}`, date);
  const key = hmac(hmac(hmac(ofDate, location), 'storage'), 'goog4_request');
  return hmac(key, text).toString('hex') === signature;
}

/** `If-None-Match` applies only to reads, and a request may not have headers of both companies. */
function googleStorage(): Promise<Served> {
  return simpleS3((incoming, body, isTaken) => {
    const names = Object.keys(incoming.headers);
    if (!names.some((name) => name.startsWith('x-goog-'))) return 200;
    if (names.some((name) => name.startsWith('x-amz-'))) return 400;
    if (!hasGoogleSignature(incoming, body)) return 403;
    return isTaken && incoming.headers['x-goog-if-generation-match'] === '0' ? 412 : 200;
  });
}

function storeAt({ endpoint }: Served, credentials = s3Keys): BackupStore {
  const access = { endpoint, credentials: () => credentials };
  return s3Store(
    { location: `s3://${s3Bucket}/shop`, option: 'to', access, clock: systemClock },
    {},
  );
}

describe('Google Cloud Storage', () => {
  backupStoreContract({ test }, async () => {
    const server = await googleStorage();
    const dispose = async (): Promise<void> => server[Symbol.asyncDispose]();
    return { store: storeAt(server), other: storeAt(server), dispose };
  });

  test('nothing is written without a condition if the signature is refused', async () => {
    await using server = await googleStorage();
    const call = { signal: new AbortController().signal };
    const store = storeAt(server, { ...s3Keys, secretAccessKey: 'another' });
    await assert.rejects(store.putIfAbsent('a', Buffer.of(1), call), {
      code: 'BACKUP_STORE_FAILED',
    });
    assert.equal(await store.get('a', call), undefined);
  });
});
