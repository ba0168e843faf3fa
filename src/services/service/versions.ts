// The versions of a machine. Each definition names the one before it, so that a node has the code
// of every version that a partition may be in, and an entry runs as it first did. The versions of a
// service with builds (bundles of its code, which the cluster numbers) come from the cluster
// instead (`src/frozen/builds`).

import { UntypedKommanderError } from '../../base/errors.ts';
import type { BuildFacts, BuildNews } from '../../ports/builds.ts';
import type { Call } from '../call.ts';
import { type Operation, plainQuery } from '../commands/operations.ts';
import type { AnyDefinition } from '../definition.ts';

export interface Version {
  readonly number: number;
  readonly definition: AnyDefinition;
  /**
   * The first version of a machine with `apply` alone. It has no log time, timers or events, and
   * its entries and snapshots have neither calls nor a header.
   */
  readonly isPlain: boolean;
  readonly commands: ReadonlyMap<string, Operation>;
  readonly queries: ReadonlyMap<string, Operation>;
  /** The version from which `migrate` leads here, if that is not simply the one before. */
  readonly former?: Version;
  /** The commands whose timers the migration to this version cancels. */
  readonly cancelled?: readonly string[];
  /** What `memory/initial-entries.ts` has found out about `initial`, for all partitions. */
  initialEntries?: object;
}

/**
 * The versions that a node has the code of. Their numbers are consecutive. With `builds`, the
 * fields change whenever the cluster numbers a version, so they must not be cached.
 */
export interface Versions {
  /** With `builds`, only those that a partition may be in, and that have their number. */
  readonly all: readonly Version[];
  readonly oldest: Pick<Version, 'number' | 'isPlain'>;
  /** The code that this node was deployed with. With `builds`, its number may be a guess. */
  readonly newest: Version;
  readonly builds?: Builds | undefined;
}

/** The versions of a service with builds on one node. Their code is loaded when it is needed. */
export interface Builds {
  /**
   * The last number that the cluster has assigned. No entry, call or message may name a later one.
   */
  readonly lastNumber: number;
  /** The build of a version, whether or not this node has it. */
  buildAt(number: number): string | undefined;
  /** Undefined if this node lacks the version's build. */
  at(number: number): Version | undefined;
  /** As `versionsBetween`. @throws also if the migrations do not lead to that version */
  between(from: number, to: number): Version[];
  /** As `latestCodeIds`. */
  ids(): string[];
  /** What this node reports of its newest build. */
  facts(): BuildFacts;
  /** Takes the cluster's history of builds, which gives them their numbers. */
  hear(news: BuildNews): void;
  /** The versions of the same service for a node. */
  on(home: BuildsHome): Versions;
}

/** Under this key, a result of `node.service` has a function that returns `BuildFacts.dueFiles`. */
export const dueFilesKey: unique symbol = Symbol.for('kommander.dueFiles');

/** What a node gives a service with builds. */
export interface BuildsHome {
  /** Whether the node's own build is replaced by the present source. */
  readonly runsSource: boolean;
  /** Where the node keeps builds: a directory, or else their sources by their names. */
  readonly store: string | Map<string, string>;
  /** The node's variable KOMMANDER_UNUSED. */
  readonly unused?: string | undefined;
}

/**
 * The lowest alias. An alias is the number by which a caller names a build without knowing the
 * cluster's version numbers. All version numbers are lower.
 */
export const aliasMin: number = 2 ** 48;

/** Whether the caller has parsed the call's input for this version. */
export function isMeantFor(
  { number, definition: { _code } }: Version,
  { firstVersion, lastVersion }: Pick<Call, 'firstVersion' | 'lastVersion'>,
): boolean {
  // A version without a code id may run beside its unbundled source, whose calls use no alias.
  if (lastVersion >= aliasMin && _code?.id !== undefined) return lastVersion === _code.alias;
  return firstVersion <= number && number <= lastVersion;
}

/** Ends the advice for a state that does not fit its code. */
export const startOverAdvice =
  'While you develop, you can begin again instead: stop the node, and delete its data directory';

export function versionsOf(definition: AnyDefinition): Versions {
  const { previous, _code } = definition;
  if (_code?.versions !== undefined) return _code.versions as Versions;
  const newest = versionFrom(definition);
  const earlier =
    previous === undefined ? [] : versionsOf(previous.definition as AnyDefinition).all;
  return { all: [...earlier, newest], oldest: earlier[0] ?? newest, newest };
}

