// Takes a consistent cut, the recovery point of a backup: a partition map, and a committed index
// for each of its partitions. The partitions have independent logs, so commit indexes that are read
// at different times could include a write but miss an earlier one in another partition. A cut
// rules that out, without clocks. There is a moment such that every entry in the cut was appended
// before it, and every entry that was committed before it is in the cut.
//
// To find such a moment, the leaders briefly stop appending, and their log positions are read
// twice. The moment lies between the two readings, and the cut is the commit indexes of the second.
// docs/internals/backups.md#cuts has the argument.
//
// A split or merge can block its partitions for minutes, and a continuous backup cannot wait for
// that. While nothing is written to them, it cuts them just before the log entry of the split or
// merge, and uses the map from before the change (`paused.ts`).

import type { Cut } from '../backup/memory.ts';
import { must } from '../base/assert.ts';
import { doubled } from '../base/backoff.ts';
import { KommanderError } from '../base/errors.ts';
import {
  changeOf,
  indexEntries,
  type MapEntry,
  type PartitionMap,
  type RangeChange,
} from '../cluster/partition-map.ts';
import type { Api } from '../node/api/index.ts';
import { type BackupWork, backupCallLimits, notCopiedError } from '../node/api/index.ts';
import { retry, retryOn } from '../node/peers/index.ts';
import { unreachableVoters } from '../node/replica/index.ts';
import { nowMs } from '../node/shared/index.ts';
import type { PartitionId } from '../ports/wal.ts';
import type { LogIndex } from '../raft/types.ts';
import { findPauses, type Pauses } from './paused.ts';
import { findLeads, type LeaderPosition, type LeaderPositions } from './positions.ts';
import { findStoppedEnds } from './stopped-logs.ts';

/**
 * To take a cut, the leaders briefly pause appending. This is added to that pause, because a round
 * trip on one host varies about this much.
 */
const pauseSlackMs = 5;

const retryOnTransientErrors = retryOn('NO_LEADER', 'PARTITION_BUSY');

/**
 * @param known an earlier cut, which is returned without a pause if nothing was committed since
 * @throws NO_LEADER, PARTITION_BUSY, ABORTED, NODE_CLOSED
 */
export function takeCut(work: BackupWork, known?: Cut): Promise<Cut> {
  const { api } = work;
  let failedAttempts = 0;
  return retry(api.peers, backupCallLimits(work), retryOnTransientErrors, async () => {
    const draft = await planCut(work);
    const allIds = [0, ...draft.map.entries.keys()].filter((id) => !draft.earlyEnds.has(id));
    const startMs = nowMs(api);
    // First without pausing the leaders: writes must not wait for an attempt that cannot succeed.
    const leads = await findLeads(work, allIds, 0);
    const roundTripMs = nowMs(api) - startMs;
    const leaderlessIds = allIds.filter((id) => !leads.has(id));
    const plan =
      leaderlessIds.length === 0
        ? draft
        : { ...draft, stoppedEnds: await findStoppedEnds(work, leaderlessIds) };
    const ids = allIds.filter((id) => leads.has(id));
    const current = cutAt(api, plan, leads);
    if (known !== undefined && isSameCut(known, current))
      return await confirmCut(work, plan, known);
    // The first reading pauses the leaders' appends, and the second ends the pause. The cut is
    // valid if no leader has committed, by the second reading, an entry that it had not appended by
    // the first. The pause only makes that likely.
    const pauseMs = doubled(Math.ceil(2 * roundTripMs + pauseSlackMs), failedAttempts);
    const before = await findLeads(work, ids, Math.min(pauseMs, api.settings.electionMs));
    // The moment of the cut is here.
    let after = await findLeads(work, ids, 0);
    // If a call was lost, its node may still be paused. Asking again ends that pause, and a later
    // answer is as valid for the cut.
    if (after.size < before.size) after = await findLeads(work, ids, 0);
    const cut = cutAt(api, plan, after);
    const unstableId = ids.find((id) => !stoodStill(before.get(id), after.get(id)));
    if (unstableId === undefined) return await confirmCut(work, plan, cut);
    failedAttempts += 1;
    throw notCopiedError(unstableId, 'its leader has changed, or answers too slowly');
  });
}

/** What a cut is to consist of. */
interface Plan {
  /** The map of this node, which must still be that of the cluster after the cut's moment. */
  readonly currentMap: PartitionMap;
  /** The map of the cut: the present one, or the one from before the paused splits and merges. */
  readonly map: PartitionMap;
  /** The partitions that are cut just before their split or merge. They need no leader. */
  readonly earlyEnds: Pauses['ends'];
  /** The partitions that can have no leader, because nodes lack their machine. */
  readonly stoppedEnds?: ReadonlyMap<PartitionId, LogIndex>;
  /** The partitions whose split or merge is committed. Their leaders need not have applied it. */
  readonly steppedIds: ReadonlySet<PartitionId>;
}

async function planCut(work: BackupWork): Promise<Plan> {
  const currentMap = work.api.cluster.map;
  const basicPlan = {
    currentMap,
    map: settledMap(currentMap),
    earlyEnds: new Map(),
    steppedIds: new Set<number>(),
  };
  if (work.isContinuous !== true) return basicPlan;
  // `earlyEnds` has the index just before the split or merge, for each partition without a write
  // since. `undoneChanges` are those of these changes that the map already shows, so that the cut
  // needs an earlier map.
  const { ends, undoneChanges } = await findPauses(work, currentMap);
  const earlier = mapBefore(work.api, currentMap, undoneChanges);
  // In the phase `settling`, the map already names the new owner of the range. Unless the cut goes
  // back to an earlier map, it must include such a change, and its partitions are cut as usual.
  const settling = currentMap.changes.filter(
    (change) => change.phase === 'settling' && !(earlier && undoneChanges.includes(change)),
  );
  const steppedIds = new Set(settling.flatMap(({ sourceId, targetId }) => [sourceId, targetId]));
  const usableEnds = new Map([...ends].filter(([id]) => !steppedIds.has(id)));
  return { currentMap, map: earlier ?? basicPlan.map, earlyEnds: usableEnds, steppedIds };
}

