// Prepares calls to a service that runs builds (bundles of its code, which the cluster numbers as
// versions). A call is made for the one version in which its partition was last seen. If the
// partition switches to another version first, the call changes nothing, and is retried.
//
// Each version has its own schema, which validates and may convert the call's input. So the input
// is parsed by the schema of the version that is to run the call.

import { hash } from 'node:crypto';
import { isKommanderError } from '../../base/errors.ts';
import type { CallOptions, WaitOptions } from '../../node/shared/index.ts';
import type { Call } from '../../services/call.ts';
import { Failure } from '../../services/commands/outcome.ts';
import { callIn } from '../../services/service/calls.ts';
import type { Builds } from '../../services/service/versions.ts';
import type { CallTime } from './call-time.ts';
import { type Method, singleInputCall } from './service-access.ts';

/**
 * Prepares the call for the version `found.version`. If that fails, the result is `{ cause }` with
 * the schema's error, or `{}` if this node lacks that build or the build does not take the call.
 * `given` is the caller's raw input, and `input` the newest schema's output for it.
 */
export async function buildCallAt(
  method: Method,
  {
    key,
    rawInput: given,
    input,
  }: { readonly key: string; readonly rawInput: unknown; readonly input: unknown },
  found: {
    readonly builds: Builds;
    readonly version: number;
    readonly time: CallTime<WaitOptions>;
  },
): Promise<Call | { readonly cause?: unknown }> {
  const { access, kind, name } = method;
  const version = found.builds.at(found.version);
  if (version === undefined) return {};
  if (version === access.versions.newest) return singleInputCall(method, key, input);
  try {
    const call = await found.time.waitForSchema(callIn(version, kind, { name, key, given }));
    return call === undefined ? {} : { ...singleInputCall(method, key, input), ...call };
  } catch (cause) {
    if (isKommanderError(cause, 'WAIT_TIMEOUT') || isKommanderError(cause, 'ABORTED')) throw cause;
    return { cause };
  }
}

/**
 * Whether the command was refused because the partition runs another version than it was made for.
 */
export function isOvertaken({ name }: Method, outcome: unknown): boolean {
  if (typeof outcome !== 'object' || !(outcome instanceof Failure)) return false;
  const { code, details, cause } = outcome.error;
  // A failure that a command has thrown has a cause.
  return code === 'MACHINE_VERSION' && details.command === name && cause === undefined;
}

/** The prefix of an idempotency key is kept, because it identifies the key's scope and owner. */
const keyPrefixLength = 48;

/**
 * The partition keeps a refusal as the result of its idempotency key. So the call continues with a
 * new key that is derived from the old one. Every retry gets the same refusal, and so the same key.
 */
export function afterRefusal<Options extends CallOptions>(options: Options): Options {
  const { idempotencyKey: key } = options;
  if (key === undefined) return options;
  const keyPrefix = key.slice(0, keyPrefixLength).toWellFormed();
  return { ...options, idempotencyKey: `${keyPrefix}#${hash('sha256', key, 'base64url')}` };
}
