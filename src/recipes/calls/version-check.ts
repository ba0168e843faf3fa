// Tells whether the partition has version 2, so that a call which could do nothing in version 1
// does not make it switch.

import { isKommanderError } from '../library.ts';
import { aName, type Operation, operation } from '../operation.ts';
import { ask, type Context, checkWrite, dated, type RecipeWriteOptions, send } from './context.ts';

/** Whether the partition has version 2. The name is only for permissions. */
export const switched: Operation<{ name: string }, boolean> = operation(
  'queue.switched',
  { name: aName },
  (state) => state.queuedSize !== undefined,
);

/** As `send`, for a command whose result is whether it has found what only version 2 stores. */
export async function sendIfSwitched<Fields extends { readonly name: string }>(
  context: Context,
  command: Operation<Fields, boolean>,
  fields: NoInfer<Fields>,
  options?: RecipeWriteOptions,
): Promise<boolean> {
  command.check(fields);
  checkWrite(options);
  const once = dated(context.clock, options);
  const { idempotencyKey: _, ...limits } = options ?? {};
  const asking = ask(context, switched, { name: fields.name }, limits);
  return (await asking.catch(ofEarlierRelease)) && (await send(context, command, fields, once));
}

/** A replica of an earlier release does not know the query. */
export function ofEarlierRelease(error: unknown): false {
  if (!isKommanderError(error, 'REQUEST_REFUSED')) throw error;
  return false;
}
