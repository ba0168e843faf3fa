// What a replica knows of the version of its machine. The machine may be in another thread, so the
// replica asks it whenever the version may have changed, with `agenda()`, and keeps the answer as
// `versioning.facts`. A switch is the entry at which the state migrates to a later version.

import { isThenable } from '../../../base/thenables.ts';
import { historyOf } from '../../../cluster/builds.ts';
import type { BuildNews } from '../../../ports/builds.ts';
import type { Agenda } from '../../../ports/service-steps.ts';
import type { LogIndex } from '../../../raft/types.ts';
import {
  checkUpgraded,
  featureObstacles,
  noteGatedVersion,
  noteImportsUsed,
  noteJournalUpgraded,
  noteServicesUsed,
  noteWorkflowsVersion,
  workflowsVersionIf,
} from '../../peers/index.ts';
import { factoryOf, isBorrowed, nameOfMachine } from '../../shared/index.ts';
import { missingVersionOf } from '../machine-failed.ts';
import { spaceHere } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import { hasReplica, isUnusable, type Partition } from '../state/partition.ts';
import type { Proposal } from '../state/proposals.ts';
import type { Versioning } from '../state/service-steps.ts';
import { markDirty } from '../turns.ts';
import { ungatedVersionMax } from './switch-plan.ts';

/**
 * Called when a machine is created, after a snapshot, a split, a merge or a switch, and when the
 * cluster has numbered a build.
 *
 * @param neededVersion see `BuildNews`
 */
export function reviewVersion(
  replicas: Replicas,
  partition: Partition,
  neededVersion?: number,
): void {
  let agenda: Agenda | PromiseLike<Agenda> | undefined;
  try {
    agenda = partition.machine?.agenda?.({ ...buildNewsOf(replicas, partition), neededVersion });
  } catch (error) {
    // The timers or the journal are damaged. The rebuild is followed by another review.
    if (!isUnusable(partition)) throw error;
  }
  if (agenda === undefined) return;
  if (!isThenable(agenda)) return noteVersion(replicas, partition, agenda);
  void Promise.resolve(agenda).then(
    (answer) => noteVersion(replicas, partition, answer),
    // The proxy for a machine in another thread has turned out to be no service.
    () => wakeWrites(replicas, partition),
  );
}

/**
 * What a machine is told about its builds. A partition without keys belongs to the option
 * `stateMachine`, whose hash space is 0.
 */
export function buildNewsOf(replicas: Replicas, { id }: Partition): BuildNews {
  const space = spaceHere(replicas, id) ?? 0;
  return { space, history: historyOf(replicas.cluster.map.builds, space) };
}

/** The id of one of the latest frozen versions. */
export function codeIdAt(facts: Versioning['facts'], version: number): string | undefined {
  return facts.codeIds?.[facts.newestVersion - version];
}

/** Keeps the machine's answer, and notes which features of the release it shows to be in use. */
export function noteVersion(replicas: Replicas, partition: Partition, agenda: Agenda): void {
  const formerVersion = partition.versioning?.facts.version;
  partition.versioning ??= {
    facts: agenda,
    switchIndex: 0,
    dryRun: undefined,
    trying: undefined,
    isBeginning: false,
    awaitedUntilTick: 0,
  };
  partition.versioning.facts = agenda;
  if (agenda.journal === 'upgraded') noteJournalUpgraded(replicas.peers);
  if (agenda.isWorkflows) noteWorkflowsVersion(replicas.peers, agenda.version);
  if (agenda.hasImports === true) noteImportsUsed(replicas.peers, agenda.hasImportCycles === true);
  if (agenda.isBuiltIn && agenda.version > ungatedVersionMax) noteGatedVersion(replicas.peers);
  if (agenda.version === formerVersion) return;
  if (agenda.version > 0 && !agenda.isPlain) noteServicesUsed(replicas.peers);
  wakeWrites(replicas, partition);
}

function wakeWrites(replicas: Replicas, partition: Partition): void {
  if (partition.proposals.queue.length > 0) markDirty(replicas, partition);
}

