// Sends a request to S3, and retries it after a transient failure. Requests go to the
// bucket's URL alone: no redirect is followed.

import * as http from 'node:http';
import * as https from 'node:https';
import { MalformedBytesError } from '../../base/bytes.ts';
import { KommanderError } from '../../base/errors.ts';
import { seededRandom } from '../../base/random.ts';
import { sleep } from '../../base/sleep.ts';
import { errorCodeOf, messageOf } from '../../base/thrown.ts';
import { type S3Credentials, storedBytesMax } from '../../ports/backup-store.ts';
import type { Clock } from '../../ports/clock.ts';
import { backoffMs } from '../../ports/pauses.ts';
import { drawSeed } from '../../time/seed.ts';
import type { S3Address } from './s3-address.ts';
import { isTransientFailure, refusalText, refusesKeys, type S3Answer } from './s3-answers.ts';
import { sharedLookup } from './s3-lookups.ts';
import type { Role } from './s3-roles.ts';
import { type Dialect, signed } from './s3-signature.ts';

/** Attempts of one request. */
export const attemptsMax = 4;
/**
 * The longest error text. It must fit the store's own reason, which may name a user, a right and a
 * resource.
 */
const reasonLengthMax = 1_000;
const pauses = { msMin: 100, msMax: 1_000 } as const;

export interface S3Link {
  readonly address: S3Address;
  readonly clock: Clock;
  /** An attempt is given up when its connection is silent for so long. */
  readonly silenceMsMax: number;
  credentials(): Promise<S3Credentials>;
  /** Present if the keys are those of a role. */
  readonly role: Role | undefined;
}

export interface S3Request<Result> {
  readonly method: 'GET' | 'PUT' | 'DELETE';
  /** Follows the URL of the bucket, and is encoded. */
  readonly target: string;
  /** Written only if no object has that name yet. */
  readonly body?: Uint8Array;
  /** Besides those of the condition, the checksum and the signature. */
  readonly headers?: Readonly<Record<string, string>>;
  /** Only for a write. Default: `amazon`. */
  readonly dialect?: Dialect;
  readonly signal: AbortSignal;
  /**
   * @returns undefined if the answer is a refusal
   * @throws MalformedBytesError the request is retried
   */
  read(answer: S3Answer): Result | undefined;
}

/** @throws BACKUP_STORE_FAILED, which says what to do, and shows no secret */
export async function requestS3<Result>(link: S3Link, request: S3Request<Result>): Promise<Result> {
  const { address, clock, role } = link;
  const { signal } = request;
  for (let count = 1; ; count++) {
    signal.throwIfAborted();
    const credentials = await link.credentials();
    let problem: string;
    let status: number | undefined;
    try {
      const answer = await send(link, request, credentials);
      const result = request.read(answer);
      if (result !== undefined) return result;
      problem = refusalText(answer, address, clock.wallMs(), role !== undefined);
      // If this host's clock is behind, keys expire before their renewal is due.
      const getsNewKeys = refusesKeys(answer) && role?.discard(credentials);
      if (!getsNewKeys && !isTransientFailure(answer)) status = answer.status;
    } catch (error) {
      signal.throwIfAborted();
      problem = error instanceof MalformedBytesError ? error.message : connectionText(error);
    }
    if (status !== undefined || count === attemptsMax) {
      for (const secret of [credentials.secretAccessKey, credentials.sessionToken])
        if (secret) problem = problem.replaceAll(secret, '…');
      throw s3Failure(address, problem.slice(0, reasonLengthMax), status);
    }
    // On the command line, there may be nothing else to keep the process alive during the pause.
    const alive = clock.keepAlive?.();
    await sleep(clock, backoffMs(seededRandom(drawSeed()), count, pauses), signal);
    alive?.cancel();
  }
}

/** @param status the HTTP status, if the refusal is permanent */
export function s3Failure(address: S3Address, reason: string, status?: number): KommanderError {
  const { bucketUrl, bucket, path } = address;
  return new KommanderError(
    `the store of the backup, s3://${bucket}/${path} at ${new URL(bucketUrl).host}, has failed: ${reason}`,
    { code: 'BACKUP_STORE_FAILED', details: { reason, status } },
  );
}

async function send(
  { address, clock, silenceMsMax }: S3Link,
  { method, target, body, headers: more = {}, dialect = 'amazon', signal }: S3Request<unknown>,
  credentials: S3Credentials,
): Promise<S3Answer> {
  const { bucketUrl, region } = address;
  const timeMs = clock.wallMs();
  const unsigned = { method, url: bucketUrl + target, body, headers: more, region, timeMs };
  const { url, headers } = await signed(dialect, unsigned, credentials);
  const { promise, resolve, reject } = Promise.withResolvers<S3Answer>();
  const sent = (url.protocol === 'https:' ? https : http).request(url, {
    method,
    signal,
    lookup: sharedLookup,
    timeout: silenceMsMax,
    headers: { ...headers, ...(body && { 'content-length': body.byteLength }) },
  });
  const fail = (error: unknown): void => {
    reject(error);
    sent.destroy();
  };
  sent.on('error', fail);
  sent.on('timeout', () => fail(new Error(`it was silent for ${silenceMsMax} ms`)));
  sent.on('response', (response) => {
    const pieces: Buffer[] = [];
    let byteCount = 0;
    response.on('error', fail);
    response.on('data', (piece: Buffer) => {
      pieces.push(piece);
      byteCount += piece.byteLength;
      if (byteCount > storedBytesMax)
        fail(new MalformedBytesError(`its answer has more than ${storedBytesMax} bytes`));
    });
    response.on('end', () => {
      const { statusCode: status = 0, headers } = response;
      resolve({ status, headers, body: Buffer.concat(pieces) });
      // A refusal may come before the body is sent, and the store may never read the rest.
      if (!sent.writableFinished) sent.destroy();
    });
  });
  sent.end(body);
  return promise;
}

function connectionText(error: unknown): string {
  const code = errorCodeOf(error) ?? '';
  const what = messageOf(error).trim() || code;
  if (/CERT|SIGNATURE/.test(code))
    return `${what}; if a private CA has signed its certificate, name that in NODE_EXTRA_CA_CERTS`;
  if (code === 'EPROTO' || code.startsWith('ERR_SSL'))
    return 'it does not speak TLS; check whether the endpoint begins with http://';
  return `${what}; check the endpoint, the region and the network, and for a proxy NODE_USE_ENV_PROXY`;
}
