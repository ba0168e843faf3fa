// Keeps objects in a bucket of S3, or of a store with the same API. One request writes an object,
// since S3 takes 5 GB without parts. The store must support conditional writes (refuse to
// overwrite), which is tested with a probe object before the first write.

import { invalidOption, isKommanderError } from '../../base/errors.ts';
import { isObject } from '../../base/plain-object.ts';
import { messageOf } from '../../base/thrown.ts';
import { waitAtMost } from '../../base/wait-unless.ts';
import type {
  BackupAccess,
  BackupOptions,
  BackupStore,
  ListCall,
  ListedPage,
  S3Credentials,
} from '../../ports/backup-store.ts';
import type { Clock } from '../../ports/clock.ts';
import { piecesOf } from './pieces.ts';
import { addressOf, type Environment, type S3Address } from './s3-address.ts';
import { codeOf, parseListing, type S3Answer } from './s3-answers.ts';
import { attemptsMax, requestS3, type S3Link, type S3Request, s3Failure } from './s3-requests.ts';
import { type Role, roleOf } from './s3-roles.ts';
import type { Dialect } from './s3-signature.ts';
import type { Probing } from './store-probes.ts';

/**
 * The object that the probe writes. No object of a backup has such a name, so listings leave it
 * out. It is never deleted, so that several nodes may probe at once.
 */
const probeName = 'conditions.probe';
/** Pages for one call of `list`. A page may be short or empty, or have the objects of others. */
export const pagesMax = 100;
/** The function `credentials` has at least so long, since it may make several requests itself. */
const credentialsMsMin = 20_000;

export interface S3Opening {
  readonly location: string;
  readonly option: string;
  readonly access: BackupAccess & Pick<BackupOptions, 'sse' | 'sseKmsKeyId'>;
  readonly clock: Clock;
  /** Used if there is no function `credentials`. */
  readonly role?: Role | undefined;
}

/** As `s3Store`, with the role that the variables name. @throws also MISSING_DEPENDENCY */
export async function openS3(
  opening: S3Opening,
  environment: Environment,
): Promise<BackupStore & Probing> {
  const { region } = addressOf(opening, opening.access, environment);
  const role =
    opening.access.credentials === undefined
      ? await roleOf({ ...opening, region }, environment)
      : undefined;
  return s3Store({ ...opening, role }, environment);
}

/** Makes the store without a request. @throws INVALID_OPTION */
export function s3Store(opening: S3Opening, environment: Environment): BackupStore & Probing {
  const { access, clock } = opening;
  const address = addressOf(opening, access, environment);
  const link: S3Link = {
    address,
    clock,
    silenceMsMax: Math.ceil((access.timeoutMs ?? 60_000) / attemptsMax),
    credentials: credentialsOf(opening, address, environment),
    role: access.credentials === undefined ? opening.role : undefined,
  };
  const targetOf = (name: string): string => encoded(address.path + name).replaceAll('%2F', '/');
  const { sse, sseKmsKeyId } = access;
  const headers = {
    ...(sse && { 'x-amz-server-side-encryption': sse }),
    ...(sseKmsKeyId && { 'x-amz-server-side-encryption-aws-kms-key-id': sseKmsKeyId }),
  };
  let dialect: Dialect | undefined;
  return {
    async putIfAbsent(name, body, { signal }) {
      const probe = { target: targetOf(probeName), body: Uint8Array.of(0x0a), headers, signal };
      dialect ??= await probedDialect(link, probe);
      if (dialect === 'google' && sse !== undefined)
        throw s3Failure(
          address,
          "it has Google's API, which encrypts every object and takes no sse (--backup-sse); omit that",
          200,
        );
      return put(link, { target: targetOf(name), body, headers, dialect, signal });
    },
    async get(name, { signal }) {
      // The object is read whole, so that a connection that breaks is simply retried.
      const body = await requestS3(link, {
        method: 'GET',
        target: targetOf(name),
        signal,
        read(answer) {
          if (answer.status === 200) return answer.body;
          return codeOf(answer) === 'NoSuchKey' ? false : undefined;
        },
      });
      return body === false ? undefined : piecesOf([body]);
    },
    // Not HEAD, which succeeds for an archived object.
    probe: (name, { signal }) =>
      requestS3(link, {
        method: 'GET',
        target: targetOf(name),
        headers: { range: 'bytes=0-0' },
        signal,
        read(answer) {
          // An empty object has no first byte, and gives 416.
          if ([200, 206, 416].includes(answer.status)) return true;
          return codeOf(answer) === 'NoSuchKey' ? false : undefined;
        },
      }),
    list: (prefix, call) => list(link, prefix, call),
    async delete(name, { signal }) {
      await requestS3(link, {
        method: 'DELETE',
        target: targetOf(name),
        signal,
        read: (answer) => answer.status < 300 || codeOf(answer) === 'NoSuchKey' || undefined,
      });
    },
  };
}

type Write = Pick<
  Required<S3Request<boolean>>,
  'target' | 'body' | 'headers' | 'dialect' | 'signal'
>;

/** @returns false if the name is taken */
function put(link: S3Link, write: Write): Promise<boolean> {
  const read = ({ status }: S3Answer): boolean | undefined =>
    status === 200 || status === 412 ? status === 200 : undefined;
  return requestS3(link, { method: 'PUT', ...write, read });
}

/**
 * The dialect in which the store refuses a second write to one name.
 *
 * @throws BACKUP_STORE_FAILED there is none
 */