/** The replica has applied a switch, now or again after a restart. */
export function noteSwitch({ versioning }: Partition, index: LogIndex): void {
  if (versioning !== undefined) versioning.switchIndex = index;
}

/**
 * Whether a write must wait for the partition's first version. Otherwise its caller's code would
 * choose that version, which other replicas may lack.
 *
 * @throws UPGRADE_NEEDED
 */
export function awaitsVersion(
  replicas: Replicas,
  { machine, versioning }: Partition,
  { systemType, request }: Proposal,
): boolean {
  if ((versioning?.facts.version ?? 0) > 0 || machine?.agenda === undefined) return false;
  if (systemType !== undefined && request === undefined) return false;
  if (versioning !== undefined) checkUpgraded(replicas.peers, 'services', { upTo: 'hold' });
  return true;
}

/**
 * Whether writes are blocked for the leader's final dry run of a migration. That ends with the
 * term, as another leader may append.
 */
export function blocksWritesForDryRun({ versioning, raft }: Partition): boolean {
  return versioning?.heldInTerm === raft.currentTerm;
}

/** The name of a partition's machine in `holdVersions` and in the status of an upgrade. */
export function machineNameOf(replicas: Replicas, { id }: Partition): string {
  const { settings, cluster } = replicas;
  const factory = factoryOf(settings, cluster.map, spaceHere(replicas, id));
  return nameOfMachine(settings, factory) ?? 'stateMachine';
}

/** The version at which this node pins a partition (`holdVersions`), if it does. */
export function heldVersionOf(replicas: Replicas, partition: Partition): number | undefined {
  const { holdVersions, nodeId } = replicas.settings;
  const configuredVersion =
    holdVersions.size === 0 ? undefined : holdVersions.get(machineNameOf(replicas, partition));
  // The versions of the built-in workflows come with features of the release, so this node's
  // `holdGeneration` pins them too.
  const facts = partition.versioning?.facts;
  if (!facts?.isWorkflows) return configuredVersion;
  const allowed = workflowsVersionIf((name) =>
    featureObstacles(replicas.peers, name).every(
      (it) => it.nodeId !== nodeId || it.reason !== 'hold',
    ),
  );
  return allowed < facts.newestVersion
    ? Math.min(allowed, configuredVersion ?? allowed)
    : configuredVersion;
}

/**
 * The oldest version whose code this replica may need at its next start. A start begins with the
 * stored state, and replays the switches and merges after it. That holds for a removed replica
 * too, until its data is deleted.
 */
export function neededVersionOf(replicas: Replicas, partition: Partition): number | undefined {
  const stored = storedVersionOf(replicas, partition);
  if (stored === undefined) return undefined;
  const needed = stored || (partition.versioning?.facts.oldestVersion ?? 0);
  return Math.min(needed, missingVersionOf(partition.stopped) ?? needed);
}

/** The version in which a start would begin; 0 if that is not known, and undefined without data. */
export function storedVersionOf(replicas: Replicas, partition: Partition): number | undefined {
  const { versioning, ranging, storage, raft } = partition;
  if (!hasReplica(partition) && (raft.log.lastIndex === 0 || ranging.applied.isEmptied))
    return undefined;
  const changedIndex = Math.max(versioning?.switchIndex ?? 0, ranging.sinceIndex);
  const isStored =
    changedIndex <= storage.baseIndex &&
    !isBorrowed(storage.durableBase) &&
    replicas.ranges.retired.size === 0;
  return isStored ? (versioning?.facts.version ?? 0) : 0;
}

/**
 * Whether a replica that is being added must begin with a snapshot: the leader's log may still
 * reach back to a version whose code has been deleted.
 */
export function lacksFirstVersion(partition: Partition): boolean {
  if (partition.raft.log.lastIndex > 0 || hasReplica(partition)) return false;
  const { oldestVersion = 1, _build } = partition.versioning?.facts ?? {};
  return oldestVersion > 1 || _build !== undefined;
}
