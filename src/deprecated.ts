// The deprecated types of the main entry, which `defineMachine` with `apply` takes and returns.
// They are aliases, because an editor does not show the comment of a re-export.

import type * as definition from './services/definition.ts';
import type * as machine from './services/machine.ts';

/** @deprecated Use `ServiceDefinition` of `kommander`. */
export type MachineDefinition<
  State,
  Command,
  Result,
  Queries = unknown,
  Earlier = never,
> = definition.MachineDefinition<State, Command, Result, Queries, Earlier>;
/** @deprecated Use `Service` of `kommander`. */
export type Machine<State, Command, Result, Queries = unknown> = machine.Machine<
  State,
  Command,
  Result,
  Queries
>;
