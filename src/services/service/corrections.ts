// Applies the entries by which an administrator changes or imports the rows of a service's SQL
// tables. They have no result, because a result would go through the application's codec, which is
// made only for the results of its own commands. Their failure is no bug of the service, and stops
// no replica.

import type { Call } from '../call.ts';
import { codeOf, Failure } from '../commands/outcome.ts';
import { reasonOf } from '../commands/thrown.ts';
import type { Instance } from '../instance.ts';
import { noteChangeOfAnyKey } from './changes.ts';
import { Context, type Invocation, Refused } from './context.ts';
import { importCall, marksAfter, parseImportStep } from './imports.ts';
import type { ServiceStore, Sources } from './store.ts';
import { parseRowChanges, sqlCall } from './tables.ts';

/** Whether an entry with this name is an administrator's change of rows. */
export function isRowChange(name: string | undefined): boolean {
  return name === sqlCall || name === importCall;
}

/** Any program may have written the entry, so it is checked. @throws APPLY_FAILED */
export function applyRowChanges(
  { store, instance }: { readonly store: ServiceStore; readonly instance: Instance<object> },
  invocation: Invocation,
  { name, inputs: [payload] }: Call,
): Failure | undefined {
  try {
    if (store.changeRows === undefined) throw new Error('the service has no tables');
    // The time and the random numbers that the statements may use, which are equal on all replicas.
    const sources = new Context(invocation, store.header);
    if (name === importCall) importRows(store, payload, sources);
    else store.changeRows(parseRowChanges(payload), sources);
    noteChangeOfAnyKey(instance);
    return undefined;
  } catch (error) {
    if (codeOf(error) === 'APPLY_FAILED') throw error;
    if (error instanceof Refused) {
      const message =
        name === importCall
          ? 'another run has imported rows of this file meanwhile'
          : 'a command has changed one of the rows since they were read';
      return new Failure({ code: 'COMMAND_REFUSED', message, details: { refusal: error.code } });
    }
    const reason = reasonOf(error);
    return new Failure({ code: 'REQUEST_REFUSED', message: reason, details: { reason } });
  }
}

/**
 * Applies one batch of an import. The partition stores how many rows of the file it has inserted
 * (the import's marks). A batch names the marks that it expects and those that it leaves, as in a
 * compare-and-swap, so it cannot be inserted twice.
 *
 * @throws Refused the stored marks differ from what the batch expects
 */
function importRows(store: ServiceStore, payload: unknown, sources: Sources): void {
  const batch = Object(payload) as { readonly changes: unknown; readonly step: unknown };
  const step = parseImportStep(batch.step);
  const marks = marksAfter(store.header.imports ?? [], step);
  if (marks === undefined) throw new Refused('ROWS_CHANGED', undefined);
  store.changeRows?.(
    { ...parseRowChanges(batch.changes), skipBy: step.skipBy, joined: step.joined },
    sources,
  );
  store.header.imports = marks;
  if (step.joined !== undefined) store.header.hasImportCycles = true;
}
