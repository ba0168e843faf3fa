// The simulator's checks of each replica's session table, which holds sessions (which deduplicate
// retried writes) and tickets (entries that await commit or rollback). The tables must be equal
// after equal entries, their size must be bounded, and their contents must eventually expire.

import { crc32 } from 'node:zlib';
import { partOf } from '../../../base/parts.ts';
import { receiptsOf } from '../../../node/replica/sessions/table-updates.ts';
import type { Partition } from '../../../node/replica/state/partition.ts';
import {
  isSessionTableInUse,
  keyPrefix,
  type SessionTable,
} from '../../../node/replica/state/sessions.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { partitionRecord } from '../records/safety.ts';
import { ViolationError } from '../records/violation.ts';
import { announceFaultPoint, type NodeProcess, type World } from '../world.ts';

/** The index at which each session table of one run was last checked. */
const newCheckedIndexes = (): WeakMap<SessionTable, LogIndex> => new WeakMap();

/** The writes of session tables in the background that have been announced in one run. */
const newAnnouncedWrites = (): WeakSet<Promise<void>> => new WeakSet();

/** The end of a run waits for sessions to expire only if `sessionMs` is at most this. */
const awaitedSessionMsMax = 3_000;

/** Announces the fault point `storingSessions`, once for each write. */
export function noteSessionWrite(
  world: World,
  nodeProcess: NodeProcess,
  partition: Partition,
): void {
  const { pendingSessions } = partition.snapshots;
  if (pendingSessions === undefined || partOf(world, newAnnouncedWrites).has(pendingSessions))
    return;
  partOf(world, newAnnouncedWrites).add(pendingSessions);
  announceFaultPoint(world, 'storingSessions', partition.id, nodeProcess);
}

/** @throws ViolationError */
export function checkSessionTable(world: World, { host }: NodeProcess, partition: Partition): void {
  const { id, sessionTable, applyState, raft, keyRange } = partition;
  // A merge adds the sessions of its source in steps.
  if (keyRange.isChanging) return;
  // A restore empties the session table before it reads the next one.
  if (applyState.lastApplied < raft.log.compactedIndex) return;
  const checkedIndexes = partOf(world, newCheckedIndexes);
  if (!isSessionTableInUse(sessionTable) || checkedIndexes.get(sessionTable) === sessionTable.index)
    return;
  checkedIndexes.set(sessionTable, sessionTable.index);
  const { sessionTables } = partitionRecord(world.safety, id).order;
  const checksum = checksumOf(sessionTable);
  if ((sessionTables.get(sessionTable.index) ?? checksum) !== checksum)
    throw new ViolationError(
      'All replicas have the same sessions and tickets after the same entry',
      `${host.nodeId} differs after entry ${sessionTable.index}`,
      id,
    );
  sessionTables.set(sessionTable.index, checksum);
  const { sessionsMax = Infinity, sessionMs } = world.settings.nodeSettings;
  // A merge unites two session tables, which together may exceed the limit.
  if (sessionTable.writes.size <= sessionsMax || world.ranges !== undefined) return;
  const cachedResponses = [...sessionTable.writes.values()];
  const keyCount = cachedResponses.filter(({ id }) => id?.session.startsWith(keyPrefix)).length;
  // By default, keys may outstay `sessionMs`. A burst takes their room before they are forgotten.
  if (keyCount > (sessionMs === undefined ? 2 : 1) * sessionsMax)
    throw new ViolationError(
      'A partition remembers at most sessionsMax keys',
      `${host.nodeId} has ${keyCount}`,
      id,
    );
}

/** Leaves out the results of writes, because a replica may lack them. */
function checksumOf(sessionTable: SessionTable): number {
  let sum = crc32([sessionTable.forgottenStamp, ...sessionTable.open.keys()].join());
  for (const { place, sinceIndex, id } of receiptsOf(sessionTable))
    sum += place.index + sinceIndex + (id === undefined ? 0 : id.sequence + (id.stamp % 1_000_003));
  return sum;
}

/**
 * Whether the replica still has receipts (cached responses) that must expire before the run ends.
 */
export function awaitsExpiry({ settings }: World, partition: Partition | undefined): boolean {
  const { sessionMs = Infinity } = settings.nodeSettings;
  const sessionTable = partition?.sessionTable;
  const count =
    sessionTable === undefined ? 0 : sessionTable.writes.size + sessionTable.decided.size;
  return sessionMs <= awaitedSessionMsMax && count > 0;
}
