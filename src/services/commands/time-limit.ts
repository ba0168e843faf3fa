// Ends JavaScript that runs for too long, which only `node:vm` can do.

import { type Context, createContext, Script } from 'node:vm';
import { propertyOf } from './thrown.ts';

/** Made at the first call. It holds nothing between calls, so all replicas share it. */
let sandbox: { readonly script: Script; readonly context: Context } | undefined;

/**
 * Runs `work`, which V8 breaks off after `timeoutMs`, wherever it is. The time limit costs a
 * thread, about 0.2 ms. Throws what `work` throws.
 *
 * @returns whether it has finished
 */
export function tryWithTimeout(timeoutMs: number, work: () => void): boolean {
  sandbox ??= { script: new Script('work()'), context: createContext() };
  const { script, context } = sandbox;
  context.work = work;
  try {
    script.runInContext(context, { timeout: timeoutMs });
    return true;
  } catch (error) {
    if (propertyOf(error, 'code') === 'ERR_SCRIPT_EXECUTION_TIMEOUT') return false;
    throw error;
  } finally {
    context.work = undefined;
  }
}
