// Takes a cut: a committed index for every partition of one map, such that an entry in the cut was
// appended before some moment, and every entry that was committed before that moment is in the cut.
// No clock takes part. docs/internals/backups.md#cuts has the argument.

import type { Cut } from '../../../backup/origin.ts';
import { must } from '../../../base/assert.ts';
import { KommanderError } from '../../../base/errors.ts';
import { changeOf, indexed, type PartitionMap } from '../../../cluster/partition-map.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { connectedIds, peerLacks, retry, retryOn } from '../../peers/index.ts';
import { nowMs } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import { type BackupWork, notCopied, stepLimits } from './local-copies.ts';
import { findLeads, type Lead, type Leads } from './positions.ts';

/** Added to the longest pause, because a round trip on one computer varies by about this much. */
const pauseSlackMs = 5;

/** A connected member whose release cannot take part in a cut. */
export function memberWithoutCuts({ peers }: Api): string | undefined {
  return connectedIds(peers).find((peer) => peerLacks(peers, peer, 'cuts'));
}

const whenUnsteady = retryOn('NO_LEADER', 'PARTITION_BUSY');

/**
 * @param known an earlier cut, which is returned without a pause if nothing was committed since
 * @throws NO_LEADER, PARTITION_BUSY, ABORTED, NODE_CLOSED
 */
export function takeCut(work: BackupWork, known?: Cut): Promise<Cut> {
  const { api } = work;
  let missCount = 0;
  return retry(api.peers, stepLimits(work), whenUnsteady, async () => {
    const map = settledMap(api.cluster.map);
    const ids = [0, ...map.entries.keys()];
    const startMs = nowMs(api);
    // Without a pause: writes must not wait for an attempt that cannot succeed.
    const current = cutAt(api, map, await findLeads(work, ids, 0));
    if (known !== undefined && isSameCut(known, current)) return known;
    const pauseMs = Math.ceil(2 * (nowMs(api) - startMs) + pauseSlackMs) * 2 ** missCount;
    const before = await findLeads(work, ids, Math.min(pauseMs, api.settings.electionMs));
    // The moment of the cut is here.
    let after = await findLeads(work, ids, 0);
    // A lost call may have left a node paused, and any later answer will do.
    if (after.size < before.size) after = await findLeads(work, ids, 0);
    const cut = cutAt(api, map, after);
    const movedId = ids.find((id) => !stoodStill(before.get(id), after.get(id)));
    if (movedId === undefined) return cut;
    missCount += 1;
    throw notCopied(movedId, 'its leader has changed, or answers too slowly');
  });
}

function isSameCut(one: Cut, other: Cut): boolean {
  if (one.map.version !== other.map.version) return false;
  return [...one.indexes].every(([id, index]) => other.indexes.get(id) === index);
}

/**
 * Leaves out the target of a split that has no keys yet, and the source of a merge that has none
 * any more.
 */
export function settledMap(map: PartitionMap): PartitionMap {
  if (map.changes.length === 0) return map;
  const entries = [...map.entries.values()].filter(
    ({ partitionId, range }) => range !== undefined || changeOf(map, partitionId) === undefined,
  );
  return { ...map, ...indexed(entries), changes: [] };
}

/** Whether all that is committed `after` had been appended `before`. */
function stoodStill(before: Lead | undefined, after: Lead | undefined): boolean {
  if (before === undefined || after === undefined) return false;
  return before.term === after.term && after.commitIndex <= before.lastIndex;
}

/** @throws NO_LEADER, PARTITION_BUSY the leaders do not fit the map */
function cutAt(api: Api, map: PartitionMap, leads: Leads): Cut {
  const indexes = new Map<PartitionId, LogIndex>();
  for (const partitionId of [0, ...map.entries.keys()]) {
    const lead = leads.get(partitionId);
    if (lead === undefined) throw unled(partitionId);
    const entry = map.entries.get(partitionId);
    if (lead.version !== (entry?.rangeVersion ?? map.version))
      throw notCopied(partitionId, 'it is still being split, merged or moved');
    if (entry !== undefined) indexes.set(partitionId, lead.commitIndex);
  }
  return { map, indexes, timestamp: api.time.hybrid.now() };
}

export function indexIn({ indexes }: Cut, partitionId: PartitionId): LogIndex {
  return must(indexes.get(partitionId), 'a cut has every partition of its map');
}

function unled(partitionId: PartitionId): KommanderError {
  return new KommanderError(
    `no leader of partition ${partitionId} was confirmed for the backup; a majority of its voters must run`,
    { code: 'NO_LEADER', details: { partitionId } },
  );
}
