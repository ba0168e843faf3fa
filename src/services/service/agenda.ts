// What a replica tells its node about its versions, its timers and its journal.

import { correctedBeforeMs, stampMsFor } from '../../base/log-time.ts';
import type { Agenda, JournalStage } from '../../ports/service-steps.ts';
import { canSplit } from '../validation.ts';
import type { Replica } from './apply-entry.ts';
import { latestCodeIds } from './code-ids.ts';
import { workflowsKey } from './commands.ts';
import { blockerOf, isCrowded } from './journal.ts';
import { isUpgraded } from './journal-watermarks.ts';
import { lacksRoom } from './messages/outgoing-messages.ts';
import { findVersion, type Version, type Versions, versionsBetween } from './versions.ts';

export function agendaOf(replica: Replica): Agenda {
  const { versions, store } = replica;
  const { header, timers, splitObstacle, durableBytes } = store;
  const { builds, oldest, newest } = versions;
  const present = findVersion(versions, header.version);
  const version = present ?? (builds === undefined ? versions.all[0] : undefined) ?? newest;
  const { definition } = version;
  const first = timers.first();
  // Timers wait while commands are refused.
  const isHeld = first && (blockerOf(store, version) || lacksRoom(store, version, first.command));
  const dueMs = isHeld ? undefined : first?.dueMs;
  return {
    version: header.version,
    isPlain: header.version === 1 && versions.oldest.isPlain,
    canSplit: canSplit(definition),
    ...(splitObstacle !== undefined && { splitObstacle }),
    ...(durableBytes !== undefined && { _storeBytes: durableBytes }),
    // A node may have the build of this state, and lack one that this partition has left out.
    oldestVersion: Math.min(oldest.number, present?.number ?? oldest.number),
    newestVersion: versions.newest.number,
    ...(versions.newest.definition._code?.id && { codeIds: latestCodeIds(versions) }),
    ...(builds && { _build: builds.facts() }),
    isOnDemand: isOnDemand(versions, header.version),
    isBuiltIn: versions.newest.definition.builtIn === true,
    ...(versions.newest.definition.health && { hasHealth: true }),
    ...(versions.newest.definition.name !== undefined && { hasName: true }),
    ...(workflowsKey in versions.newest.definition && { isWorkflows: true }),
    ...(header.imports !== undefined && { hasImports: true }),
    ...(header.hasImportCycles && { hasImportCycles: true }),
    dueMs: dueMs && stampMsFor(header, dueMs),
    correctedBeforeMs: correctedBeforeMs(header),
    ...(!version.isPlain && !definition.builtIn && { journal: journalStage(replica, version) }),
    ...(present && present.number < newest.number && { _migrations: migrationsOf(replica) }),
  };
}

function migrationsOf({ versions, store }: Replica): NonNullable<Agenda['_migrations']> {
  const later = stepsAfter(versions, store.header.version);
  const kinds = later.map((each) => store.migrationKindOf(each));
  const canFail = later.map(
    (each, at) =>
      dropsCommand(each) || (kinds[at] !== 'none' && (store.canMigrationFail?.(each) ?? true)),
  );
  return { kinds, canFail, step: store.migrationStep };
}

/** None if the migrations do not lead to the newest version. Its dry run will say why. */
function stepsAfter(versions: Versions, from: number): Version[] {
  try {
    return versionsBetween(versions, from, versions.newest.number);
  } catch {
    return [];
  }
}

/** Any write may then set a timer that the new build cannot fire. */
function dropsCommand({ former, commands }: Version): boolean {
  return [...(former?.commands.keys() ?? [])].some((name) => !commands.has(name));
}

function journalStage({ store, isUpgradeAsked }: Replica, version: Version): JournalStage {
  if (isUpgraded(store.header.marks)) return 'upgraded';
  return isUpgradeAsked || isCrowded(store, version) ? 'wanted' : 'earlier';
}

function isOnDemand(versions: Versions, version: number): boolean {
  const { builds, newest } = versions;
  const isPassive = ({ number, definition }: Version): boolean =>
    number <= version || definition.switchOnDemand === true;
  return version < newest.number && (builds ? [newest] : versions.all).every(isPassive);
}
