// The part of the partition map that says which build each version of a service is, and the two
// commands that change it; pure functions (docs/internals/builds.md). A build is a service's
// bundled code. A service is identified by `space`, the number of its hash space.
//
// Each service has a history: its versions with their builds, and the migrations that have run. The
// command `numberBuild` adds the next version to it. The command `cancelTimers` records an
// administrator's request that the switch (upgrade) to some build cancels the timers of one of the
// service's commands. That request waits in `cancelling`, until a new version lists it in
// `cancelled`.

import { type Codec, flag, list, optional, record, text, whole } from '../base/codec.ts';
import {
  type BuildHistory,
  type BuildProposal,
  historyLimits,
  type KnownMigration,
  type NumberedBuild,
} from '../ports/builds.ts';
import { spaceCountMax } from './hash-ranges.ts';

/** The histories of all services that have builds. */
export interface Builds {
  /** How many version numbers were assigned, in all histories together. A restore keeps it. */
  readonly numberedCount: number;
  readonly histories: readonly BuildHistory[];
}

export type BuildCommand =
  /** It has no effect if the history has this version already, so any node may send it. */
  | { readonly kind: 'numberBuild'; readonly space: number; readonly proposal: BuildProposal }
  | {
      readonly kind: 'cancelTimers';
      readonly space: number;
      readonly build: string;
      readonly command: string;
    };

/** Far more tables than any real schema has. */
const keysMax = 65_536;
export const keysCodec: Codec<NumberedBuild['keys']> = list(
  record<NumberedBuild['keys'][number]>({ table: text, column: text }),
  keysMax,
);
const commands = list(text, historyLimits.cancelledMax);
const version = record<NumberedBuild>({
  number: whole,
  build: text,
  since: whole,
  migrationCount: whole,
  keys: keysCodec,
  cancelled: commands,
  isFirst: flag,
});
const migrations = list(
  record<KnownMigration>({ name: text, hash: text, isReversible: flag, sql: optional(text) }),
  historyLimits.migrationsMax,
);

export const proposalCodec: Codec<BuildProposal> = record({ after: whole, version, migrations });

export const buildsCodec: Codec<Builds> = record<Builds>({
  numberedCount: whole,
  histories: list(
    record<BuildHistory>({
      space: whole,
      versions: list(version, historyLimits.versionsMax),
      migrations,
      cancelling: optional(
        record<NonNullable<BuildHistory['cancelling']>>({ build: text, commands }),
      ),
    }),
    spaceCountMax,
  ),
});

export function historyOf(builds: Builds | undefined, space: number): BuildHistory | undefined {
  return builds?.histories.find((each) => each.space === space);
}

/** Forgets the history of a service that is removed. */
export function withoutHistoryOf(builds: Builds, space: number): Builds {
  return { ...builds, histories: builds.histories.filter((each) => each.space !== space) };
}

/** @returns the next histories; undefined if the command has no effect; or why it is refused */
export function nextBuilds(
  builds: Builds | undefined,
  command: BuildCommand,
): Builds | string | undefined {
  const { space } = command;
  const empty = { space, versions: [], migrations: [], cancelling: undefined };
  const history = historyOf(builds, space) ?? empty;
  const isNumbering = command.kind === 'numberBuild';
  const next = isNumbering
    ? withNumberedBuild(history, command.proposal)
    : withCancelledTimers(history, command);
  if (typeof next !== 'object') return next;
  const { numberedCount = 0, histories = [] } = builds ? withoutHistoryOf(builds, space) : {};
  return { numberedCount: numberedCount + Number(isNumbering), histories: [...histories, next] };
}

/**
 * Adds the proposed version. The proposal names the last version that its sender knew, and is
 * refused if the history has grown since. So of two builds that compete for a number, only one gets
 * it.
 */
function withNumberedBuild(
  history: BuildHistory,
  { after: lastKnownNumber, version: proposed, migrations: changed }: BuildProposal,
): BuildHistory | string | undefined {
  const known = history.versions.find(({ number }) => number === proposed.number);
  if (known?.build === proposed.build && known.cancelled.join() === proposed.cancelled.join())
    return undefined;
  const last = history.versions.at(-1);
  if (
    lastKnownNumber !== (last?.number ?? 0) ||
    (last !== undefined && proposed.number !== lastKnownNumber + 1)
  )
    return `another build has become version ${last?.number ?? 0} meanwhile`;
  // A changed migration keeps its position, because a `Map` keeps the order of first insertion.
  const migrationsByName = new Map(
    [...history.migrations, ...changed].map((each) => [each.name, each]),
  );
  if (migrationsByName.size !== proposed.migrationCount || proposed.since > proposed.number)
    return `version ${proposed.number} does not fit the versions before it`;
  // Old versions are dropped, except the last `keptMax`, and those that a partition may still run:
  // `since` is a lower bound on the partitions' versions.
  const keptFrom = Math.min(proposed.since, proposed.number - historyLimits.keptMax + 1);
  const versions = [...history.versions.filter(({ number }) => number >= keptFrom), proposed];
  if (versions.length > historyLimits.versionsMax)
    return `a partition is ${versions.length} versions behind; let it switch first`;
  if (migrationsByName.size > historyLimits.migrationsMax)
    return `a service can have ${historyLimits.migrationsMax} migrations`;
  // Since the proposal was made, an administrator may have asked to cancel the timers of another
  // command. That request must stay pending.
  const { build, commands: wanted = [] } = history.cancelling ?? {};
  const hasPendingCancellation =
    build === proposed.build && wanted.some((each) => !proposed.cancelled.includes(each));
  const pendingCancellation =
    hasPendingCancellation || proposed.isFirst ? history.cancelling : undefined;
  return {
    ...history,
    versions,
    migrations: [...migrationsByName.values()],
    cancelling: pendingCancellation,
  };
}

function withCancelledTimers(
  history: BuildHistory,
  { build, command }: { readonly build: string; readonly command: string },
): BuildHistory | string | undefined {
  const earlier = history.cancelling?.build === build ? history.cancelling.commands : [];
  if (earlier.includes(command)) return undefined;
  if (earlier.length === historyLimits.cancelledMax)
    return `one switch can cancel the timers of ${earlier.length} commands`;
  return { ...history, cancelling: { build, commands: [...earlier, command] } };
}
