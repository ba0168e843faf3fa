// Tries a migration on a copy of a replica's state before the partition switches to a later version
// of its service. A migration that throws in the switch itself would stop all replicas at once.
// Every replica makes the dry run, because nodes may have different builds of one version while a
// correction is being deployed.
//
// The leader asks for a dry run with `dryRunTopic`. The replica keeps the result in
// `versionState.dryRun` for a limited time, because the state keeps changing. A dry run begins in a
// pause of the applier, between two entries. If the migration is `blocking`, no entry is applied
// until the dry run ends.

import { flag, record, whole } from '../../../../base/codec.ts';
import { isKommanderError } from '../../../../base/errors.ts';
import { messageOf } from '../../../../base/thrown.ts';
import type { PartitionId } from '../../../../ports/wal.ts';
import { termAt } from '../../../../raft/log.ts';
import type { LogIndex } from '../../../../raft/types.ts';
import { isFeatureAvailable, poll, type Topic } from '../../../peers/index.ts';
import { limitsIn, nowMs } from '../../../shared/index.ts';
import { addPause, cancelPause } from '../../pauses.ts';
import { ownRangeOf } from '../../ranges/own-range.ts';
import { leaderNode } from '../../replicas.ts';
import {
  blocksWritesForDryRun,
  codeIdAt,
  reviewVersion,
} from '../../service-versions/own-version.ts';
import type { Pause } from '../../state/apply.ts';
import type { Replicas } from '../../state/context.ts';
import { isUnusable, type Partition } from '../../state/partition.ts';
import type { DryRun, VersionState } from '../../state/services/steps.ts';
import { migrationKindOf, runExclusiveDryRun } from './migration-cost.ts';

export interface DryRunRequest {
  readonly partitionId: PartitionId;
  readonly version: number;
}

/**
 * A failed dry run stays valid for this many times the sum of its duration and an election timeout.
 */
const failedFactor = 30;
/**
 * A passed dry run stays valid for this many times as long as the dry runs of all partitions take
 * on this node.
 */
const passedFactor = 10;
/** Election timeouts that a dry run waits for the applier. */
const pauseElectionsMax = 10;
const failureLengthMax = 500;

/** Answers whether the migration has passed. A caller that times out asks again. */
export const dryRunTopic: Topic<DryRunRequest, boolean, Replicas> = {
  name: 'versions.try',
  callLimit: 'upkeep',
  isReadOnly: true,
  request: record<DryRunRequest>({ partitionId: whole, version: whole }),
  response: flag,
  async answer(replicas, { partitionId, version }, from) {
    const partition = replicas.partitions.get(partitionId);
    if (partition === undefined) return false;
    const isTried = (): boolean => validDryRun(replicas, partition)?.version === version;
    // The partition's own leader makes up for a state that lacks entries, by a dry run of its own.
    const isFit = (): boolean =>
      isTried() ||
      from === leaderNode(replicas, partition) ||
      hasNoState(partition) ||
      knowsCommitted(partition);
    const limits = limitsIn(replicas, replicas.settings.electionMs / 2);
    if (!isFit() && (await poll(replicas.peers, limits, isFit)) === undefined) return false;
    if (!isTried()) await tryMigration(replicas, partition, version);
    return isTried() && partition.versionState?.dryRun?.failure === undefined;
  },
};

/**
 * After a start, the state may lack entries until a leader has committed one in the current term.
 */
export function knowsCommitted({ raft }: Partition): boolean {
  return raft.leader !== undefined && termAt(raft.log, raft.log.commitIndex) === raft.currentTerm;
}

/** Such a replica has no state to try, and will apply the switch later, or get a snapshot. */
function hasNoState({ stopError, keyRange }: Partition): boolean {
  return stopError !== undefined || keyRange.applied.isEmptied;
}

/**
 * The most recent dry run, unless it has expired: the state changes, so no dry run is valid for
 * ever. A passed dry run must stay valid until all other replicas of all partitions have made their
 * dry runs, which run one at a time and each after a call from the leader.
 */
