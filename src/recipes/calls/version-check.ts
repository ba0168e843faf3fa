// Checks whether a partition has migrated ("switched") to version 2 of the recipes' state. A
// command of version 2 triggers that migration, so a call that would have no effect in version 1
// checks first.

import { isKommanderError } from '../library.ts';
import { aName, type Operation, operation } from '../operation.ts';
import { ask, type Context, checkWrite, type RecipeWriteOptions, send } from './context.ts';
import { withStartTime } from './start-time.ts';

/**
 * Whether the partition has version 2. Version 1 lacks `queuedSize`. The field `name` is only for
 * permissions.
 */
export const switched: Operation<{ name: string }, boolean> = operation(
  'queue.switched',
  { name: aName },
  (state) => state.queuedSize !== undefined,
);

/**
 * Like `send`, but resolves with false without a write if the partition is still in version 1. For
 * commands that return whether they found data that only version 2 stores.
 */
export async function sendIfSwitched<Fields extends { readonly name: string }>(
  context: Context,
  command: Operation<Fields, boolean>,
  fields: NoInfer<Fields>,
  options?: RecipeWriteOptions,
): Promise<boolean> {
  command.check(fields);
  checkWrite(options);
  const datedOptions = withStartTime(context.clock, options);
  const { idempotencyKey: _, ...limits } = options ?? {};
  return (
    (await ask(context, switched, { name: fields.name }, limits)) &&
    (await send(context, command, fields, datedOptions))
  );
}

/** For a query that tries a command. It refuses an invalid one, and the write then says why. */
export function falseIfRefused(error: unknown): false {
  if (isKommanderError(error, 'REQUEST_REFUSED')) return false;
  throw error;
}
