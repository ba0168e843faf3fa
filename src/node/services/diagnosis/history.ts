// Keeps the history (`state/diagnosis.ts`) by looking at the node at every tick, so that the path
// of a write pays nothing for it.

import { thresholds } from '../../../base/thresholds.ts';
import { changeAt } from '../../../cluster/partition-map.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { type LogIndex, Role } from '../../../raft/types.ts';
import { countSilence, hasContact } from '../../peers/index.ts';
import type { Partition } from '../../replica/index.ts';
import { hasReplica, isRestoring } from '../../replica/index.ts';
import { nowMs } from '../../shared/index.ts';
import type { Services } from '../state/context.ts';
import type { Awaited, Delay } from '../state/diagnosis.ts';
import { watchServices } from './service-report.ts';

const syncSamplesMax = 15;

export function tickHistory(services: Services, latenessMs: number): void {
  const { history } = services;
  const totalMs = services.replicas.wal.blockedMs?.() ?? 0;
  const storeMs = Math.max(0, totalMs - history.storeBlockedMs);
  history.storeBlockedMs = totalMs;
  if (latenessMs >= services.settings.electionMs)
    history.blocked = {
      atMs: nowMs(services),
      forMs: latenessMs,
      isByDisk: 2 * storeMs > latenessMs,
    };
  noteSyncs(services, { latenessMs, storeMs });
  notePeers(services);
  if (
    services.node.tickCount % services.settings.electionTicks !== 0 ||
    services.node.state !== 'running'
  )
    return;
  noteDelays(services);
  noteChanges(services);
  void watchServices(services);
}

/** A replica may fall asleep while its state machine still works. */
export function noteUnwatched({ history }: Services, { id, applying, raft }: Partition): void {
  if (applying.lastApplied < raft.log.commitIndex && !history.delays.has(id))
    history.delays.set(id, new Map());
}

function noteSyncs(
  services: Services,
  { latenessMs, storeMs }: Record<'latenessMs' | 'storeMs', number>,
): void {
  const { history } = services;
  const { writer } = services.replicas;
  const count = writer.syncCount - history.syncCount;
  if (count === 0) return;
  // A store that blocks measures its own time. With any other store, a blocked event loop hears
  // late of a sync, through no fault of the disk.
  const lostMs = latenessMs < services.settings.tickMs ? 0 : latenessMs;
  const meanMs = (storeMs || Math.max(0, writer.syncMs - history.syncMs - lostMs)) / count;
  if (history.syncs.push({ atMs: nowMs(services), meanMs }) > syncSamplesMax) history.syncs.shift();
  history.syncCount = writer.syncCount;
  history.syncMs = writer.syncMs;
}

function notePeers(services: Services): void {
  const { history, peers } = services;
  const { removedAtMs } = history;
  countSilence(peers);
  for (const peer of history.peerIds)
    if (!peers.table.has(peer)) removedAtMs.set(peer, nowMs(services));
  history.peerIds = [...peers.table.keys()];
  for (const [peer, atMs] of removedAtMs)
    if (peers.table.has(peer) || nowMs(services) - atMs >= thresholds.removalMs)
      removedAtMs.delete(peer);
}

function noteDelays(services: Services): void {
  const all = new Map<PartitionId, ReadonlyMap<Awaited, Delay>>();
  const delayed = [...services.history.delays.keys()].flatMap(
    (id) => services.replicas.partitions.get(id) ?? [],
  );
  for (const partition of new Set([
    ...services.replicas.turns.watched,
    ...services.replicas.quiet.campaigners,
    ...delayed,
  ])) {
    if (partition.stopped !== undefined || !hasReplica(partition)) continue;
    const delays = delaysOf(services, partition);
    if (delays !== undefined) all.set(partition.id, delays);
  }
  services.history.delays = all;
}

/**
 * Measures times, not distances: under load, a healthy replica is always thousands of entries
 * behind.
 */
function delaysOf(
  services: Services,
  { id, raft, applying }: Partition,
): Map<Awaited, Delay> | undefined {
  const before = services.history.delays.get(id);
  let delays: Map<Awaited, Delay> | undefined;
  const follow = (awaited: Awaited, index: LogIndex, targetIndex: LogIndex): void => {
    if (index >= targetIndex) return;
    const last = before?.get(awaited);
    delays ??= new Map();
    if (last !== undefined && index < last.targetIndex)
      delays.set(awaited, { ...last, waitedMs: last.waitedMs + services.settings.electionMs });
    else delays.set(awaited, { targetIndex, waitedMs: 0, formerMs: last?.waitedMs ?? 0 });
  };
  const { commitIndex, lastIndex } = raft.log;
  if (raft.leader === undefined) follow('leader', 0, Number.POSITIVE_INFINITY);
  if (!isRestoring(applying)) follow('apply', applying.lastApplied, commitIndex);
  if (raft.role !== Role.leader) return delays;
  follow('commit', commitIndex, lastIndex);
  for (const [replicaId, { matchIndex }] of raft.progress)
    if (hasContact(services.peers, services.peers.nodeIds.get(replicaId) ?? ''))
      follow(replicaId, matchIndex, commitIndex);
  return delays;
}

function noteChanges(services: Services): void {
  const { changes } = services.history;
  for (const [version, { phase }] of changes)
    if (changeAt(services.cluster.map, version)?.phase !== phase) changes.delete(version);
  for (const { version, phase } of services.cluster.map.changes)
    if (!changes.has(version)) changes.set(version, { phase, sinceMs: nowMs(services) });
}
