// The token of a call, from an option that may be a function, and an asynchronous one.

import { invalidOption, KommanderError } from '../../base/errors.ts';
import { isThenable } from '../../base/thenables.ts';
import { messageOf } from '../../base/thrown.ts';

import { aborted, timePassed } from '../protocol/answers.ts';
import type { Limits } from './admission.ts';
import { isToken } from './arguments.ts';
import type { Caller } from './attempts.ts';
import { alarm, stopwatch } from './runtime.ts';

/** @throws INVALID_OPTION */
export function tokenOf({ token }: Caller): string | PromiseLike<string> | undefined {
  if (typeof token !== 'function') return token;
  const present = token();
  return isThenable(present) ? present : checked(present);
}

/**
 * Waits for a token within the limits of a call, and goes on with a caller that has it.
 * @throws TRANSPORT_FAILED, ABORTED, INVALID_OPTION
 */
export async function withToken<Own extends Caller, Result>(
  caller: Own,
  pending: PromiseLike<string>,
  { signal, timeoutMs = caller.timeoutMs, keyAgeMs }: Limits,
  go: (caller: Own, rest: Limits & { readonly timeoutMs: number }) => Promise<Result>,
): Promise<Result> {
  const elapsedMs = stopwatch();
  const { promise, resolve, reject } = Promise.withResolvers<string>();
  const cancel = alarm(timeoutMs, signal, () => reject(timePassed(timeoutMs)));
  Promise.resolve(pending).then(resolve, reject);
  const token = await promise.finally(cancel).catch((cause: unknown) => {
    if (signal?.aborted) throw aborted(signal, false);
    // The backend may be out of reach for a moment, which must not end a live query.
    const message = `option token has given no token (${messageOf(cause)}); nothing was sent`;
    throw new KommanderError(message, { code: 'TRANSPORT_FAILED', cause });
  });
  const rest = { signal, timeoutMs: Math.max(1, timeoutMs - elapsedMs()), keyAgeMs };
  return await go({ ...caller, token: checked(token) }, rest);
}

function checked(token: string): string {
  if (isToken(token)) return token;
  throw invalidOption('token', 'must return printable ASCII without spaces or line ends');
}
