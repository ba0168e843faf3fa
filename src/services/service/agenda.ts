// Computes a replica's agenda: what it reports to its node about its versions, its next timer and
// the steps that are due. From the agenda, the leader knows when to append an entry that fires
// timers or migrates the state. `header` is the partition's replicated metadata.

import { correctedBeforeMs, stampMsFor } from '../../base/log-time.ts';
import type { Agenda } from '../../ports/service-steps.ts';
import type { Replica } from './apply-entry.ts';
import { latestCodeIds } from './code-ids.ts';
import { workflowsKey } from './commands.ts';
import { dueStepsOf, rulesOf } from './due-steps.ts';
import { blockingConsumerOf } from './journal.ts';
import { isBlockedByOutbox } from './messages/outgoing-messages.ts';
import { roomFactsOf } from './room.ts';
import { sheddableBytesOf } from './shedding.ts';
import { canSplit } from './store.ts';
import { findVersion, type Version, type Versions, versionsBetween } from './versions.ts';

export function agendaOf(replica: Replica): Agenda {
  const { versions, store } = replica;
  const { header, timers, splitObstacle, durableBytes, statementBytesMax } = store;
  const { builds, oldest, newest } = versions;
  const currentVersion = findVersion(versions, header.version);
  // A new partition has no version yet, and a node may lack the code of the state's version. The
  // facts below then come from the first version, or with builds (bundled code) from the newest.
  const version = currentVersion ?? (builds === undefined ? versions.all[0] : undefined) ?? newest;
  const { definition } = version;
  const nextTimer = timers.first();
  // Timers wait under backpressure: a lagging consumer, or too many unsent messages.
  const isTimerBlocked =
    nextTimer &&
    (blockingConsumerOf(store, version) || isBlockedByOutbox(store, version, nextTimer.command));
  const dueMs = isTimerBlocked ? undefined : nextTimer?.dueMs;
  const rules = rulesOf(replica, version, currentVersion ?? newest);
  const dueSteps = dueStepsOf(replica, version, rules);
  const { lacked } = replica;
  // Nobody can take a field out of a frozen version that a later one has replaced.
  const isReplaced = newest.definition._code !== undefined && header.version !== newest.number;
  return {
    version: header.version,
    isPlain: header.version === 1 && versions.oldest.isPlain,
    canSplit: canSplit(definition),
    ...(splitObstacle !== undefined && { splitObstacle }),
    ...(durableBytes !== undefined && { _storeBytes: durableBytes, _rowBytes: store.rowBytes }),
    ...(statementBytesMax !== undefined && { _statementBytesMax: statementBytesMax }),
    ...(lacked?.version === header.version && !isReplaced && { _absentFields: lacked.fields }),
    // `oldest` begins the unbroken series of versions that this node has. The node may also have
    // the build of the state's version, but lack a later one that this partition has skipped. So
    // the current version may be below `oldest`.
    oldestVersion: Math.min(oldest.number, currentVersion?.number ?? oldest.number),
    newestVersion: versions.newest.number,
    ...(versions.newest.definition._code?.id && { codeIds: latestCodeIds(versions) }),
    ...(builds && { _build: builds.facts() }),
    isOnDemand: isOnDemand(versions, header.version),
    isBuiltIn: versions.newest.definition.builtIn === true,
    ...(versions.newest.definition.health && { hasHealth: true }),
    ...(versions.newest.definition.name !== undefined && { hasName: true }),
    ...(workflowsKey in newest.definition && {
      _comesWithRelease: true,
      _memory: {
        sheddableBytes: currentVersion && sheddableBytesOf(store, currentVersion),
        room: currentVersion && roomFactsOf(store, currentVersion),
      },
    }),
    dueMs: dueMs && stampMsFor(header, dueMs),
    correctedBeforeMs: correctedBeforeMs(header),
    ...(dueSteps.length > 0 && { _dueSteps: dueSteps }),
    _rules: rules,
    ...(store.hasInitialEntries && { _hasInitialEntries: true }),
    ...(currentVersion &&
      currentVersion.number < newest.number && { _migrations: migrationsOf(replica) }),
  };
}

/** For each version still ahead of the partition: how its migration runs, and if it can fail. */
function migrationsOf({ versions, store }: Replica): NonNullable<Agenda['_migrations']> {
  const laterVersions = migrationPathFrom(versions, store.header.version);
  const kinds = laterVersions.map((each) => store.migrationKindOf(each));
  const canFail = laterVersions.map((each) => dropsCommand(each) || store.canMigrationFail(each));
  return { kinds, canFail, step: store.migrationStep };
}

/** None if the migrations do not lead to the newest version. Its dry run will say why. */
function migrationPathFrom(versions: Versions, from: number): Version[] {
  try {
    return versionsBetween(versions, from, versions.newest.number);
  } catch {
    return [];
  }
}

/**
 * Whether a version removes a command. Any write before the switch may then set a timer for that
 * command, which the new version cannot fire.
 */
function dropsCommand({ former, commands }: Version): boolean {
  return [...(former?.commands.keys() ?? [])].some((name) => !commands.has(name));
}

/** Whether the partition leaves `version` only when a caller needs a later one. */
function isOnDemand(versions: Versions, version: number): boolean {
  const { builds, newest } = versions;
  const isPastOrOnDemand = ({ number, definition }: Version): boolean =>
    number <= version || definition.switchOnDemand === true;
  return version < newest.number && (builds ? [newest] : versions.all).every(isPastOrOnDemand);
}
