// Gathers the facts of this node, which the diagnosis rules in `*-rules.ts` check.

import { releaseVersion } from '../../../base/release.ts';
import { thresholds } from '../../../base/thresholds.ts';
import type { NodeId } from '../../../ports/transport.ts';
import { hasContact, otherDirectoryOf, otherMembers } from '../../peers/index.ts';
import { hasReplica, isLeading } from '../../replica/index.ts';
import type { ConnectionReport, NodeReport, RangeChangeReport } from '../../shared/index.ts';
import { metersJson, nowMs } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import { errorReport } from './replica-report.ts';

/** One or two slow syncs do not make a slow disk. */
const syncSamplesMin = 3;

export function nodeReport(api: Api): NodeReport {
  const { settings, history } = api;
  const { writer } = api.replicas;
  const { lastLoopBlock } = history;
  const replicas = [...api.replicas.partitions.values()].filter(
    (each) => hasReplica(each) && (each.id === 0 || api.cluster.map.entries.has(each.id)),
  );
  return {
    nodeId: settings.nodeId,
    release: releaseVersion,
    state: api.node.state,
    failure: api.node.failure && errorReport(api.node.failure),
    wallMs: settings.clock.wallMs(),
    uptimeMs: msSince(api, history.startedAtMs),
    electionMs: api.settings.electionMs,
    replicaCount: replicas.length,
    leaderCount: replicas.filter((each) => isLeading(api.replicas, each)).length,
    meters: metersJson(api.replicas),
    disk: {
      space: api.replicas.wal.space?.(),
      fullMs: writer.fullSinceMs === undefined ? undefined : msSince(api, writer.fullSinceMs),
      syncMs: recentSyncMs(api),
      busyMs: busyMs(api),
    },
    blocked:
      lastLoopBlock !== undefined && msSince(api, lastLoopBlock.atMs) < thresholds.recentMs
        ? {
            forMs: Math.round(lastLoopBlock.forMs),
            agoMs: msSince(api, lastLoopBlock.atMs),
            isByDisk: lastLoopBlock.isByDisk,
          }
        : undefined,
    certificate: api.peers.transport.certificate?.(),
    connections: otherMembers(api.peers).map((peer) => connectionReport(api, peer)),
    removals: [...history.removedAtMs].map(([nodeId, atMs]) => ({
      nodeId,
      agoMs: msSince(api, atMs),
    })),
    rangeChanges: rangeChangeReports(api),
  };
}

function msSince(api: Api, atMs: number): number {
  return Math.max(0, Math.round(nowMs(api) - atMs));
}

/** The median duration of the recent syncs; undefined if there were too few. */
function recentSyncMs(api: Api): number | undefined {
  const times = api.history.syncTimes
    .filter(({ atMs }) => msSince(api, atMs) < thresholds.recentMs)
    .map(({ meanMs }) => Math.round(meanMs * 1_000) / 1_000)
    .sort((a, b) => a - b);
  return times.length < syncSamplesMin ? undefined : times[(times.length - 1) >> 1];
}

/**
 * For how long the present disk write has been running, without the time for which the event loop
 * was blocked.
 */
function busyMs(api: Api): number {
  const { busySinceMs = Number.POSITIVE_INFINITY } = api.replicas.writer;
  const sinceMs = Math.max(busySinceMs, api.history.lastLoopBlock?.atMs ?? busySinceMs);
  return Math.max(0, msSince(api, sinceMs) - msSince(api, api.node.timerDueMs));
}

function connectionReport(api: Api, peer: NodeId): ConnectionReport {
  const { peers, settings } = api;
  const { silentTicks = 0, clock, endpoint, isConnected = false } = peers.table.get(peer) ?? {};
  // Defined if the peer runs with another data directory than the one that the cluster knows.
  const other = otherDirectoryOf(peers, peer);
  return {
    peer,
    endpoint,
    isConnected,
    silentMs: hasContact(peers, peer) ? 0 : Math.max(1, silentTicks) * settings.tickMs,
    failure: isConnected ? undefined : peers.transport.failureOf?.(peer),
    directory: other && (other.isEmpty ? 'empty' : 'other'),
    clock: clock && {
      aheadMs: Math.round(clock.originMs + nowMs(api) - settings.clock.wallMs()),
      errorMs: clock.errorMs,
    },
  };
}

function rangeChangeReports(api: Api): RangeChangeReport[] {
  return api.cluster.map.changes.map(({ version, kind, sourceId, targetId, phase }) => {
    const observedPhase = api.history.changes.get(version);
    const isSamePhase = observedPhase?.phase === phase;
    const phaseMs = isSamePhase ? msSince(api, observedPhase.sinceMs) : 0;
    const problem = isSamePhase ? api.control.partitionWork.runningChanges.get(version) : undefined;
    return { kind, sourceId, targetId, phase, phaseMs, problem };
  });
}
