// The facts of this node. The rules judge them.

import { releaseVersion } from '../../../base/release.ts';
import { thresholds } from '../../../base/thresholds.ts';
import type { NodeId } from '../../../ports/transport.ts';
import { hasContact, otherDirectoryOf, otherMembers } from '../../peers/index.ts';
import { hasReplica, isLeading } from '../../replica/index.ts';
import type { ConnectionReport, NodeReport, RangeChangeReport } from '../../shared/index.ts';
import { metersJson, nowMs } from '../../shared/index.ts';
import type { Services } from '../state/context.ts';
import { errorReport } from './replica-report.ts';

/** One or two slow syncs do not make a slow disk. */
const syncSamplesMin = 3;

export function nodeReport(services: Services): NodeReport {
  const { settings, history } = services;
  const { writer } = services.replicas;
  const { blocked } = history;
  const replicas = [...services.replicas.partitions.values()].filter(
    (each) => hasReplica(each) && (each.id === 0 || services.cluster.map.entries.has(each.id)),
  );
  return {
    nodeId: settings.nodeId,
    release: releaseVersion,
    state: services.node.state,
    failure: services.node.failure && errorReport(services.node.failure),
    wallMs: settings.clock.wallMs(),
    uptimeMs: msSince(services, history.startedAtMs),
    electionMs: services.settings.electionMs,
    replicaCount: replicas.length,
    leaderCount: replicas.filter((each) => isLeading(services.replicas, each)).length,
    meters: metersJson(services.replicas),
    disk: {
      space: services.replicas.wal.space?.(),
      fullMs: writer.fullSinceMs === undefined ? undefined : msSince(services, writer.fullSinceMs),
      syncMs: recentSyncMs(services),
      busyMs: busyMs(services),
    },
    blocked:
      blocked !== undefined && msSince(services, blocked.atMs) < thresholds.recentMs
        ? {
            forMs: Math.round(blocked.forMs),
            agoMs: msSince(services, blocked.atMs),
            isByDisk: blocked.isByDisk,
          }
        : undefined,
    certificate: services.peers.transport.certificate?.(),
    connections: otherMembers(services.peers).map((peer) => connectionReport(services, peer)),
    removals: [...history.removedAtMs].map(([nodeId, atMs]) => ({
      nodeId,
      agoMs: msSince(services, atMs),
    })),
    rangeChanges: rangeChangeReports(services),
  };
}

function msSince(services: Services, atMs: number): number {
  return Math.max(0, Math.round(nowMs(services) - atMs));
}

function recentSyncMs(services: Services): number | undefined {
  const times = services.history.syncs
    .filter(({ atMs }) => msSince(services, atMs) < thresholds.recentMs)
    .map(({ meanMs }) => Math.round(meanMs * 1_000) / 1_000)
    .sort((a, b) => a - b);
  return times.length < syncSamplesMin ? undefined : times[(times.length - 1) >> 1];
}

/**
 * For how long the present write has been running, without the time for which the event loop stood
 * still.
 */
function busyMs(services: Services): number {
  const { busySinceMs = Number.POSITIVE_INFINITY } = services.replicas.writer;
  const sinceMs = Math.max(busySinceMs, services.history.blocked?.atMs ?? busySinceMs);
  return Math.max(0, msSince(services, sinceMs) - msSince(services, services.node.timerDueMs));
}

function connectionReport(services: Services, peer: NodeId): ConnectionReport {
  const { peers, settings } = services;
  const { silentTicks = 0, clock, endpoint, isConnected = false } = peers.table.get(peer) ?? {};
  const other = otherDirectoryOf(peers, peer);
  return {
    peer,
    endpoint,
    isConnected,
    silentMs: hasContact(peers, peer) ? 0 : Math.max(1, silentTicks) * settings.tickMs,
    failure: isConnected ? undefined : peers.transport.failureOf?.(peer),
    directory: other && (other.isEmpty ? 'empty' : 'other'),
    clock: clock && {
      aheadMs: Math.round(clock.originMs + nowMs(services) - settings.clock.wallMs()),
      errorMs: clock.errorMs,
    },
  };
}

function rangeChangeReports(services: Services): RangeChangeReport[] {
  return services.cluster.map.changes.map(({ version, kind, sourceId, targetId, phase }) => {
    const known = services.history.changes.get(version);
    const isKnown = known?.phase === phase;
    const phaseMs = isKnown ? msSince(services, known.sinceMs) : 0;
    const problem = isKnown ? services.control.partitionWork.driven.get(version) : undefined;
    return { kind, sourceId, targetId, phase, phaseMs, problem };
  });
}