async function probedDialect(link: S3Link, probe: Omit<Write, 'dialect'>): Promise<Dialect> {
  // The first write may be the one that creates the object; then the second must be refused.
  const refusesOverwrite = async (dialect: Dialect): Promise<boolean> =>
    !(await put(link, { ...probe, dialect })) || !(await put(link, { ...probe, dialect }));
  const isGoogle = new URL(link.address.bucketUrl).hostname.endsWith('.googleapis.com');
  if (!isGoogle && (await refusesOverwrite('amazon'))) return 'amazon';
  // Google Cloud Storage may be behind another host name, so try its dialect too. Any other store
  // refuses Google's signature.
  const isRefusalByOtherStore = (error: unknown): boolean =>
    !isGoogle &&
    isKommanderError(error, 'BACKUP_STORE_FAILED') &&
    error.details.status !== undefined;
  try {
    if (await refusesOverwrite('google')) return 'google';
  } catch (error) {
    if (!isRefusalByOtherStore(error)) throw error;
  }
  throw s3Failure(
    link.address,
    'it ignores If-None-Match, so two writers could overwrite each other; let any proxy pass that header on, upgrade the store, or use another one or a directory',
    200,
  );
}

async function list(link: S3Link, prefix: string, call: ListCall): Promise<ListedPage> {
  const { after, limit, signal } = call;
  const { path } = link.address;
  const names: string[] = [];
  // A start before the prefix is left out, because SeaweedFS would then ignore the prefix.
  let position =
    after !== undefined && after >= prefix ? `&start-after=${encoded(path + after)}` : '';
  for (let count = 0; count < pagesMax; count++) {
    // Ask for one extra name, to learn whether more follow. Further pages are needed only to skip
    // objects that do not belong to the backup.
    const keysMax = count === 0 ? Math.min(limit + 1, 1_000) : 1_000;
    const target = `?list-type=2&max-keys=${keysMax}&prefix=${encoded(path + prefix)}${position}`;
    const { keys, token } = await requestS3(link, {
      method: 'GET',
      target,
      signal,
      read: ({ status, body }) => (status === 200 ? parseListing(body.toString()) : undefined),
    });
    for (const key of keys) {
      const name = key.slice(path.length);
      if (!/^[a-z0-9-]+(?:\/[a-z0-9-]+)*$/.test(name) && key.startsWith(path)) continue;
      // A wrong order would make an old recovery point look like the newest.
      if (!key.startsWith(path + prefix) || name <= (names.at(-1) ?? after ?? ''))
        throw s3Failure(
          link.address,
          'it does not list the wanted names in order; use another store',
        );
      names.push(name);
    }
    if (token === undefined || names.length > limit)
      return { names: names.slice(0, limit), hasMore: names.length > limit };
    if (names.length === 1_000) return { names, hasMore: true };
    position = `&continuation-token=${encoded(token)}`;
  }
  throw s3Failure(
    link.address,
    `${pagesMax} pages of a listing had too few objects of the backup; give it a path of its own`,
  );
}

/** Chooses the source of the keys. A function is called for every request, so it may cache them. */
function credentialsOf(
  { access, role, option, clock }: S3Opening,
  address: S3Address,
  environment: Environment,
): S3Link['credentials'] {
  const credentials = access.credentials
    ? withDeadline(access.credentials, access, clock)
    : role?.keys;
  const source = access.credentials ? 'the function credentials' : 'the provider of the role';
  if (credentials !== undefined)
    return async () => {
      let given: unknown;
      try {
        given = await credentials();
      } catch (cause) {
        throw s3Failure(address, `${source} has failed: ${messageOf(cause)}`);
      }
      if (isCredentials(given)) return given;
      throw s3Failure(
        address,
        `${source} must return { accessKeyId, secretAccessKey, sessionToken? }, as strings without spaces`,
      );
    };
  // Files of secrets often end with a newline.
  const given = {
    accessKeyId: environment.AWS_ACCESS_KEY_ID?.trim(),
    secretAccessKey: environment.AWS_SECRET_ACCESS_KEY?.trim(),
    sessionToken: environment.AWS_SESSION_TOKEN?.trim(),
  };
  if (isCredentials(given)) return async () => given;
  throw invalidOption(
    option,
    'is in S3, but the keys are missing or not valid; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or leave both out and give the pod or task a role of EKS or ECS, or in a program give the option credentials. Profiles and instance roles are not looked up',
  );
}

/** Ends a stalled call before the call of the store ends, whose error would blame the bucket. */
function withDeadline(
  credentials: () => unknown,
  { timeoutMs = 60_000 }: BackupAccess,
  clock: Clock,
): () => Promise<unknown> {
  const deadlineMs = Math.max(credentialsMsMin, Math.ceil(timeoutMs / 3));
  return async () => {
    const call = Promise.resolve(credentials());
    if (await waitAtMost(clock, deadlineMs, call)) return call;
    throw new Error(
      `it has not returned within ${deadlineMs} ms; if it needs longer, raise timeoutMs`,
    );
  };
}

/** Checked here, because the error of Node.js for an invalid header would show the secret. */
function isCredentials(given: unknown): given is S3Credentials {
  if (!isObject(given)) return false;
  const isWord = (text: unknown): boolean => typeof text === 'string' && /^[!-~]+$/.test(text);
  const { accessKeyId, secretAccessKey, sessionToken } = given;
  const hasSecret = typeof secretAccessKey === 'string' && secretAccessKey !== '';
  return isWord(accessKeyId) && hasSecret && (!sessionToken || isWord(sessionToken));
}

/** Encodes a string as the signature does: some servers check the signature against the raw URL. */
function encoded(text: string): string {
  return encodeURIComponent(text).replace(
    /[!'()*]/g,
    (character) => `%${character.charCodeAt(0).toString(16).toUpperCase()}`,
  );
}
