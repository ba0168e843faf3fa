// Parses S3's responses: pages of a listing, and errors, which are turned into advice. Both are
// flat XML.

import { MalformedBytesError } from '../../base/bytes.ts';
import { shownJson } from '../../base/shown-json.ts';
import { durationText } from '../../base/wording.ts';
import type { S3Address } from './s3-address.ts';

export interface S3Answer {
  readonly status: number;
  readonly headers: Readonly<Record<string, string | string[] | undefined>>;
  readonly body: Buffer;
}

export interface S3Listing {
  readonly keys: readonly string[];
  /** Present if there are more pages. */
  readonly token: string | undefined;
}

/** @throws MalformedBytesError S3 may send status 200 with XML that is not valid */
export function parseListing(xml: string): S3Listing {
  const [truncated] = textsOf(xml, 'IsTruncated');
  const [token] = textsOf(xml, 'NextContinuationToken');
  const keys = textsOf(xml, 'Key');
  const isWhole =
    xml.trimEnd().endsWith('</ListBucketResult>') &&
    keys.length === xml.split('</Contents>').length - 1;
  if (isWhole && truncated === 'false') return { keys, token: undefined };
  if (isWhole && truncated === 'true' && token) return { keys, token };
  throw new MalformedBytesError(
    'its answer is not a whole listing; check that the endpoint is that of an S3 API',
  );
}

/** S3's name for a refusal, such as `NoSuchKey`. */
export function codeOf({ body }: S3Answer): string | undefined {
  return textsOf(body.toString(), 'Code')[0];
}

/** Whether the same request may succeed a moment later. */
export function isTransientFailure(answer: S3Answer): boolean {
  // 409 is a conflict with a concurrent write. The codes mean that the body was damaged on its way,
  // or that KMS is busy.
  return (
    [408, 409, 429, 500, 502, 503, 504].includes(answer.status) ||
    /^(?:RequestTimeout|BadDigest|IncompleteBody|(?:KMS\.)?ThrottlingException)$/.test(
      codeOf(answer) ?? '',
    )
  );
}

/** The codes for a session token that is wrong or has expired. */
const tokenRefusal = /^(?:ExpiredToken(?:Exception)?|InvalidToken(?:Id)?|TokenRefreshRequired)$/;

/** Whether temporary keys are no longer good. Some stores call expired keys unknown. */
export function refusesKeys(answer: S3Answer): boolean {
  const code = codeOf(answer) ?? '';
  return tokenRefusal.test(code) || code === 'InvalidAccessKeyId';
}

const roleAdvice =
  "it refuses the keys of the role, also after a renewal: check this host's clock, the source of the keys, and for a store other than Amazon S3, AWS_ENDPOINT_URL";

/**
 * What has happened, the store's own reason, and what to do. It shows only chosen fields of the
 * body, because others may echo the request with its secrets.
 */
export function refusalText(
  answer: S3Answer,
  address: S3Address,
  nowMs: number,
  hasRole = false,
): string {
  const code = codeOf(answer) ?? '';
  const what = `it has answered ${answer.status}${/^[\w.]{1,64}$/.test(code) ? ` ${code}` : ''}`;
  // Google names a missing right in `Details`.
  const reasons = ['Message', 'Details'].flatMap(
    (name) => textsOf(answer.body.toString(), name)[0] || [],
  );
  const said = reasons.length === 0 ? what : `${what}: ${shownJson(reasons.join(' '), 8_192)}`;
  const advice = hasRole && refusesKeys(answer) ? roleAdvice : adviceFor(answer, address, nowMs);
  if (advice !== undefined) return `${said}; ${advice}`;
  if (reasons.length > 0 || isTransientFailure(answer)) return said;
  return `${what}; check that the endpoint is that of an S3 API`;
}

function adviceFor(answer: S3Answer, address: S3Address, nowMs: number): string | undefined {
  const { status, headers, body } = answer;
  const region = textsOf(body.toString(), 'Region')[0] ?? headers['x-amz-bucket-region'];
  const isMisplaced = [301, 307, 400].includes(status) && region !== address.region;
  if (isMisplaced && typeof region === 'string' && /^[\w-]{1,64}$/.test(region))
    return `the bucket is in the region ${region}, not in ${address.region}: set AWS_REGION=${region}`;
  if (status >= 300 && status < 400)
    return 'redirects are not followed: set AWS_REGION or AWS_ENDPOINT_URL to where the bucket is';
  if (status === 413) return 'let any proxy before the store take bodies of 65 MiB';
  if (status === 407) return 'the proxy wants a user and a password: put them into its URL';
  if (tokenRefusal.test(codeOf(answer) ?? ''))
    return 'the session token is wrong or has expired: renew AWS_SESSION_TOKEN, or give the option credentials a function that renews it';
  switch (codeOf(answer)) {
    case 'NoSuchBucket':
      return `create the bucket ${address.bucket}, or correct its name`;
    case 'InvalidAccessKeyId':
      return 'it does not know the access key: check AWS_ACCESS_KEY_ID, and for a store other than Amazon S3, AWS_ENDPOINT_URL';
    case 'SignatureDoesNotMatch':
      return 'the secret does not belong to the access key, or a proxy changes requests: check AWS_SECRET_ACCESS_KEY';
    case 'RequestTimeTooSkewed': {
      const aheadMs = nowMs - Date.parse(String(headers.date));
      const by = Number.isNaN(aheadMs) ? '' : ` by ${durationText(Math.abs(aheadMs))}`;
      return `the clocks of this host and of the store differ${by}: set the one that is wrong`;
    }
    case 'AccessDenied':
      return 'allow the keys any right that it names. They always need s3:ListBucket and s3:GetObject, and on a node s3:PutObject and s3:DeleteObject. If the bucket demands server-side encryption, set sse (--backup-sse)';
    case 'InvalidObjectState':
      return 'the object is archived: restore it in the bucket, and let no lifecycle rule archive objects that the backup still keeps';
    case 'NotImplemented':
      return 'a backup needs a store with ListObjectsV2 and conditional writes (If-None-Match): upgrade it, or use another';
    default:
      return undefined;
  }
}

const entities: Readonly<Record<string, string>> = {
  amp: '&',
  lt: '<',
  gt: '>',
  quot: '"',
  apos: "'",
};

/** The texts of all elements with this name. */
function textsOf(xml: string, name: string): string[] {
  return Array.from(xml.matchAll(new RegExp(`<${name}>([^<]*)</${name}>`, 'g')), ([, text = '']) =>
    text.replace(
      /&(?:(amp|lt|gt|quot|apos)|#(\d{1,7}|x[\da-fA-F]{1,6}));/g,
      (all, word: string, digits: string) => {
        const point = Number(`0${digits}`);
        return entities[word] ?? (point <= 0x10_ffff ? String.fromCodePoint(point) : all);
      },
    ),
  );
}
