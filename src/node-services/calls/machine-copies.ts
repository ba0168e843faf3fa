// Maps a duplicate of a state machine's definition, from another evaluation of its module, to the
// definition with which the node was opened. Frameworks evaluate a module once for pages and once
// for routes, and again after an edit. The copy serves only as an address: the node runs the code
// with which it was opened.

import process from 'node:process';
import { invalidArgument } from '../../base/errors.ts';
import { partOf } from '../../base/parts.ts';
import { nameOfMachine } from '../../node/shared/index.ts';
import type { AnyDefinition } from '../../services/definition.ts';
import type { Owner } from './typed-handles.ts';

/** Under this key, `sharedNode` gives all evaluations of a machine the same string. */
export const sharedMachineKey: unique symbol = Symbol.for('kommander.sharedMachine');

interface Defined {
  readonly definition?: AnyDefinition;
  readonly [sharedMachineKey]?: string;
}

/**
 * The machine in the option `machines` of which `requested` is a copy; otherwise `requested`
 * itself.
 * @throws INVALID_ARGUMENT the copy has a command or query that the node lacks
 */
export function registeredMachine<Machine>(owner: Owner, requested: Machine): Machine {
  const { settings } = owner.metering;
  if (requested === settings.stateMachine || nameOfMachine(settings, requested) !== undefined)
    return requested;
  const { definition: copy, [sharedMachineKey]: sharedId } = Object(requested) as Defined;
  for (const [name, machine] of settings.machines) {
    const { definition: registered, [sharedMachineKey]: registeredSharedId } = machine as Defined;
    if (sharedId !== undefined && sharedId === registeredSharedId) return machine as Machine;
    if (copy?.name === undefined || copy.name !== registered?.name) continue;
    if ((copy.version ?? 1) !== (registered.version ?? 1)) continue;
    checkOperations(name, { copy, own: registered });
    // The development servers of Next.js and Vite set this variable.
    if (process.env.NODE_ENV === 'development') warnOnce(owner, name);
    return machine as Machine;
  }
  return requested;
}

const advice = 'To run edited code after a hot reload, open the node with sharedNode';

function checkOperations(
  name: string,
  { copy, own: registered }: Record<'copy' | 'own', AnyDefinition>,
): void {
  for (const kind of ['commands', 'queries'] as const) {
    const missingName = Object.keys(copy[kind] ?? {}).find(
      (each) => registered[kind]?.[each] === undefined,
    );
    if (missingName === undefined) continue;
    const problem = `this node was opened with a service "${name}" that lacks "${missingName}"`;
    throw invalidArgument('machine', `${problem}. ${advice}`);
  }
}

function warnOnce(owner: Owner, machine: string): void {
  const warned = partOf(owner, newWarned);
  if (warned.has(machine)) return;
  warned.add(machine);
  const fields = { machine, advice: `This node runs the code that it was opened with. ${advice}.` };
  owner.metering.settings.logger({ level: 'warn', name: 'reload-ignored', fields });
}

function newWarned(): Set<string> {
  return new Set();
}
