// The one table of metrics. OpenTelemetry, `GET /metrics` and docs/reference/metrics.md are made
// from it. The values of a label come from a closed list, or name members, machines, commands,
// consumers or logs: never a key, and a partition only in the one series of the largest states.

import type { ErrorCode } from '../../../base/errors.ts';
import { troubledReplicas } from '../../replica/index.ts';
import type { CallCounts, DurationName, Finding, NodeReport } from '../../shared/index.ts';
import { usesOf } from '../../shared/index.ts';
import { delayMsOf } from '../diagnosis/service-rules.ts';
import type { Api } from '../state/context.ts';
import { consumerSeries } from './consumer-series.ts';
import { healthRows } from './health-rows.ts';
import { logRows } from './log-rows.ts';
import type { ReplicaTotals } from './replica-totals.ts';
import { type Described, findingsRow, type MeasuredRow, type Series } from './rows.ts';
import { callSeries, serviceSeries } from './service-series.ts';

/** What is gathered once for all rows. */
export interface Facts {
  readonly api: Api;
  readonly report: NodeReport;
  readonly findings: readonly Finding[];
  readonly totals: ReplicaTotals;
}

export type ValueRow = MeasuredRow<Facts>;

export interface HistogramRow extends Described {
  readonly kind: 'histogram';
  readonly duration: DurationName | 'call';
}

