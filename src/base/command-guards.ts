// Lets a program forbid the commands of services where they would be a mistake, such as in work
// that may be repeated. Nodes and clients both run these guards before they send a command.

import { sharedValue } from './copies.ts';

/** Shared by all copies of the package, so a guard also covers the callers of another copy. */
const guards = sharedValue('commandGuards', new Set<(command: string) => void>());

/**
 * Registers `guard`, which is called in the caller's context whenever this thread calls a command
 * of a service. The call rejects with what `guard` throws. A client learns only from the first
 * answer that a name is a command, so the guard cannot keep that first call from running.
 *
 * @returns what removes the guard
 */
export function guardCommands(guard: (command: string) => void): () => void {
  guards.add(guard);
  return () => void guards.delete(guard);
}

/** Throws what a guard throws. */
export function passGuards(command: string): void {
  if (guards.size > 0) for (const guard of guards) guard(command);
}
