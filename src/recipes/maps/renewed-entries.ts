// An entry of a map that lives as long as its process renews it, as in a registry of services.

import { type Context, ignoreFailure, send, whileReachable } from '../calls/context.ts';
import { errorText, isKommanderError, onAbort, sleep, type WaitOptions } from '../library.ts';
import { anOption, jsonTextOf, optionsCheck } from '../operation.ts';
import { type Key, keep, remove } from './table.ts';

/** The options of a map's `keepAlive`. `signal` and `timeoutMs` apply to the first write. */
export interface KeepOptions extends WaitOptions {
  /** How long the entry outlives its last renewal: 100 or more milliseconds (default 10_000). */
  readonly ttlMs?: number;
}

/** What `keepAlive` returns: an entry of a map that lives as long as this process renews it. */
export interface KeptEntry extends AsyncDisposable {
  /**
   * Ends the renewals and deletes the entry, unless somebody has changed it. Idempotent, and never
   * rejects: if the cluster is not reached, the entry expires.
   */
  stop(): Promise<void>;
}

/** The longest pause between two renewals. */
const renewalMsMax = 3_600_000;
/** How long a renewal or the deletion is tried. A stop waits for both. */
const writeMsMax = 5_000;

const checkOptions = optionsCheck({ ttlMs: anOption, signal: anOption, timeoutMs: anOption });

export async function keepAlive(
  context: Context,
  { name, key, value }: Key & { readonly value: unknown },
  options: KeepOptions = {},
): Promise<KeptEntry> {
  checkOptions(options);
  const { ttlMs = 10_000, ...limits } = options;
  const { clock } = context;
  const timeoutMs = Math.min(ttlMs, writeMsMax);
  const periodMs = Math.min(ttlMs / 4, renewalMsMax);
  let dueMs = clock.monotonicMs() + periodMs;
  const fields = { name, key, value, ttlMs };
  keep.check(fields);
  const write = JSON.parse(jsonTextOf(fields)) as typeof fields;
  let ifRevision = await send(context, keep, write, limits);
  const stopping = new AbortController();
  const { signal } = stopping;

  async function keepRenewing(): Promise<void> {
    const stopListening = onAbort(context.closeSignal, () => stopping.abort());
    let isWarned = false;
    for (;;) {
      await sleep(clock, dueMs - clock.monotonicMs(), signal);
      if (signal.aborted) break;
      dueMs = clock.monotonicMs() + periodMs;
      try {
        // The write has no signal, so that it does not arrive after the deletion.
        ifRevision = await send(context, keep, write, { timeoutMs });
        isWarned = false;
      } catch (error) {
        if (isWarned || isKommanderError(error, 'NODE_CLOSED')) continue;
        context.warn(
          `the entry "${key}" of the map "${name}" was not renewed: ${errorText(error)}`,
        );
        isWarned = true;
      }
    }
    stopListening();
    await send(context, remove, { name, key, ifRevision }, { timeoutMs }).catch(ignoreFailure);
    context.stopCallbacks.delete(stop);
  }

  const renewing = keepRenewing();
  const stop = async (): Promise<void> => {
    stopping.abort();
    await whileReachable(context, renewing);
  };
  context.stopCallbacks.add(stop);
  return { stop, [Symbol.asyncDispose]: stop };
}