export function validDryRun(replicas: Replicas, partition: Partition): DryRun | undefined {
  const { serviceSteps, partitions, settings } = replicas;
  const dryRun = lastDryRunOf(partition);
  if (dryRun === undefined) return undefined;
  // A split or merge has changed the partition's keys since.
  if (dryRun.index < partition.keyRange.sinceIndex) return undefined;
  if (dryRun.failure !== undefined) return isLongAgo(replicas, dryRun) ? undefined : dryRun;
  const allDryRunsMs = serviceSteps.dryRunsMs + partitions.size * settings.tickMs;
  const staleAtMs = dryRun.endedMs + 2 * settings.electionMs + passedFactor * allDryRunsMs;
  return nowMs(replicas) < staleAtMs ? dryRun : undefined;
}

/** The most recent dry run, unless its version number now stands for different code. */
export function lastDryRunOf({ versionState }: Partition): DryRun | undefined {
  const { dryRun, facts } = versionState ?? {};
  return dryRun && facts && dryRun.id === codeIdAt(facts, dryRun.version) ? dryRun : undefined;
}

/** Drops a dry run of other code, so that it does not count if that code comes back. */
export function forgetOutdatedDryRun(replicas: Replicas, partition: Partition): void {
  const { versionState } = partition;
  if (versionState === undefined || lastDryRunOf(partition) !== undefined) return;
  replicas.serviceSteps.dryRunsMs -= costMs(replicas, versionState.dryRun);
  versionState.dryRun = undefined;
}

/** Whether a dry run can be repeated without taking much of the node's time. */
export function isLongAgo(replicas: Replicas, { endedMs, durationMs }: DryRun): boolean {
  return nowMs(replicas) >= endedMs + failedFactor * (replicas.settings.electionMs + durationMs);
}

/**
 * Makes a dry run, or waits for the one that is under way, whatever its version. Never rejects.
 *
 * @param onTurn is called just before the dry run, unless this call only waits for one under way
 */
export function tryMigration(
  replicas: Replicas,
  partition: Partition,
  version: number,
  onTurn?: () => void,
): Promise<void> {
  const { serviceSteps } = replicas;
  const { versionState } = partition;
  if (versionState === undefined) return Promise.resolve();
  if (versionState.pendingDryRun !== undefined) return versionState.pendingDryRun;
  const dryRun = (): Promise<void> => {
    onTurn?.();
    return tryFromPause(replicas, partition, versionState, version);
  };
  // Dry runs take turns: on this node behind `lastDryRun`, and among the nodes in
  // `runExclusiveDryRun`. But that of a built-in machine, or one without a migration, disturbs
  // nobody, and must not wait for the long one of another service.
  const isLight = versionState.facts.isBuiltIn || migrationKindOf(partition, version) === 'none';
  const trying = isLight
    ? dryRun()
    : serviceSteps.lastDryRun.then(() =>
        runExclusiveDryRun(replicas, { partition, version }, dryRun),
      );
  versionState.pendingDryRun = trying.then(() => {
    versionState.pendingDryRun = undefined;
  });
  if (!isLight) serviceSteps.lastDryRun = versionState.pendingDryRun;
  return versionState.pendingDryRun;
}

/**
 * Begins the dry run in a pause of the applier, which lasts for the whole dry run only if the
 * migration is `blocking`. Never rejects. It leaves no result if no pause comes, or if the state is
 * replaced meanwhile.
 */
function tryFromPause(
  replicas: Replicas,
  partition: Partition,
  versioning: VersionState,
  version: number,
): Promise<void> {
  const { clock, electionMs } = replicas.settings;
  const { promise, resolve } = Promise.withResolvers<void>();
  const id = codeIdAt(versioning.facts, version);
  const triedIndex = (): LogIndex =>
    Math.max(partition.applyState.lastApplied, partition.keyRange.sinceIndex);
  const recordDryRun = (result: Pick<DryRun, 'failure' | 'index' | 'durationMs'>): void => {
    const dryRun = { ...result, version, id, endedMs: nowMs(replicas) };
    replicas.serviceSteps.dryRunsMs +=
      costMs(replicas, dryRun) - costMs(replicas, versioning.dryRun);
    versioning.dryRun = dryRun;
  };
  if (hasNoState(partition)) {
    recordDryRun({ failure: undefined, index: triedIndex(), durationMs: 0 });
    return Promise.resolve();
  }
  const onMissed = (): void => {
    timer.cancel();
    cancelPause(partition.applyState, pause);
    resolve();
  };
  const attempt = async (): Promise<void> => {
    const [index, beganMs] = [triedIndex(), nowMs(replicas)];
    // The version of a request that is withdrawn may cease to exist at any time.
    const exists = (): boolean =>
      version <= versioning.facts.newestVersion && id === codeIdAt(versioning.facts, version);
    const verdict = exists() ? await verdictOf(replicas, partition, version) : undefined;
    if (verdict !== undefined && exists())
      recordDryRun({ ...verdict, index, durationMs: nowMs(replicas) - beganMs });
    // The machine may have found that it can start no process, which makes its migrations
    // `blocking`. So its facts are read again.
    if (replicas.node.state === 'running' && partition.stopError === undefined)
      reviewVersion(replicas, partition);
  };
  const run = async (): Promise<void> => {
    timer.cancel();
    if (migrationKindOf(partition, version) !== 'blocking')
      return void attempt().then(resolve, resolve);
    await partition.snapshots.pendingSnapshot;
    await attempt().finally(resolve);
  };
  const timer = clock.setTimer(pauseElectionsMax * electionMs, onMissed);
  const { commitIndex, lastIndex } = partition.raft.log;
  // The leader's final dry run, during which it appends nothing, must see its whole log.
  const pause: Pause = {
    index: blocksWritesForDryRun(partition) ? lastIndex : commitIndex,
    onMissed,
    run,
  };
  addPause(replicas, partition, pause);
  return promise;
}

