// Lets the subscriptions of a node that are at the same place make one call instead of one each.

import { nextTurn } from '../../../base/sleep.ts';
import type { Wait } from '../../shared/index.ts';
import { waited } from '../../shared/index.ts';
import type { Owner } from '../routing/typed-handles.ts';

/** Those who wait for one call. */
export interface Sharers {
  readonly waits: ReadonlySet<unknown>;
  /** Fires when none is left. */
  readonly signal: AbortSignal;
}

interface SharedCall<Result> {
  readonly waits: Set<Wait<Result>>;
  readonly ending: AbortController;
  done?: { readonly result: Result };
}

const callsByOwner = new WeakMap<Owner, Map<string, SharedCall<never>>>();

/**
 * The result of `call`, or of the one of the same name that is under way or has ended in this turn.
 * Nobody may change the result.
 *
 * @throws ABORTED, and what `call` throws
 */
export async function sharedCall<Result>(
  owner: Owner,
  { name, signal }: { readonly name: string; readonly signal: AbortSignal | undefined },
  call: (sharers: Sharers) => Promise<Result>,
): Promise<Result> {
  if (!callsByOwner.has(owner)) callsByOwner.set(owner, new Map());
  const calls = callsByOwner.get(owner) as Map<string, SharedCall<Result>>;
  const known = calls.get(name);
  if (known?.done !== undefined && !signal?.aborted) return known.done.result;
  const shared = known ?? { waits: new Set(), ending: new AbortController() };
  const { waits, ending } = shared;
  const forget = (): boolean => calls.get(name) === shared && calls.delete(name);
  const run = async (): Promise<void> => {
    calls.set(name, shared);
    try {
      const result = await call({ waits, signal: ending.signal });
      shared.done = { result };
      for (const wait of waits) wait.succeed(result);
      // A local read ends before the next subscriber has had its turn.
      await nextTurn(owner.timing.clock);
    } catch (error) {
      for (const wait of waits) wait.fail(error as Error);
    }
    forget();
  };
  let own: Wait<Result> | undefined;
  try {
    return await waited<Result>({ deadlineMs: Number.POSITIVE_INFINITY, signal }, (wait) => {
      own = wait;
      waits.add(wait);
      if (known === undefined) void run();
    });
  } catch (error) {
    if (own !== undefined && waits.delete(own) && waits.size === 0 && forget()) ending.abort();
    throw error;
  }
}