export function versionFrom(definition: AnyDefinition): Version {
  const { version: number = 1, commands, queries } = definition;
  const isPlain = number === 1 && commands === undefined;
  return {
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
}

/** Undefined if this node lacks the version. */
export function findVersion(versions: Versions, number: number): Version | undefined {
  const { builds } = versions;
  return builds === undefined ? versions.all[number - versions.oldest.number] : builds.at(number);
}

/** The last version that an entry, a state or a call may name. */
export function lastNumberOf({ builds, newest }: Versions): number {
  return builds?.lastNumber ?? newest.number;
}

/** The code of a version that a partition is in. @throws APPLY_FAILED this node lacks it */
export function versionAt(versions: Versions, number: number): Version {
  const version = findVersion(versions, number);
  if (version !== undefined) return version;
  throw missingVersionError(versions, number);
}

/** The error for a version that this node lacks, or of which it knows no build. */
export function missingVersionError(versions: Versions, number: number): Error {
  return new UntypedKommanderError(
    `the partition needs version ${number} of its machine, but ${adviceOn(versions, number)} and restart the node. Nothing is lost`,
    { code: 'APPLY_FAILED', details: { version: number } },
  );
}

function adviceOn({ builds, oldest, newest }: Versions, number: number): string {
  const build = builds?.buildAt(number);
  if (build !== undefined)
    return `this node lacks its build ${build}; add that to the image with \`kommander freeze FILE --keep ${build}\`,`;
  if (builds !== undefined)
    return 'that version is no build that the cluster has recorded; deploy the code that has it';
  return number > newest.number
    ? `this node's code ends at version ${newest.number}; deploy the newer code`
    : `this node's code begins at version ${oldest.number}; put the earlier definition back as \`previous\``;
}

/** The version from which the migration of one of `versionsBetween` begins. */
export function formerVersionOf(versions: Versions, { former, number }: Version): Version {
  return former ?? versionAt(versions, number - 1);
}

/** The versions whose migrations lead from one version to a later one. @throws as `versionAt` */
export function versionsBetween(versions: Versions, from: number, to: number): Version[] {
  if (versions.builds !== undefined) return versions.builds.between(from, to);
  return Array.from({ length: to - from }, (_, at) => versionAt(versions, from + 1 + at));
}

/** The error for a partition whose first version was another kind of definition. */
export function otherKindError(kind: 'with' | 'without'): Error {
  return new UntypedKommanderError(
    `version 1 of this partition is a machine ${kind} \`commands\`, unlike this node's; put that definition back, name it as \`previous\` of a version 2, and restart the node. Nothing is lost`,
    { code: 'APPLY_FAILED', details: { version: 1 } },
  );
}

/**
 * The error for a logged command that this node's definition of the version lacks, although the
 * caller's definition had it. Skipping it would rewrite history, or make this replica diverge from
 * those that have the command.
 */
export function editedVersionError({ number }: Version, command: string): Error {
  return new UntypedKommanderError(
    `the log has the command ${JSON.stringify(command.slice(0, 64))} of version ${number}, which this node's definition of that version lacks; restart the node with a definition that has it, and add, rename or remove commands only in a new version. Nothing is lost. ${startOverAdvice}`,
    { code: 'APPLY_FAILED' },
  );
}

/** Whether no version has turned the comparison of replicas off. */
export function comparesReplicas(versions: Versions): boolean {
  const known = versions.builds === undefined ? versions.all : [versions.newest];
  return known.every(({ definition }) => definition.compare !== false);
}

/**
 * The versions of one replica of a service with builds. A replica is made before it knows its node,
 * possibly by a function of the application, and then follows the versions of that node.
 */
export class FollowedVersions implements Versions {
  #followed: Versions;

  constructor(first: Versions) {
    this.#followed = first;
  }

  follow(other: Versions): void {
    this.#followed = other;
  }

  get all(): Versions['all'] {
    return this.#followed.all;
  }

  get oldest(): Versions['oldest'] {
    return this.#followed.oldest;
  }

  get newest(): Version {
    return this.#followed.newest;
  }

  get builds(): Builds | undefined {
    return this.#followed.builds;
  }
}
