// `kommander freeze` bundles the code of a service's version, so that it can no longer change. A
// service with such frozen versions has its newest version twice: as the source is now, and as it
// was frozen. Replicas must all run the same code, so a node runs the frozen one. Only a
// development node and the clusters of tests run the source.

import { invalidOption } from '../base/errors.ts';
import type { StateMachine } from '../ports/state-machine.ts';
import type { PartitionId } from '../ports/wal.ts';
import type { AnyDefinition } from './definition.ts';

/** The newest version of a service, as it was frozen. */
export interface Deployed {
  readonly definition: AnyDefinition;
  /**
   * Creates a replica that runs the frozen code. Absent if the service uses builds (bundles that
   * the cluster numbers as versions itself): its replicas then get their code from their node.
   */
  create?(partitionId: PartitionId): StateMachine;
  /**
   * The source files that had changed since the freeze when the service was defined, if the sources
   * are present. A later update of the files does not concern the program that runs.
   */
  readonly editedFiles: readonly string[];
  /** Likewise the bundles of numbered versions, which the node runs with their edits. */
  readonly editedBundles: readonly string[];
}

/** A property of the result of `defineMachine`. All copies of the package share the key. */
export const deployedKey: unique symbol = Symbol.for('kommander.deployed');

/** The folder in `stateDirectory` in which a node keeps builds. */
export const buildsFolderName = 'builds';

/** Undefined for anything but a service with frozen versions. */
export function deployedOf(machine: unknown): Deployed | undefined {
  return (machine as { readonly [deployedKey]?: Deployed } | undefined)?.[deployedKey];
}

/**
 * Makes sure that the frozen code, which the node runs, is what the application was deployed with.
 * The names of the operations can be compared even without the source files.
 *
 * @throws INVALID_OPTION the source has an edit, a command or a query that was not frozen
 */
export function checkFrozen(
  name: string,
  source: AnyDefinition,
  { definition: frozen, editedFiles }: Deployed,
): void {
  for (const kind of ['commands', 'queries'] as const) {
    const added = Object.keys(source[kind] ?? {}).find(
      (each) => !Object.hasOwn(frozen[kind] ?? {}, each),
    );
    if (added !== undefined)
      throw invalidOption(
        'machines',
        `has "${name}", whose ${kind} have "${added}", which is not frozen. Run kommander freeze, and deploy again`,
      );
  }
  if (editedFiles.length > 0)
    throw invalidOption(
      'machines',
      `has "${name}", which would run without the edits of ${editedFiles.join(', ')}, because they are not frozen. Run kommander freeze and deploy again, or undo the edits. Both keep the data. If these files are a compiler's output and freezing does not help, compile them with source maps, which mark them as such`,
    );
}