export const metricTable: readonly (ValueRow | HistogramRow)[] = [
  findingsRow,
  {
    name: 'kommander.info',
    kind: 'gauge',
    unit: '{node}',
    description: 'Always 1. Its labels are the release and the state of the node.',
    labels: ['release', 'state'],
    measure: ({ report }) => [[1, report.release, report.state]],
  },
  {
    name: 'kommander.writes',
    kind: 'counter',
    unit: '{call}',
    description:
      'Calls of replicate on this node that have ended, including failed ones. A batch counts once, and so does a write with all its attempts.',
    measure: ({ api }) => api.meters.writes.count,
  },
  {
    name: 'kommander.write.failures',
    kind: 'counter',
    unit: '{call}',
    description: 'Writes that have failed, by error code.',
    labels: ['error.type'],
    measure: ({ api }) =>
      failuresOf(api.meters.writes, [
        'NO_LEADER',
        'PROPOSAL_TIMEOUT',
        'QUEUE_FULL',
        'DISK_FULL',
        'MEMORY_FULL',
      ]),
  },
  {
    name: 'kommander.write.duration',
    kind: 'histogram',
    unit: 's',
    description: 'Time from the call of a successful write to its result. Sampled under load.',
    duration: 'write',
  },
  {
    name: 'kommander.reads',
    kind: 'counter',
    unit: '{call}',
    description: "Reads of this node's replicas that have ended, including failed ones.",
    measure: ({ api }) => api.meters.reads.count,
  },
  {
    name: 'kommander.read.failures',
    kind: 'counter',
    unit: '{call}',
    description: 'Reads that have failed, by error code.',
    labels: ['error.type'],
    measure: ({ api }) => failuresOf(api.meters.reads, ['NO_LEADER', 'READ_TIMEOUT']),
  },
  {
    name: 'kommander.read.duration',
    kind: 'histogram',
    unit: 's',
    description: 'Time until the replica was current enough for a read. Sampled under load.',
    duration: 'read',
  },
  {
    name: 'kommander.entries.pending',
    kind: 'gauge',
    unit: '{entry}',
    description: 'Entries whose callers wait on this node.',
    measure: ({ totals }) => totals.pendingEntries,
  },
  {
    name: 'kommander.entries.unapplied',
    kind: 'gauge',
    unit: '{entry}',
    description: 'Committed entries that wait for a state machine.',
    measure: ({ totals }) => totals.unappliedEntries,
  },
  {
    name: 'kommander.entries.applied',
    kind: 'counter',
    unit: '{entry}',
    description: 'Entries applied, including those of the library and those replayed at the start.',
    measure: ({ api }) => api.meters.appliedEntries,
  },
  {
    name: 'kommander.members',
    kind: 'gauge',
    unit: '{node}',
    description: 'Nodes of the cluster.',
    measure: ({ api }) =>
      api.node.state === 'refused' ? undefined : api.cluster.roster.members.length,
  },
  {
    name: 'kommander.partitions',
    kind: 'gauge',
    unit: '{partition}',
    description: 'Partitions of the cluster, including partition 0.',
    measure: ({ api }) =>
      api.node.state === 'refused' ? undefined : api.cluster.map.entries.size + 1,
  },
  {
    name: 'kommander.replicas',
    kind: 'gauge',
    unit: '{replica}',
    description: 'Replicas on this node, by state: leader, follower, leaderless or stopped.',
    labels: ['state'],
    measure: ({ totals }) => labelled(Object.entries(totals.byState)),
  },
  {
    name: 'kommander.sleeping_replicas',
    kind: 'gauge',
    unit: '{replica}',
    description: 'Replicas on this node whose partition is idle and sends no heartbeats.',
    measure: ({ totals }) => totals.sleepingCount,
  },
  {
    name: 'kommander.elections.won',
    kind: 'counter',
    unit: '{election}',
    description: 'Elections that replicas of this node have won, including transfers.',
    measure: ({ api }) => api.meters.electionsWon,
  },
  {
    name: 'kommander.leader.changes',
    kind: 'counter',
    unit: '{change}',
    description: 'Times that a replica of this node has learned of a new leader.',
    measure: ({ api }) => api.meters.leaderChanges,
  },
  {
    name: 'kommander.snapshot.transfers',
    kind: 'gauge',
    unit: '{snapshot}',
    description: 'Snapshots under way, by direction: transmit or receive.',
    labels: ['direction'],
    measure: ({ api: { replicas } }) => [
      [replicas.snapshots.sends.size, 'transmit'],
      [replicas.snapshots.receives.size, 'receive'],
    ],
  },
  {
    name: 'kommander.peer.connected',
    kind: 'gauge',
    unit: '{peer}',
    description: '1 if this node is connected to the peer, otherwise 0.',
    labels: ['peer'],
    measure: ({ report }) =>
      report.connections.map(({ peer, isConnected }) => [Number(isConnected), peer]),
  },
  {
    name: 'kommander.peer.lag_entries',
    kind: 'gauge',
    unit: '{entry}',
    description:
      'The most committed entries that the peer has not confirmed in one partition that this node leads. Absent for a silent peer of which this node leads no replica.',
    labels: ['peer'],
    measure: ({ report, totals }) =>
      report.connections.map(({ peer, silentMs }) => {
        // Report no value for a silent peer whose lag is unknown: 0 would suggest that it is up to
        // date.
        const lag = totals.lagEntries.get(peer) ?? (silentMs > 0 ? undefined : 0);
        return [lag, peer];
      }),
  },
  {
    name: 'kommander.peer.clock_offset',
    kind: 'gauge',
    unit: 's',
    description:
      "How far the peer's wall clock is ahead of this node's. Absent until they are compared.",
    labels: ['peer'],
    measure: ({ report }) =>
      report.connections.map(({ peer, clock }) => [clock && clock.aheadMs / 1_000, peer]),
  },
  {
    name: 'kommander.log.entries',
    kind: 'gauge',
    unit: '{entry}',
    description: 'Stored entries, by what keeps them from compaction.',
    labels: ['kept_by'],
    measure: ({ totals }) => labelled([...totals.logEntries]),
  },
  ...logRows,
  {
    name: 'kommander.log.written',
    kind: 'counter',
    unit: 'By',
    description: 'Bytes written to the log store.',
    measure: ({ report }) => report.meters.wal.bytesWritten,
  },
  {
    name: 'kommander.log.sync.duration',
    kind: 'histogram',
    unit: 's',
    description: 'Time to write and sync one batch of the log.',
    duration: 'sync',
  },
  {
    name: 'kommander.disk.free',
    kind: 'gauge',
    unit: 'By',
    description: "Free space on the log store's disk. Absent if the store does not tell.",
    measure: ({ report }) => report.disk.space?.freeBytes,
  },
  {
    name: 'kommander.disk.size',
    kind: 'gauge',
    unit: 'By',
    description: "Size of the log store's disk. Absent if the store does not tell.",
    measure: ({ report }) => report.disk.space?.totalBytes,
  },
  {
    name: 'kommander.memory.used',
    kind: 'gauge',
    unit: 'By',
    description:
      "Use of each limit: V8's heap after collection, the resident memory of the process, and the states that count towards the quota.",
    labels: ['limit'],
    measure: ({ api }) => memorySeries(api, 0),
  },
  {
    name: 'kommander.memory.limit',
    kind: 'gauge',
    unit: 'By',
    description: 'Size of each limit: heap, resident, and quota if there is one.',
    labels: ['limit'],
    measure: ({ api }) => memorySeries(api, 1),
  },
  {
    name: 'kommander.memory.fullness',
    kind: 'gauge',
    unit: '{share}',
    description:
      'Use of the nearest limit, as a share of the use at which writes are refused: 1 is full.',
    measure: ({ api }) => api.replicas.memoryWatch.status.fullness,
  },
  {
    name: 'kommander.state.size',
    kind: 'gauge',
    unit: 'By',
    description: 'Size of the states of all replicas on this node: about that of their snapshots.',
    measure: ({ api }) => api.replicas.memoryWatch.status.stateBytes,
  },
  {
    name: 'kommander.partition.state.size',
    kind: 'gauge',
    unit: 'By',
    description: "Size of one replica's state, for the 100 largest on this node.",
    labels: ['partition'],
    measure: ({ report: { largestStates = [] } }) =>
      largestStates.map(({ partitionId, stateBytes }) => [stateBytes, String(partitionId)]),
  },
  {
    name: 'kommander.comparisons',
    kind: 'counter',
    unit: '{comparison}',
    description:
      'Comparisons that replicas of this node have taken part in, by outcome: equal or different.',
    labels: ['outcome'],
    measure: ({ api }) => labelled(Object.entries(api.replicas.comparisons.counts)),
  },
  {
    name: 'kommander.differing_replicas',
    kind: 'gauge',
    unit: '{replica}',
    description:
      'Replicas on this node whose last comparison found different states in their partition.',
    measure: ({ api }) =>
      troubledReplicas(api.replicas).filter(([, { difference }]) => difference !== undefined)
        .length,
  },
  {
    name: 'kommander.apply.bugs',
    kind: 'counter',
    unit: '{command}',
    description:
      'Commands at which apply of a typed machine threw a TypeError, RangeError or ReferenceError, or returned what cannot be encoded, including those replayed at the start.',
    measure: ({ api }) => api.meters.applyBugs,
  },
  {
    name: 'kommander.service.calls',
    kind: 'counter',
    unit: '{call}',
    description:
      'Commands and queries that were called on this node, by outcome: succeeded, refused, bug or failed. If a machine has more than 128 names, the rest share the name _OTHER.',
    labels: ['machine', 'name', 'outcome'],
    measure: ({ api }) => callSeries(api),
  },
  {
    name: 'kommander.service.call.duration',
    kind: 'histogram',
    unit: 's',
    description:
      'Time from the call of a command or query to its result or refusal. Sampled under load.',
    labels: ['machine', 'name'],
    duration: 'call',
  },
  {
    name: 'kommander.service.version',
    kind: 'gauge',
    unit: '{version}',
    description: 'The earliest version of a service among its replicas on this node.',
    labels: ['machine'],
    measure: ({ api }) => serviceSeries(api, 'min', (it) => it.version),
  },
  {
    name: 'kommander.service.size',
    kind: 'gauge',
    unit: 'By',
    description: 'Size of the replicas of a service on this node, in memory or in SQLite.',
    labels: ['machine'],
    measure: ({ api }) => serviceSeries(api, 'sum', (it) => it.stateBytes ?? 0),
  },
  {
    name: 'kommander.service.timers',
    kind: 'gauge',
    unit: '{timer}',
    description: 'Timers that are set in the replicas of a service on this node.',
    labels: ['machine'],
    measure: ({ api }) => serviceSeries(api, 'sum', (it) => it.timerCount),
  },
  {
    name: 'kommander.service.timer.delay',
    kind: 'gauge',
    unit: 's',
    description:
      'How long the earliest timer of a service has been due, in the replicas on this node.',
    labels: ['machine'],
    measure: ({ api, report: { wallMs } }) =>
      serviceSeries(api, 'max', ({ dueMs = wallMs }) => Math.max(0, wallMs - dueMs) / 1_000),
  },
  {
    name: 'kommander.service.failed_timers',
    kind: 'gauge',
    unit: '{timer}',
    description:
      "Timers whose commands have thrown since the node's start, in the replicas on this node.",
    labels: ['machine'],
    measure: ({ api }) => serviceSeries(api, 'sum', (it) => it.failedTimer?.count ?? 0),
  },
  {
    name: 'kommander.consumer.delay',
    kind: 'gauge',
    unit: 's',
    description:
      'Age of the oldest event that a consumer or hold has not read, in the replicas on this node.',
    labels: ['machine', 'consumer'],
    measure: ({ api, report }) =>
      consumerSeries(api, (most, it) => Math.max(most, delayMsOf(it, report.wallMs) / 1_000)),
  },
  {
    name: 'kommander.consumer.fullness',
    kind: 'gauge',
    unit: '{share}',
    description:
      'The largest share of a journal that a consumer or hold has not read. At 1, its events are dropped or commands are refused.',
    labels: ['machine', 'consumer'],
    measure: ({ api }) => consumerSeries(api, (most, it) => Math.max(most, it.fullness)),
  },
  {
    name: 'kommander.consumer.failed_events',
    kind: 'gauge',
    unit: '{event}',
    description: 'Events at which a consumer has failed permanently, in the replicas on this node.',
    labels: ['machine', 'consumer'],
    measure: ({ api }) => consumerSeries(api, (sum, it) => sum + it.failedCount),
  },
  ...healthRows,
  {
    name: 'kommander.timer.delay',
    kind: 'histogram',
    unit: 's',
    description: 'How late each tick was: the time for which the event loop was blocked.',
    duration: 'timerDelay',
  },
  {
    name: 'kommander.backup.age',
    kind: 'gauge',
    unit: 's',
    description: 'For how long the continuous backup may have lacked a write. Absent without one.',
    measure({ api }) {
      const status = api.continuousBackup?.status();
      return status && status.ageMs / 1_000;
    },
  },
  {
    name: 'kommander.certificate.expiry_timestamp',
    kind: 'gauge',
    unit: 's',
    description:
      'Unix time at which the certificate for peers, an intermediate or their CA expires. Absent without TLS.',
    measure: ({ report: { certificate } }) => certificate && certificate.endsAtMs / 1_000,
  },
  {
    name: 'kommander.certificate.http_expiry_timestamp',
    kind: 'gauge',
    unit: 's',
    description:
      'Unix time at which the certificate of the HTTP port, an intermediate or their CA expires. Absent without TLS.',
    measure({ api }) {
      const { end } = api.certificates.http ?? {};
      return end && end.endsAtMs / 1_000;
    },
  },
];

/**
 * @param expectedCodes are reported as 0 from the start, because Prometheus's `rate()` misses the
 * increase with which a series first appears
 */
function failuresOf({ failures }: CallCounts, expectedCodes: readonly ErrorCode[]): Series[] {
  const zeros = Object.fromEntries(expectedCodes.map((code) => [code, 0]));
  return labelled(Object.entries({ ...zeros, ...failures }));
}

function labelled(values: readonly (readonly [string, number])[]): Series[] {
  return values.map(([label, value]) => [value, label]);
}

/** @param side 0 for the use of each limit, 1 for its size */
function memorySeries({ replicas }: Api, side: 0 | 1): Series[] {
  const { status } = replicas.memoryWatch;
  return Object.entries(usesOf(status)).map(([limit, figures]) => [figures[side], limit]);
}
