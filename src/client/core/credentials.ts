// Gets the token of a call from the option `token`, which may be a function, even an asynchronous
// one. When a node refuses a token, that function is asked for another.

import { invalidOption, KommanderError } from '../../base/errors.ts';
import { isThenable } from '../../base/thenables.ts';
import { messageOf } from '../../base/thrown.ts';
import type { ClientOptions } from '../api.ts';
import { aborted, fieldsIn, timeoutReason } from '../protocol/answers.ts';
import type { Limits } from './admission.ts';
import { isToken } from './arguments.ts';
import { alarm, stopwatch } from './runtime.ts';

/** The client settings that this file needs. */
interface Bearer extends Pick<ClientOptions, 'token'> {
  readonly timeoutMs: number;
}

/** Asks the option `token` to replace a token that was refused. Undefined if it gives none. */
export type RenewToken = (refused: string, limits: Limits) => Promise<string | undefined>;

/** @throws INVALID_OPTION */
export function tokenOf({ token }: Bearer): string | PromiseLike<string> | undefined {
  if (typeof token !== 'function') return token;
  const currentToken = token();
  return isThenable(currentToken) ? currentToken : checkedToken(currentToken);
}

/**
 * Waits for a token within the limits of a call. Then calls `proceed` with a copy of `caller` that
 * has this token, and with the time that is left.
 * @throws TRANSPORT_FAILED, ABORTED, INVALID_OPTION
 */
export async function withToken<SomeCaller extends Bearer, Result>(
  caller: SomeCaller,
  pending: PromiseLike<string>,
  { signal, timeoutMs = caller.timeoutMs, keyAgeMs }: Limits,
  proceed: (caller: SomeCaller, rest: Limits & { readonly timeoutMs: number }) => Promise<Result>,
): Promise<Result> {
  const elapsedMs = stopwatch();
  const { promise, resolve, reject } = Promise.withResolvers<string>();
  const cancel = alarm(timeoutMs, signal, () => reject(timeoutReason(timeoutMs)));
  Promise.resolve(pending).then(resolve, reject);
  const token = await promise.finally(cancel).catch((cause: unknown) => {
    if (signal?.aborted) throw aborted(signal, false);
    // The backend that issues tokens may be out of reach for a moment. That must not end a live
    // query, so the error has a code after which streams try again.
    const message = `option token has given no token (${messageOf(cause)}); nothing was sent`;
    throw new KommanderError(message, { code: 'TRANSPORT_FAILED', cause });
  });
  const rest = { signal, timeoutMs: Math.max(1, timeoutMs - elapsedMs()), keyAgeMs };
  return await proceed({ ...caller, token: checkedToken(token) }, rest);
}

export function renewalOf(bearer: Bearer): RenewToken | undefined {
  const ask = bearer.token;
  if (typeof ask !== 'function') return undefined;
  // All calls under way are refused together, and share one answer.
  const pending = new Map<string, Promise<string>>();
  return async (refused, limits) => {
    const pendingToken = pending.get(refused) ?? (async () => await ask({ refused }))();
    pending.set(refused, pendingToken);
    try {
      return await withToken(bearer, pendingToken, limits, async ({ token }) => token as string);
    } catch {
      // The call then reports the node's refusal of the old token, which says more than this error.
      return undefined;
    } finally {
      if (pending.get(refused) === pendingToken) pending.delete(refused);
    }
  };
}

/**
 * Whether a call that began with one token may go on with another. A command must not run for
 * another user, who has logged in meanwhile. Also, idempotency keys are scoped to the caller that a
 * signed token (a JWT) names, so under another caller a write that may have taken effect would be
 * repeated. A token without the claim `sub` is identified by its claim `write`, the keys that it
 * may write.
 */
export function isSameCaller(tokens: readonly [string, string], mayHaveWritten: boolean): boolean {
  const [first, second] = tokens.map((token) => {
    const payload = /^[\w-]+\.([\w-]+)\.[\w-]+$/.exec(token)?.[1] ?? '';
    const base64 = payload.replaceAll('-', '+').replaceAll('_', '/');
    // No valid base64 has such a length, and `atob` would throw.
    const { sub, write } = fieldsIn(base64.length % 4 === 1 ? '' : atob(base64));
    return JSON.stringify(sub ?? (mayHaveWritten ? [write] : null));
  });
  return first === second;
}

/**
 * Wraps what the option `token` has thrown, for code that can pass on only a `KommanderError`. No
 * other part of a call throws anything else.
 */
export function tokenThrew(cause: unknown): KommanderError {
  const details = { option: 'token' };
  return new KommanderError('option token has thrown', { code: 'INVALID_OPTION', details, cause });
}

function checkedToken(token: string): string {
  if (isToken(token)) return token;
  throw invalidOption('token', 'must return printable ASCII without spaces or line ends');
}
