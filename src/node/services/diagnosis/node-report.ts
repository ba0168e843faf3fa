// The facts of this node. The rules judge them.

import { releaseVersion } from '../../../base/release.ts';
import type { NodeId } from '../../../ports/transport.ts';
import { type Host, isLeading, nowMs } from '../../host.ts';
import { hasReplica } from '../../replica/state/partition.ts';
import type {
  ConnectionReport,
  NodeReport,
  RangeChangeReport,
} from '../../shared/api/diagnosis.ts';
import { metersJson } from '../../shared/telemetry/state.ts';
import { electionMsOf, hasContact } from './history.ts';
import { errorReport } from './replica-report.ts';
import { thresholds } from './thresholds.ts';

/** One or two slow syncs do not make a slow disk. */
const syncSamplesMin = 3;

export function nodeReport(host: Host): NodeReport {
  const { settings, history, writer } = host;
  const { blocked } = history;
  const replicas = [...host.partitions.values()].filter(
    (each) => hasReplica(each) && (each.id === 0 || host.map.entries.has(each.id)),
  );
  return {
    nodeId: settings.nodeId,
    release: releaseVersion,
    state: host.state,
    failure: host.failure && errorReport(host.failure),
    wallMs: settings.clock.wallMs(),
    uptimeMs: msSince(host, history.startedAtMs),
    electionMs: electionMsOf(host),
    replicaCount: replicas.length,
    leaderCount: replicas.filter((each) => isLeading(host, each)).length,
    meters: metersJson(host),
    disk: {
      space: host.wal.space?.(),
      fullMs: writer.full && msSince(host, writer.full.sinceMs),
      syncMs: recentSyncMs(host),
      busyMs: busyMs(host),
    },
    blocked:
      blocked !== undefined && msSince(host, blocked.atMs) < thresholds.recentMs
        ? {
            forMs: Math.round(blocked.forMs),
            agoMs: msSince(host, blocked.atMs),
            isByDisk: blocked.isByDisk,
          }
        : undefined,
    certificate: host.transport.certificate?.(),
    connections: [...host.replicaIds.keys()]
      .filter((peer) => peer !== settings.nodeId)
      .map((peer) => connectionReport(host, peer)),
    removals: [...history.removedAtMs].map(([nodeId, atMs]) => ({
      nodeId,
      agoMs: msSince(host, atMs),
    })),
    rangeChanges: rangeChangeReports(host),
  };
}

function msSince(host: Host, atMs: number): number {
  return Math.max(0, Math.round(nowMs(host) - atMs));
}

function recentSyncMs(host: Host): number | undefined {
  const times = host.history.syncs
    .filter(({ atMs }) => msSince(host, atMs) < thresholds.recentMs)
    .map(({ meanMs }) => Math.round(meanMs * 1_000) / 1_000)
    .sort((a, b) => a - b);
  return times.length < syncSamplesMin ? undefined : times[(times.length - 1) >> 1];
}

/** Without the time for which the event loop stood still. */
function busyMs(host: Host): number {
  const { busySinceMs = Number.POSITIVE_INFINITY } = host.writer;
  const sinceMs = Math.max(busySinceMs, host.history.blocked?.atMs ?? busySinceMs);
  return Math.max(0, msSince(host, sinceMs) - msSince(host, host.timerDueMs));
}

function connectionReport(host: Host, peer: NodeId): ConnectionReport {
  const { settings } = host;
  const { silentTicks = 0 } = host.history.peers.get(peer) ?? {};
  const clock = host.time.peerClocks.get(peer);
  const isConnected = host.reachable.has(peer);
  const unknown = host.genesis.unknownDirectories.get(peer);
  return {
    peer,
    endpoint: host.endpoints.get(peer),
    isConnected,
    silentMs: hasContact(host, peer) ? 0 : Math.max(1, silentTicks) * settings.tickMs,
    failure: isConnected ? undefined : host.transport.failureOf?.(peer),
    directory: host.rosterWork.emptied.has(peer) || unknown?.isEmpty ? 'empty' : unknown && 'other',
    clock: clock && {
      aheadMs: Math.round(clock.originMs + nowMs(host) - settings.clock.wallMs()),
      errorMs: clock.errorMs,
    },
  };
}

function rangeChangeReports(host: Host): RangeChangeReport[] {
  return host.map.changes.map(({ version, kind, sourceId, targetId, phase }) => {
    const known = host.history.changes.get(version);
    const isKnown = known?.phase === phase;
    const phaseMs = isKnown ? msSince(host, known.sinceMs) : 0;
    const problem = isKnown && host.mapWork.driven.has(version) ? known.problem : undefined;
    return { kind, sourceId, targetId, phase, phaseMs, problem };
  });
}
