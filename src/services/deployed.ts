// `kommander freeze` bundles the code of a service's version, so that it can no longer change. A
// service with such frozen versions has its newest version twice: as the source is now, and as it
// was frozen. Replicas must all run the same code, so a node runs the frozen one. Only a
// development node and the clusters of tests run the source.

import { invalidOption } from '../base/errors.ts';
import type { StateMachine } from '../ports/state-machine.ts';
import type { PartitionId } from '../ports/wal.ts';
import type { AnyDefinition } from './definition.ts';
import type { MachineFinding } from './health.ts';

/** The newest version of a service, as it was frozen. */
export interface Deployed {
  readonly definition: AnyDefinition;
  /**
   * Creates a replica that runs the frozen code. Absent if the service uses builds (bundles that
   * the cluster numbers as versions itself): its replicas then get their code from their node.
   */
  create?(partitionId: PartitionId): StateMachine;
  /** Lists the source files that have changed since the freeze, if the sources are present. */
  findEdits(): readonly string[];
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
 * Makes sure that the application cannot call anything that its nodes do not have.
 *
 * @throws INVALID_OPTION the source has a command or query that was not frozen
 */
export function checkFrozen(name: string, source: AnyDefinition, frozen: AnyDefinition): void {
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
}

/**
 * The warning in `kommander explain` of a node that runs the frozen version although these files
 * were edited since.
 */
export function unfrozenEdit(files: readonly string[]): MachineFinding {
  return {
    cause: 'edit-not-frozen',
    severity: 'warning',
    summary: 'a service was edited after it was frozen, and runs without the edit',
    evidence: files.map((file) => `${file} has changed`),
    nextStep: 'Freeze the service and deploy it again. Let CI freeze with `--check`.',
  };
}
