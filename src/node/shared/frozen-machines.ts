// Decides whether a node runs the frozen code of its services or their source, and tells of edits
// that were not frozen.

import { developmentId } from '../../base/node-limits.ts';
import type { Observer } from '../../ports/observer.ts';
import type { AnyDefinition } from '../../typed/definition.ts';
import { checkFrozen, type Deployed, deployedOf, unfrozenEdit } from '../../typed/deployed.ts';
import type { MachineFinding } from '../../typed/health.ts';
import type { NodeOptions } from './api/options.ts';
import type { MachineOptions } from './machine-options.ts';

/** The code that a node runs in the place of a service's source. */
export interface FrozenMachine extends Deployed {
  readonly unfrozenEdit: MachineFinding | undefined;
}

interface Setting extends MachineOptions, Pick<NodeOptions, 'nodeId' | 'listen'> {
  readonly backup?: unknown;
  readonly logger: Observer;
  /** False in tests and simulations. */
  readonly isRealTime: boolean;
}

/**
 * The frozen code of each machine, keyed by its value in `machines` or `stateMachine`. A node that
 * nobody can join and that has no backup shares its log with no other code, so it may run the
 * source.
 *
 * @throws INVALID_OPTION
 */
export function frozenMachines(setting: Setting): ReadonlyMap<unknown, FrozenMachine> {
  const { nodeId, listen, backup, logger } = setting;
  const frozen = new Map<unknown, FrozenMachine>();
  if (!setting.isRealTime) return frozen;
  const isDevelopment = nodeId === developmentId && listen.endsWith(':0') && backup === undefined;
  const given = [...setting.machines, ['stateMachine', setting.stateMachine] as const];
  for (const [name, machine] of given) {
    const deployed = deployedOf(machine);
    if (deployed === undefined || frozen.has(machine)) continue;
    const { definition } = deployed;
    const source = (Object(machine) as { readonly definition: AnyDefinition }).definition;
    if (!isDevelopment) checkFrozen(name, source, definition);
    const files = deployed.findEdits();
    if (files.length > 0) {
      const advice = isDevelopment ? adviceInDevelopment : adviceInCluster;
      const fields = { machine: name, version: definition.version, files, advice };
      logger({ level: 'warn', name: 'edit-not-frozen', fields });
    }
    if (isDevelopment) continue;
    const finding = files.length > 0 ? unfrozenEdit(files, definition) : undefined;
    frozen.set(machine, { ...deployed, unfrozenEdit: finding });
  }
  return frozen;
}

const adviceInDevelopment =
  'This development node runs the edited commands. Migrations, and all edits in a cluster, take effect only after kommander freeze.';
const adviceInCluster =
  'This node runs the frozen code, without the edit. Run kommander freeze, and deploy again.';