/**
 * An earlier map of the cluster that has the present ranges, except for the `undoneChanges`
 * changes; undefined if this node has none. The candidates are the maps that the node has kept from
 * just before each change gave its range to the new owner (`beforeHandover`).
 */
function mapBefore(
  { control }: Api,
  present: PartitionMap,
  undone: readonly RangeChange[],
): PartitionMap | undefined {
  const expectedEntries = new Map(settledMap(present).entries);
  let earliest: PartitionMap | undefined;
  for (const { version, sourceId, targetId } of undone) {
    const before = control.mapWork.beforeHandover.get(version);
    if (before === undefined) return undefined;
    const settled = settledMap(before);
    for (const id of [sourceId, targetId]) {
      const entry = settled.entries.get(id);
      if (entry === undefined) expectedEntries.delete(id);
      else expectedEntries.set(id, entry);
    }
    if (settled.version < (earliest?.version ?? Infinity)) earliest = settled;
  }
  const isExpected = ({ partitionId, rangeVersion }: MapEntry): boolean =>
    expectedEntries.get(partitionId)?.rangeVersion === rangeVersion;
  const entries = [...(earliest?.entries.values() ?? [])];
  // The map also numbers the builds (deployed versions) of services. If one was added since, other
  // partitions may already run it, and the earlier map would not fit them.
  if (earliest?.builds?.numberedCount !== present.builds?.numberedCount) return undefined;
  return entries.length === expectedEntries.size && entries.every(isExpected)
    ? earliest
    : undefined;
}

/**
 * Confirms, after the cut's moment, that the partitions which were cut just before their split or
 * merge, and those that are stopped, have still had no write.
 *
 * @throws PARTITION_BUSY a paused partition has had a write meanwhile
 */
async function confirmCut(work: BackupWork, plan: Plan, cut: Cut): Promise<Cut> {
  if (plan.stoppedEnds !== undefined) {
    const ends = await findStoppedEnds(work, [...plan.stoppedEnds.keys()]);
    for (const [id, index] of plan.stoppedEnds)
      if (ends.get(id) !== index) throw notCopiedError(id, 'it has continued meanwhile');
  }
  if (plan.earlyEnds.size === 0) return cut;
  const { ends } = await findPauses(work, plan.currentMap);
  const resumedId = [...plan.earlyEnds.keys()].find((id) => !ends.has(id));
  if (resumedId !== undefined) throw notCopiedError(resumedId, 'its pause has ended meanwhile');
  return cut;
}

function isSameCut(one: Cut, other: Cut): boolean {
  if (one.map.version !== other.map.version) return false;
  return [...one.indexes].every(([id, index]) => other.indexes.get(id) === index);
}

/**
 * Leaves out the target of a split that has no keys yet, and the source of a merge that has no keys
 * any more.
 */
export function settledMap(map: PartitionMap): PartitionMap {
  if (map.changes.length === 0) return map;
  const entries = [...map.entries.values()].filter(
    ({ partitionId, range }) => range !== undefined || changeOf(map, partitionId) === undefined,
  );
  return { ...map, ...indexEntries(entries), changes: [] };
}

/**
 * Whether every entry that is committed in the later report was already appended in the earlier.
 */
function stoodStill(
  before: LeaderPosition | undefined,
  after: LeaderPosition | undefined,
): boolean {
  if (before === undefined || after === undefined) return false;
  return before.term === after.term && after.commitIndex <= before.lastIndex;
}

/**
 * The cut that these positions give. Each leader must have the version of its range that the map
 * has, so that every key has exactly one owner. @throws NO_LEADER, PARTITION_BUSY the leaders do
 * not fit the map
 */
function cutAt(
  api: Api,
  { currentMap, map, earlyEnds, stoppedEnds, steppedIds }: Plan,
  leaderPositions: LeaderPositions,
): Cut {
  const indexes = new Map<PartitionId, LogIndex>();
  for (const partitionId of [0, ...map.entries.keys()]) {
    const entry = map.entries.get(partitionId);
    const end = earlyEnds.get(partitionId) ?? stoppedEnds?.get(partitionId);
    if (end !== undefined) {
      indexes.set(partitionId, end);
      continue;
    }
    const lead = leaderPositions.get(partitionId);
    if (lead === undefined) throw noLeaderError(api, partitionId);
    if (
      !steppedIds.has(partitionId) &&
      lead.version !== (entry?.rangeVersion ?? currentMap.version)
    )
      throw notCopiedError(partitionId, 'it is still being split, merged or moved');
    if (entry !== undefined) indexes.set(partitionId, lead.commitIndex);
  }
  return { map, indexes, timestamp: api.time.hybridClock.now() };
}

export function indexIn({ indexes }: Cut, partitionId: PartitionId): LogIndex {
  return must(indexes.get(partitionId), 'a cut has every partition of its map');
}

function noLeaderError(api: Api, partitionId: PartitionId): KommanderError {
  return new KommanderError(
    `no leader of partition ${partitionId} was confirmed for the backup; ${unreachableVoters(api.replicas, partitionId) ?? 'try again'}`,
    { code: 'NO_LEADER', details: { partitionId } },
  );
}
