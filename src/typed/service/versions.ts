// The versions of a machine. Each definition names the one before it, so that a node has the code
// of every version that a partition may be in, and an entry runs as it first did.

import { FreeKommanderError } from '../../base/errors.ts';
import { type Operation, plainQuery } from '../commands/operations.ts';
import type { AnyDefinition } from '../definition.ts';

export interface Version {
  readonly number: number;
  readonly definition: AnyDefinition;
  /**
   * The first version of a machine with `apply` alone. It has no time, timers or journal, and the
   * entries and snapshots that earlier releases know.
   */
  readonly isPlain: boolean;
  readonly commands: ReadonlyMap<string, Operation>;
  readonly queries: ReadonlyMap<string, Operation>;
}

/** The versions that a node has the code of. Their numbers are consecutive. */
export interface Versions {
  readonly all: readonly Version[];
  readonly oldest: Version;
  readonly newest: Version;
}

/** Ends the advice for a state that does not fit its code. */
export const beginAnew =
  'While you develop, you can begin anew instead: stop the node, and delete its data directory';

export function versionsOf(definition: AnyDefinition): Versions {
  const { version: number = 1, previous, commands, queries } = definition;
  const isPlain = number === 1 && commands === undefined;
  const newest: Version = {
    number,
    definition,
    isPlain,
    commands: new Map(Object.entries(commands ?? {})),
    queries: new Map(
      Object.entries(queries ?? {}).map(([name, each]) => [
        name,
        isPlain ? plainQuery(each) : each,
      ]),
    ),
  };
  const earlier =
    previous === undefined ? [] : versionsOf(previous.definition as AnyDefinition).all;
  return { all: [...earlier, newest], oldest: earlier[0] ?? newest, newest };
}

/** The code of a version that a partition is in. @throws APPLY_FAILED this node lacks it */
export function versionAt({ all, oldest, newest }: Versions, number: number): Version {
  const version = all[number - oldest.number];
  if (version !== undefined) return version;
  const advice =
    number > newest.number
      ? `this node's code ends at version ${newest.number}; deploy the newer code`
      : `this node's code begins at version ${oldest.number}; put the earlier definition back as \`previous\``;
  throw new FreeKommanderError(
    `the partition needs version ${number} of its machine, but ${advice} and restart the node. Nothing is lost`,
    { code: 'APPLY_FAILED', details: { version: number } },
  );
}

/** The versions whose migrations lead from one version to a later one. @throws as `versionAt` */
export function versionsBetween(versions: Versions, from: number, to: number): Version[] {
  return Array.from({ length: to - from }, (_, at) => versionAt(versions, from + 1 + at));
}

/** The error for a partition whose first version was another kind of definition. */
export function otherKind(kind: 'with' | 'without'): Error {
  return new FreeKommanderError(
    `version 1 of this partition is a machine ${kind} \`commands\`, unlike this node's; put that definition back, name it as \`previous\` of a version 2, and restart the node. Nothing is lost`,
    { code: 'APPLY_FAILED', details: { version: 1 } },
  );
}

/**
 * The error for a command that its caller's definition of this version had. Passing over it would
 * rewrite history, or part this replica from those that have the command.
 */
export function editedVersion({ number }: Version, command: string): Error {
  return new FreeKommanderError(
    `the log has the command ${JSON.stringify(command.slice(0, 64))} of version ${number}, which this node's definition of that version lacks; restart the node with a definition that has it, and add, rename or remove commands only in a new version. Nothing is lost. ${beginAnew}`,
    { code: 'APPLY_FAILED' },
  );
}
