// Keeps the history (`state.ts`) by looking at the node at every tick, so that the path of a write pays nothing for it.

import { changeAt } from '../../../cluster/partition-map.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { type LogIndex, Role } from '../../../raft/types.ts';
import { type Host, nowMs } from '../../host.ts';
import { peerLacks } from '../../peers/features.ts';
import { hasReplica, type Partition } from '../../replica/state/partition.ts';
import type { Awaited, Delay } from '../state/diagnosis.ts';
import { thresholds } from './thresholds.ts';

const syncSamplesMax = 15;

export function tickHistory(host: Host, latenessMs: number): void {
  const { history } = host;
  const totalMs = host.wal.blockedMs?.() ?? 0;
  const storeMs = Math.max(0, totalMs - history.storeBlockedMs);
  history.storeBlockedMs = totalMs;
  if (latenessMs >= electionMsOf(host))
    history.blocked = { atMs: nowMs(host), forMs: latenessMs, isByDisk: 2 * storeMs > latenessMs };
  noteSyncs(host, { latenessMs, storeMs });
  notePeers(host);
  if (host.tickCount % host.settings.electionTicks !== 0 || host.state !== 'running') return;
  noteDelays(host);
  noteChanges(host);
}

/** A replica may fall asleep while its state machine still works. */
export function noteUnwatched({ history }: Host, { id, applying, raft }: Partition): void {
  if (applying.lastApplied < raft.log.commitIndex && !history.delays.has(id))
    history.delays.set(id, new Map());
}

/** Keeps the reason why a split or merge does not advance. */
export function noteChangeProblem(host: Host, version: number, error: unknown): void {
  const change = host.history.changes.get(version);
  if (change !== undefined) change.problem = error instanceof Error ? error.message : String(error);
}

export function electionMsOf({ settings }: Host): number {
  return settings.tickMs * settings.electionTicks;
}

/** Any frame counts: a slow node sends its pulses late. */
export function noteHeard(host: Host, peer: NodeId): void {
  const known = host.history.peers.get(peer);
  if (known !== undefined) known.heardAtTick = host.tickCount;
}

/** Whether the peer is connected and heard. A connection outlives a cut network by seconds. */
export function hasContact(host: Host, peer: NodeId): boolean {
  if (!host.reachable.has(peer) || host.genesis.unknownDirectories.has(peer)) return false;
  // A release without pulses may have nothing to say for any time.
  if (peerLacks(host, peer, 'sleep')) return true;
  const { heardAtTick = host.tickCount } = host.history.peers.get(peer) ?? {};
  return host.tickCount - heardAtTick < host.settings.electionTicks;
}

function noteSyncs(
  host: Host,
  { latenessMs, storeMs }: Record<'latenessMs' | 'storeMs', number>,
): void {
  const { history, writer } = host;
  const count = writer.syncCount - history.syncCount;
  if (count === 0) return;
  // A store that blocks knows its time. Of another one's sync a blocked event loop hears late, through no fault of the disk.
  const lostMs = latenessMs < host.settings.tickMs ? 0 : latenessMs;
  const meanMs = (storeMs || Math.max(0, writer.syncMs - history.syncMs - lostMs)) / count;
  if (history.syncs.push({ atMs: nowMs(host), meanMs }) > syncSamplesMax) history.syncs.shift();
  history.syncCount = writer.syncCount;
  history.syncMs = writer.syncMs;
}

function notePeers(host: Host): void {
  const { peers, removedAtMs } = host.history;
  for (const peer of host.replicaIds.keys()) {
    if (peer === host.settings.nodeId || peers.has(peer)) continue;
    peers.set(peer, { silentTicks: 0, heardAtTick: host.tickCount });
  }
  for (const [peer, known] of peers) {
    if (!host.replicaIds.has(peer)) {
      peers.delete(peer);
      removedAtMs.set(peer, nowMs(host));
    } else if (hasContact(host, peer)) {
      known.silentTicks = 0;
    } else {
      known.silentTicks += 1;
    }
  }
  for (const [peer, atMs] of removedAtMs)
    if (peers.has(peer) || nowMs(host) - atMs >= thresholds.removalMs) removedAtMs.delete(peer);
}

function noteDelays(host: Host): void {
  const all = new Map<PartitionId, ReadonlyMap<Awaited, Delay>>();
  const delayed = [...host.history.delays.keys()].flatMap((id) => host.partitions.get(id) ?? []);
  for (const partition of new Set([...host.watched, ...host.campaigners, ...delayed])) {
    if (partition.stopped !== undefined || !hasReplica(partition)) continue;
    const delays = delaysOf(host, partition);
    if (delays !== undefined) all.set(partition.id, delays);
  }
  host.history.delays = all;
}

/** Distances would not do: under load, a healthy replica is always thousands of entries behind. */
function delaysOf(host: Host, { id, raft, applying }: Partition): Map<Awaited, Delay> | undefined {
  const before = host.history.delays.get(id);
  let delays: Map<Awaited, Delay> | undefined;
  const follow = (awaited: Awaited, index: LogIndex, targetIndex: LogIndex): void => {
    if (index >= targetIndex) return;
    const last = before?.get(awaited);
    delays ??= new Map();
    if (last !== undefined && index < last.targetIndex)
      delays.set(awaited, { ...last, waitedMs: last.waitedMs + electionMsOf(host) });
    else delays.set(awaited, { targetIndex, waitedMs: 0, formerMs: last?.waitedMs ?? 0 });
  };
  const { commitIndex, lastIndex } = raft.log;
  if (raft.leader === undefined) follow('leader', 0, Number.POSITIVE_INFINITY);
  if (!applying.isRestoring) follow('apply', applying.lastApplied, commitIndex);
  if (raft.role !== Role.leader) return delays;
  follow('commit', commitIndex, lastIndex);
  for (const [replicaId, { matchIndex }] of raft.progress)
    if (hasContact(host, host.nodeIds.get(replicaId) ?? ''))
      follow(replicaId, matchIndex, commitIndex);
  return delays;
}

function noteChanges(host: Host): void {
  const { changes } = host.history;
  for (const [version, { phase }] of changes)
    if (changeAt(host.map, version)?.phase !== phase) changes.delete(version);
  for (const { version, phase } of host.map.changes)
    if (!changes.has(version))
      changes.set(version, { phase, sinceMs: nowMs(host), problem: undefined });
}
