// Creates named logs, and changes their limits, for a caller on any node. Both commands of the map
// have no effect once it shows their goal.

import { must } from '../../../base/assert.ts';
import { invalidOption } from '../../../base/errors.ts';
import { existingLog, nextMap, partitionBusy } from '../../../cluster/map-commands.ts';
import { checkedLimits, checkedLogName } from '../../../cluster/named-logs.ts';
import { logEntry, type MapEntry, type PartitionMap } from '../../../cluster/partition-map.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { nodesOf, type RetryPolicy, retryWhenMisrouted } from '../../peers/index.ts';
import type { CreatePartitionOptions, PartitionChange, WaitOptions } from '../../shared/index.ts';
import { checkedOptions, limitsOf } from '../../shared/index.ts';
import { checkedPlacement, firstReplicas, tryAddLatecomers } from '../balance/replica-placement.ts';
import { awaitMapChange, commitMap, refreshMap } from '../map/map-commands.ts';
import { checkedPlan, checksOf } from '../operation.ts';
import type { Control } from '../state/context.ts';
import { changeMsMax, infoOf } from './partition-info.ts';

const knownOptions: Readonly<Record<keyof CreatePartitionOptions, true>> = {
  name: true,
  keep: true,
  replicationFactor: true,
  labels: true,
  plan: true,
  timeoutMs: true,
  signal: true,
};

/** A name leads to one log however often it is asked for, so an unknown outcome is tried again. */
const untilKnown: RetryPolicy = {
  isIdempotent: true,
  mayRetry: (error, wasUncertain) =>
    retryWhenMisrouted.mayRetry(error, wasUncertain) ||
    ['PROPOSAL_TIMEOUT', 'OUTCOME_UNKNOWN'].includes(error.code),
};

/** Implements `createPartition` with a name. */
export async function createLog(
  control: Control,
  options: CreatePartitionOptions,
): Promise<PartitionChange> {
  // A limit in the wrong place would let the log fill the disk.
  for (const [name, value] of Object.entries(options))
    if (value !== undefined && !Object.hasOwn(knownOptions, name))
      throw invalidOption(name, 'is unknown; a log takes its limits as keep: { bytes, ms }');
  const { name, keep = {} } = options;
  const log = { name: checkedLogName(name), keep: checkedLimits(keep) };
  const wanted = { log, placement: checkedPlacement(control, options) };
  const isPlan = checkedPlan(options);
  const limits = limitsOf(control, options, changeMsMax);
  const checks = checksOf({ control, limits });
  await refreshMap(control, checks.limits);
  const existing = existingLog(control.cluster.map, wanted);
  if (existing !== undefined) return changeOf(control, control.cluster.map, existing);
  const replicas = await firstReplicas(checks, wanted.placement);
  const command = { kind: 'createLog', ...wanted, ...replicas } as const;
  const plannedMap = nextMap(control.cluster.map, command, control.cluster.roster);
  const planned = must(logEntry(plannedMap, log.name), 'the command has made or found the log');
  if (isPlan) return changeOf(control, plannedMap, planned);
  const { version } = await commitMap(control, command, limits, untilKnown);
  await awaitMapChange(control, limits, { partitionId: planned.partitionId, version });
  const { map } = control.cluster;
  const entry = logEntry(map, log.name);
  if (entry === undefined) throw partitionBusy(0, `the log "${log.name}" has just been removed`);
  await tryAddLatecomers(control, entry.partitionId, limits.signal);
  return changeOf(control, map, entry);
}

function changeOf(
  { peers, cluster }: Control,
  map: PartitionMap,
  entry: MapEntry,
): PartitionChange {
  const { partitionId, origin } = entry;
  const firstVoters =
    origin.kind === 'created'
      ? origin.voters
      : cluster.genesis.record.members.map(({ replicaId }) => replicaId);
  const voters = nodesOf(peers, firstVoters);
  return { kind: 'create', partitionId, partitions: [infoOf(map, entry)], voters, steps: [] };
}

/** Implements `setRetention`. */
export async function setRetention(
  control: Control,
  { partitionId, keep }: { readonly partitionId: PartitionId; readonly keep: unknown },
  options: WaitOptions | undefined,
): Promise<void> {
  const command = { kind: 'setRetention', partitionId, keep: checkedLimits(keep) } as const;
  const checked = checkedOptions(options);
  // Other changes of the map take this option, and lower limits cannot be undone.
  if (Reflect.get(checked, 'plan') !== undefined)
    throw invalidOption('plan', 'is not supported by setRetention; nothing was changed');
  const limits = limitsOf(control, checked);
  await refreshMap(control, limits);
  const { map, roster } = control.cluster;
  if (nextMap(map, command, roster) === map) return;
  const { version } = await commitMap(control, command, limits);
  await awaitMapChange(control, limits, { partitionId, version });
}
