// Where the objects of `s3://bucket/path` are: at Amazon in a region, or at another endpoint. What
// the options leave open comes from the usual variables, and from nowhere else.

import { invalidOption } from '../../base/errors.ts';
import { type BackupAccess, isEndpoint, isRegion } from '../../ports/backup-store.ts';

export type Environment = Readonly<Record<string, string | undefined>>;

export interface S3Address {
  /** The URL of the bucket, with a slash at its end. */
  readonly bucketUrl: string;
  readonly bucket: string;
  /** Precedes the name of each object: empty, or with a slash at its end. */
  readonly path: string;
  readonly region: string;
}

/** S3's keys have up to 1,024 bytes, of which a name takes 200. */
const pathBytesMax = 800;

/**
 * No message shows the location, because people put secret keys into it.
 *
 * @throws INVALID_OPTION
 */
export function addressOf(
  { location, option }: { readonly location: string; readonly option: string },
  access: BackupAccess,
  environment: Environment,
): S3Address {
  const [bucket = '', ...folders] = location.slice('s3://'.length).replace(/\/$/, '').split('/');
  const path = folders.map((folder) => `${folder}/`).join('');
  const flaw = flawOf(bucket, path);
  if (flaw !== undefined) throw invalidOption(option, flaw);
  const variable = (names: string[], isValid: typeof isRegion, example: string) => {
    const name = names.find((each) => environment[each]);
    if (name === undefined || isValid(environment[name])) return name && environment[name];
    throw invalidOption(option, `is in S3, but ${name} is not valid; write it like ${example}`);
  };
  const region =
    access.region ??
    variable(['AWS_REGION', 'AWS_DEFAULT_REGION'], isRegion, 'eu-west-1') ??
    'us-east-1';
  const endpoint =
    access.endpoint ??
    variable(['AWS_ENDPOINT_URL_S3', 'AWS_ENDPOINT_URL'], isEndpoint, 'https://s3.example.com');
  return { bucketUrl: bucketUrlOf(bucket, region, endpoint), bucket, path, region };
}

function flawOf(bucket: string, path: string): string | undefined {
  if (/[@:]/.test(bucket) || path.includes('?'))
    return 'has more than s3://bucket/path; give the address of the server in AWS_ENDPOINT_URL, and the keys in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY';
  if (!/^[a-z0-9][\w.-]{1,253}[a-z0-9]$/i.test(bucket))
    return 'has no valid name of a bucket; write s3://bucket/path';
  if (bucket.endsWith('--x-s3'))
    return 'names a directory bucket, which does not list objects in order; use a general purpose bucket';
  // URLs and servers would read these as other paths.
  if (/(?:^|\/)\.{0,2}\/|[\p{Cc}\\]/u.test(path) || !path.isWellFormed())
    return 'has a path with "//", ".", "..", a backslash or a control character; choose a plain path';
  if (Buffer.byteLength(path) > pathBytesMax)
    return `has a path of more than ${pathBytesMax} bytes; choose a shorter one`;
  return undefined;
}

/** The domains of Amazon's separate clouds, by the beginning of a region's name. */
const domains: readonly (readonly [prefix: string, domain: string])[] = [
  ['cn-', 'amazonaws.com.cn'],
  ['eusc-', 'amazonaws.eu'],
  ['eu-isoe-', 'cloud.adc-e.uk'],
  ['us-iso-', 'c2s.ic.gov'],
  ['us-isob-', 'sc2s.sgov.gov'],
  ['us-isof-', 'csp.hci.ic.gov'],
];

function bucketUrlOf(bucket: string, region: string, endpoint: string | undefined): string {
  if (endpoint !== undefined) return `${new URL(endpoint).href.replace(/\/+$/, '')}/${bucket}/`;
  const domain = domains.find(([prefix]) => region.startsWith(prefix))?.[1] ?? 'amazonaws.com';
  const host = `s3.${region}.${domain}`;
  // Amazon's certificates cover only one DNS label before `host`. So a bucket whose name is no such
  // label, for example because it has a dot, goes into the path.
  const isLabel = /^[a-z0-9-]{3,63}$/.test(bucket);
  return isLabel ? `https://${bucket}.${host}/` : `https://${host}/${bucket}/`;
}
