// Gets temporary keys for the role of a pod on EKS or of a task on ECS, through Amazon's credential
// providers. Only the provider that the variables name is used. Amazon's default chain is not,
// because it would go on to profiles and to the host's own role, and so write as somebody else.

import http from 'node:http';
import https from 'node:https';
import { invalidOption, KommanderError } from '../../base/errors.ts';
import type { S3Credentials } from '../../ports/backup-store.ts';
import type { Clock } from '../../ports/clock.ts';
import type { Environment } from './s3-address.ts';
import { callForKeys, type KeySource } from './s3-role-calls.ts';

type RoleKeys = S3Credentials & { readonly expiration?: Date | undefined };
type Provider = () => Promise<RoleKeys>;

/** What is used of `@aws-sdk/credential-providers`. */
export interface Providers {
  fromWebToken(options: object): Provider;
  fromHttp(options: object): Provider;
}

export interface Role {
  /** Gives the present keys. */
  readonly keys: () => Promise<S3Credentials>;
  /** Drops keys that the store has refused. @returns whether `keys` may now give others */
  discard(refused: S3Credentials): boolean;
}

/** It has no literal type, so that neither the compiler nor a bundler looks for the package. */
const packageName: string = '@aws-sdk/credential-providers';
/** Keys are renewed this long before they expire. */
const renewalLeadMs = 300_000;
/** The least time between two early renewals, and between two that follow refusals. */
const renewalPauseMs = 30_000;
const requestTimeoutMs = 5_000;
/**
 * For one call for keys. The client of STS makes three requests, and that of the agent one. Both
 * end before the bucket counts as silent (`silenceMsMax`), so that the error names the right one.
 */
export const deadlinesMs = { sts: 18_000, agent: 6_000 } as const;

/**
 * The role that the variables name. It makes no request yet.
 *
 * @returns undefined if the environment names no role, or has static keys, which take precedence
 * @throws MISSING_DEPENDENCY, INVALID_OPTION
 */
export async function roleOf(
  { option, clock, region }: { option: string; clock: Clock; region: string },
  environment: Environment,
  load: () => Promise<Providers> = () =>
    import(/* webpackIgnore: true */ /* @vite-ignore */ packageName),
): Promise<Role | undefined> {
  if (environment.AWS_ACCESS_KEY_ID || environment.AWS_SECRET_ACCESS_KEY) return undefined;
  const variable = [
    'AWS_WEB_IDENTITY_TOKEN_FILE',
    'AWS_CONTAINER_CREDENTIALS_RELATIVE_URI',
    'AWS_CONTAINER_CREDENTIALS_FULL_URI',
  ].find((name) => environment[name]);
  if (variable === undefined) return undefined;
  const isWebIdentity = variable === 'AWS_WEB_IDENTITY_TOKEN_FILE';
  if (isWebIdentity && !environment.AWS_ROLE_ARN)
    throw invalidOption(option, `is in S3, and ${variable} is set without AWS_ROLE_ARN; set both`);
  const providers = await importProviders(variable, load);
  // A provider is made for each renewal, because some versions of the package cache keys and others
  // do not.
  const source = isWebIdentity
    ? tokenService(providers, environment, region)
    : containerAgent(providers, environment);
  return renewing(clock, () => callForKeys(clock, source));
}

async function importProviders(
  variable: string,
  load: () => Promise<Providers>,
): Promise<Providers> {
  const install = `npm install ${packageName}`;
  const missing = (what: string, command: string, cause?: unknown): KommanderError =>
    new KommanderError(
      `the role in ${variable} needs ${what} ${packageName} beside kommander: ${command}. Or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY`,
      { code: 'MISSING_DEPENDENCY', details: { install: command }, cause },
    );
  const providers = await load().catch((cause: unknown) => {
    throw missing('the package', install, cause);
  });
  if (typeof providers.fromHttp !== 'function')
    throw missing('a later version of', `${install}@latest`);
  return providers;
}

function tokenService(
  providers: Providers,
  environment: Environment,
  region: string,
): KeySource<RoleKeys> {
  return {
    tokenFile: environment.AWS_WEB_IDENTITY_TOKEN_FILE,
    deadlineMs: deadlinesMs.sts,
    name: 'STS',
    advice: 'check the region and the network, and for a proxy NODE_USE_ENV_PROXY',
    ask: (webIdentityToken) =>
      providers.fromWebToken({
        webIdentityToken,
        roleArn: environment.AWS_ROLE_ARN,
        roleSessionName: environment.AWS_ROLE_SESSION_NAME,
        clientConfig: {
          region,
          // With AWS_DEFAULTS_MODE=auto, the client would ask the instance metadata service.
          defaultsMode: 'standard',
          requestHandler: {
            requestTimeout: requestTimeoutMs,
            throwOnRequestTimeout: true,
            // Only the global agents know the proxy. The requests to the bucket use them too.
            httpAgent: http.globalAgent,
            httpsAgent: https.globalAgent,
          },
        },
      })(),
  };
}

/** The agent is local, and its provider has connections of its own, which take no proxy. */
function containerAgent(providers: Providers, environment: Environment): KeySource<RoleKeys> {
  const relativeUri = environment.AWS_CONTAINER_CREDENTIALS_RELATIVE_URI;
  return {
    tokenFile: environment.AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE,
    deadlineMs: deadlinesMs.agent,
    name: 'the agent of the container',
    advice: 'check that it runs',
    ask: (token) =>
      providers.fromHttp({
        awsContainerCredentialsRelativeUri: relativeUri,
        // For an option that is undefined, the provider would read the variable itself.
        awsContainerCredentialsFullUri: relativeUri
          ? ''
          : environment.AWS_CONTAINER_CREDENTIALS_FULL_URI,
        awsContainerAuthorizationTokenFile: '',
        awsContainerAuthorizationToken: token ?? environment.AWS_CONTAINER_AUTHORIZATION_TOKEN,
        // The backup does its own retries.
        maxRetries: 0,
        timeout: requestTimeoutMs,
      })(),
  };
}

/** Keeps the keys until shortly before they expire. Concurrent calls share one request. */
function renewing(clock: Clock, provider: Provider): Role {
  let cached: { readonly keys: S3Credentials; readonly expiresMs: number } | undefined;
  let renewal: Promise<S3Credentials> | undefined;
  let triedMs = -Infinity;
  let discardedMs = -Infinity;
  const renew = (): Promise<S3Credentials> => {
    triedMs = clock.monotonicMs();
    renewal ??= (async () => {
      const keys = await provider();
      cached = { keys, expiresMs: keys.expiration?.getTime() ?? 0 };
      return keys;
    })().finally(() => (renewal = undefined));
    return renewal;
  };
  return {
    async keys() {
      const restMs = (cached?.expiresMs ?? 0) - clock.wallMs();
      if (cached === undefined || restMs <= 0) return renew();
      // The old keys still work, so a failure is reported only once they have expired.
      if (restMs <= renewalLeadMs && clock.monotonicMs() - triedMs >= renewalPauseMs)
        renew().catch(() => {});
      return cached.keys;
    },
    discard(refused) {
      if (cached?.keys !== refused) return true;
      // An agent may hand out the same expired keys again.
      if (clock.monotonicMs() - discardedMs < renewalPauseMs) return false;
      discardedMs = clock.monotonicMs();
      cached = undefined;
      return true;
    },
  };
}
