// Which of the options `stateMachine` and `machines` serves a partition; pure functions of the
// options and the partition map.
//
// Each state machine has a numbered hash space, the range of key hashes that its partitions divide.
// `map.machines[space]` is the machine's name. Space 0 is that of the option `stateMachine`, and
// has no name unless the same machine is also given in `machines`.

import { nodeIdRule } from '../../base/endpoint.ts';
import { invalidOption, type KommanderError } from '../../base/errors.ts';
import { isName } from '../../base/option-table.ts';
import { isObject } from '../../base/plain-object.ts';
import { unusedAssignment, unusedItems, unusedVariable } from '../../base/unused.ts';
import { hasUnnamedKeys, type PartitionMap } from '../../cluster/partition-map.ts';
import type { MachineFactory } from '../../ports/state-machine.ts';
import type { NodeOptions } from './api/options.ts';

export interface MachineOptions {
  readonly stateMachine?: NodeOptions['stateMachine'] | undefined;
  /** Ascending by name. */
  readonly machines: ReadonlyMap<string, MachineFactory>;
}

export const machinesMax = 64;

/** @throws INVALID_OPTION */
export function areMachines(machines: unknown): boolean {
  if (!isObject(machines) || !(Symbol.toStringTag in machines ? isModule(machines) : true))
    return false;
  if (Array.isArray(machines) || Object.keys(machines).length > machinesMax) return false;
  const names = new Map<unknown, string>();
  for (const [name, machine] of Object.entries(machines)) {
    if (!isName(name))
      throw invalidOption('machines', `has the name "${name}"; expected ${nodeIdRule}`);
    if (typeof machine !== 'function')
      throw invalidOption(
        'machines',
        `gives "${name}" no function; pass the result of defineMachine, or a function that creates a state machine`,
      );
    if (names.has(machine))
      throw invalidOption(
        'machines',
        `has the same machine as "${names.get(machine)}" and "${name}", so a call could not tell them apart; define it once for each name`,
      );
    names.set(machine, name);
    const definedName = addressedName(machine) ?? name;
    if (definedName !== name)
      throw invalidOption(
        'machines',
        `has "${name}", whose definition has the name "${definedName}". Messages find a state by that name, so the two must be equal; if the cluster has the service already, keep the name that it has here`,
      );
  }
  return true;
}

/**
 * Rejects a named service as `stateMachine`: the map would not record the name, so a rename would
 * go undetected. @throws INVALID_OPTION
 */
export function checkUnnamed(stateMachine: unknown): void {
  const name = addressedName(stateMachine);
  if (name !== undefined)
    throw invalidOption(
      'stateMachine',
      `is a service with the name "${name}", which belongs in the option machines alone. If it has data, first deploy it without a name in both options`,
    );
}

/**
 * The name by which messages address a service. It is also the service's key in `machines`, so the
 * partition map records it, and `renamingRefusal` detects a rename. Undefined for a built-in
 * machine, whose name never changes.
 */
function addressedName(machine: unknown): string | undefined {
  const { definition } = Object(machine) as {
    readonly definition?: { readonly name?: string; readonly builtIn?: boolean };
  };
  return definition?.builtIn ? undefined : definition?.name;
}

/** Of objects with a `toStringTag`, only a module is valid: a `Map` or promise would look empty. */
function isModule(value: object): boolean {
  return Reflect.get(value, Symbol.toStringTag) === 'Module';
}

export function areVersions(versions: unknown): boolean {
  if (!isObject(versions) || Symbol.toStringTag in versions || Array.isArray(versions))
    return false;
  return Object.values(versions).every(
    (version) => Number.isSafeInteger(version) && Number(version) >= 1,
  );
}

/**
 * Resolves the option `holdVersions`, which pins services to versions. The result is keyed by each
 * machine's name in `machines`, or by `stateMachine` if it has none. An entry that would be ignored
 * is refused, because the upgrade that it should prevent cannot be undone.
 *
 * @throws INVALID_OPTION
 */
export function heldVersions(
  options: MachineOptions,
  holdVersions: NodeOptions['holdVersions'] = {},
): Map<string, number> {
  const { stateMachine, machines } = options;
  const versionsByName = new Map<string, number>();
  for (const [key, version] of Object.entries(holdVersions)) {
    const machine = machines.get(key) ?? (key === 'stateMachine' ? stateMachine : undefined);
    if (machine === undefined) {
      const names = [...machines.keys(), ...(stateMachine ? ['stateMachine'] : [])].join(', ');
      throw invalidOption('holdVersions', `has "${key}", but the machines are: ${names || 'none'}`);
    }
    const name = nameOfMachine(options, machine) ?? key;
    versionsByName.set(name, Math.min(version, versionsByName.get(name) ?? version));
  }
  return versionsByName;
}

/** The name under which the option `machines` has a machine. */
export function nameOfMachine({ machines }: MachineOptions, machine: unknown): string | undefined {
  for (const [name, each] of machines) if (each === machine) return name;
  return undefined;
}

/** The hash space of a name; undefined while its partitions do not exist. */
export function spaceOfName(
  options: MachineOptions,
  map: PartitionMap,
  name: string,
): number | undefined {
  const space = map.machines.indexOf(name);
  if (space !== -1) return space;
  const isDefaultMachine = name === nameOfMachine(options, options.stateMachine);
  return isDefaultMachine && map.ranges[0]?.fromHash === 0 ? 0 : undefined;
}

/** @param space undefined for a partition without keys */
export function factoryOf(
  { stateMachine, machines }: MachineOptions,
  map: PartitionMap,
  space: number | undefined,
): MachineFactory | undefined {
  if (space === undefined) return stateMachine;
  return machines.get(map.machines[space] ?? '') ?? (space === 0 ? stateMachine : undefined);
}

/**
 * The machine names that the partition map does not record yet. The name of `stateMachine` comes
 * first.
 */
export function unrecordedNames(options: MachineOptions, map: PartitionMap): string[] {
  const names = [...options.machines.keys()].filter((name) => !map.machines.includes(name));
  const defaultMachineNames = names.filter((name) => spaceOfName(options, map, name) === 0);
  return [
    ...(hasUnnamedKeys(map) ? defaultMachineNames : []),
    ...names.filter((name) => !defaultMachineNames.includes(name)),
  ];
}

/** The machines that the map has, and the options do not. */
export function lackedMachines(options: MachineOptions, map: PartitionMap): string[] {
  return map.machines.flatMap((name, space) =>
    name && !factoryOf(options, map, space) ? name : [],
  );
}

/**
 * Detects a likely rename: `machines` has a name that the map lacks, and lacks one that the map
 * has. The renamed machine would get new, empty partitions, and its state would seem lost.
 */
export function renamingRefusal(
  options: MachineOptions,
  map: PartitionMap,
): KommanderError | undefined {
  const added = [...options.machines.keys()].find(
    (name) => spaceOfName(options, map, name) === undefined,
  );
  const declared = process.env[unusedVariable];
  const missingNames = lackedMachines(options, map).filter(
    (name) => !unusedItems(declared).includes(name),
  );
  const [missingName] = missingNames;
  if (added === undefined || missingName === undefined) return undefined;
  return invalidOption(
    'machines',
    `has the new name "${added}" and lacks "${missingName}", under which the cluster has stored a state. A renamed machine must keep its name here, as in { ${missingName}: ${added} }${addressedName(options.machines.get(added)) ? ', and in its definition' : ''}. If "${added}" is another service, set ${unusedAssignment(declared, missingNames)}, which keeps the data. To give "${missingName}" up, deploy without both, and call removeMachine`,
  );
}
