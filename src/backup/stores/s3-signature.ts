// Signs a request for Amazon's API or for Google's. Google Cloud Storage takes Amazon's signature
// too, but it writes conditionally only for a header of its own, and refuses a request that has
// both `x-amz-` and `x-goog-` headers. So a write to it needs Google's form of the signature.
//
// `aws4fetch` makes Amazon's signature, because the AWS client has 22 MB. It cannot make Google's:
// https://cloud.google.com/storage/docs/authentication/signatures

import { createHash, createHmac } from 'node:crypto';
import { AwsV4Signer } from 'aws4fetch';
import { assert } from '../../base/assert.ts';
import type { S3Credentials } from '../../ports/backup-store.ts';

/** Which vendor's header makes a write conditional on the object not existing yet. */
export type Dialect = 'amazon' | 'google';

/** What a signature covers. */
export interface Unsigned {
  readonly method: 'GET' | 'PUT' | 'DELETE';
  /** Its path and query are encoded. */
  readonly url: string;
  /** Written only if the name is free. */
  readonly body: Uint8Array | undefined;
  /** Further headers, for Amazon's API alone. */
  readonly headers?: Readonly<Record<string, string>>;
  readonly region: string;
  /** Milliseconds since 1970. */
  readonly timeMs: number;
}

/** A request as it is sent. */
export interface Signed {
  readonly url: URL;
  readonly headers: Readonly<Record<string, string>>;
}

/** Adds the condition of a write, a checksum of its body, and the signature. */
export async function signed(
  dialect: Dialect,
  request: Unsigned,
  credentials: S3Credentials,
): Promise<Signed> {
  if (dialect === 'google') return signedForGoogle(request, credentials);
  const { method, body, region, timeMs } = request;
  const { accessKeyId, secretAccessKey, sessionToken = '' } = credentials;
  const { url, headers } = await new AwsV4Signer({
    accessKeyId,
    secretAccessKey,
    sessionToken,
    service: 's3',
    region,
    method,
    url: request.url,
    datetime: basicTime(timeMs),
    // The signature covers the MD5, and so the body, which needs no second hash.
    headers: {
      ...request.headers,
      ...(body && { 'if-none-match': '*', 'content-md5': md5Of(body) }),
    },
  }).sign();
  return { url, headers: Object.fromEntries(headers) };
}

function signedForGoogle(request: Unsigned, credentials: S3Credentials): Signed {
  const { method, body, timeMs } = request;
  const url = new URL(request.url);
  assert(body !== undefined, 'only a write needs this signature');
  assert(url.search === '', 'a write has no query');
  const time = basicTime(timeMs);
  const bodyHash = sha256Of(body);
  // In alphabetical order, as the signature needs them. No object has generation 0, so asking for
  // that generation means that the name must be free.
  const headers = {
    'content-md5': md5Of(body),
    host: url.host,
    'x-goog-content-sha256': bodyHash,
    'x-goog-date': time,
    'x-goog-if-generation-match': '0',
  };
  const names = Object.keys(headers).join(';');
  const lines = Object.entries(headers).map(([name, value]) => `${name}:${value}`);
  const canonical = [method, url.pathname, '', ...lines, '', names, bodyHash].join('\n');
  const algorithm = 'GOOG4-HMAC-SHA256';
  const scope = [time.slice(0, 8), 'auto', 'storage', 'goog4_request'];
  const key = scope.reduce(hmacOf, Buffer.from(`GOOG4${credentials.secretAccessKey}`));
  const text = [algorithm, time, scope.join('/'), sha256Of(canonical)].join('\n');
  const signature = hmacOf(key, text).toString('hex');
  const credential = [credentials.accessKeyId, ...scope].join('/');
  const authorization = `${algorithm} Credential=${credential}, SignedHeaders=${names}, Signature=${signature}`;
  return { url, headers: { ...headers, authorization } };
}

/** As `20261226T140300Z`. */
function basicTime(timeMs: number): string {
  return new Date(timeMs).toISOString().replace(/[:-]|\.\d+/g, '');
}

function md5Of(body: Uint8Array): string {
  return createHash('md5').update(body).digest('base64');
}

function sha256Of(content: Uint8Array | string): string {
  return createHash('sha256').update(content).digest('hex');
}

function hmacOf(key: Buffer, text: string): Buffer {
  return createHmac('sha256', key).update(text).digest();
}
