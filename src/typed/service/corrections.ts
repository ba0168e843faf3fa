// Applies the entry by which an operator changes rows. It has no result, because results pass the
// application's codec. Its failure is no bug of the service, and stops no replica.

import { codeOf, Failure } from '../commands/outcome.ts';
import { reasonOf } from '../commands/thrown.ts';
import type { Instance } from '../instance.ts';
import { noteChangeOfAnyKey } from './changes.ts';
import { Context, type Occasion, Refused } from './context.ts';
import type { ServiceStore } from './store.ts';
import { parseRowChanges } from './tables.ts';

/** Any program may have written the entry, so it is checked. @throws APPLY_FAILED */
export function applyRowChanges(
  { store, instance }: { readonly store: ServiceStore; readonly instance: Instance<object> },
  occasion: Occasion,
  given: unknown,
): Failure | undefined {
  try {
    if (store.changeRows === undefined) throw new Error('the service has no tables');
    store.changeRows(parseRowChanges(given), new Context(occasion));
    noteChangeOfAnyKey(instance);
    return undefined;
  } catch (error) {
    if (codeOf(error) === 'APPLY_FAILED') throw error;
    if (error instanceof Refused) {
      const message = 'a command has changed one of the rows since they were read';
      return new Failure({ code: 'COMMAND_REFUSED', message, details: { refusal: error.code } });
    }
    const reason = reasonOf(error);
    return new Failure({ code: 'REQUEST_REFUSED', message: reason, details: { reason } });
  }
}