/**
 * The time that a dry run adds to a series of dry runs. After one that outlasts a tick, the leader
 * may need an election timeout to ask for the next.
 */
function costMs({ settings }: Replicas, dryRun: DryRun | undefined): number {
  const durationMs = dryRun?.durationMs ?? 0;
  return durationMs > settings.tickMs ? durationMs + settings.electionMs : durationMs;
}

const adviceForBuilds =
  'The earlier build goes on answering, so no edit takes effect, even in development. Correct the rows, and the dry run is repeated by itself; or correct the migration, and run kommander freeze FILE --replace MIGRATION.';
const adviceWithoutBuilds =
  'The earlier version goes on answering. Correct the data, and the dry run is repeated by itself; or correct migrate.';

/**
 * Runs the dry run. The result has no `failure` if it has passed. The result is undefined if the
 * dry run was cut short, and so says nothing about the migration.
 */
async function verdictOf(
  replicas: Replicas,
  partition: Partition,
  version: number,
): Promise<Pick<DryRun, 'failure'> | undefined> {
  const { id: partitionId, machine } = partition;
  // This switch has stopped replicas although it had passed its dry run. Another dry run would
  // prove nothing, and might hang as the switch did.
  if (
    replicas.skips.byPartition.get(partitionId)?.entries.some((each) => each.switchTo === version)
  )
    return {
      failure: `an operator has skipped the switch to this version; correct its migration, and deploy it ${partition.versionState?.facts._build ? 'as another build' : 'with a further version'}`,
    };
  const passed = { failure: undefined };
  // The replica will get the state of a peer, which makes a dry run of its own.
  if (isUnusable(partition)) return passed;
  const own = ownRangeOf(replicas, partition);
  // Without the range, it cannot be told whether a row would be stranded.
  if (own === undefined && partition.versionState?.facts.version !== 0) return undefined;
  const { applied } = partition.keyRange;
  try {
    const isUnchecked = !isFeatureAvailable(replicas.peers, 'checkedCommands');
    await machine?.tryVersion?.(version, blocksWritesForDryRun(partition), own?.range, isUnchecked);
    return passed;
  } catch (error) {
    if (isUnusable(partition)) return passed;
    // The rows that a merge has brought meanwhile were outside the range.
    if (partition.keyRange.isChanging || partition.keyRange.applied.version !== applied.version)
      return undefined;
    if (isKommanderError(error, 'PARTITION_BUSY') || isKommanderError(error, 'NODE_CLOSED'))
      return undefined;
    const fields = { partitionId, version, error };
    // The dry run needs a second copy of the state, but the real migration works in place and may
    // well fit. So this counts as passed.
    if (isKommanderError(error, 'MEMORY_FULL')) {
      replicas.observe({ level: 'warn', name: 'migration-not-tried', fields });
      return passed;
    }
    const advice = partition.versionState?.facts._build ? adviceForBuilds : adviceWithoutBuilds;
    replicas.observe({ level: 'error', name: 'migration-failed', fields: { ...fields, advice } });
    return { failure: messageOf(error).slice(0, failureLengthMax).toWellFormed() };
  }
}
