// What the list says about a partition, and which partitions it shows in which order.

import { html } from 'lit-html';
import type { ClusterOverview, PartitionOverview } from '../index.ts';
import { differingNodes } from './differences.ts';
import { absentNodes, findingsIn, isServiceAbsent } from './margin.ts';
import { icon, nodeName } from './parts.ts';
import { state } from './state.ts';
import { isViewPartial, type Tone } from './verdict.ts';
import { formatBytes, formatInteger, formatLimits, pluralize, shortId } from './words.ts';

export interface Row extends PartitionOverview {
  readonly tone: Tone;
  readonly condition: string;
  /** The nodes of the cluster that are out of contact, or do not work as a whole. */
  readonly absent: ReadonlySet<string>;
  /** If the replicas differ: the nodes outside the largest group of equal states. */
  readonly differing: readonly string[] | undefined;
}

interface Column {
  readonly cell: (row: Row) => unknown;
  /** The sort key; the lowest comes first. */
  readonly sortKey: (row: Row) => number | string;
  /** Only labels the column as descending; `sortKey` has the direction built in. */
  readonly isDescending?: true;
  /**
   * Classes: `number` aligns right, `wide` is left out on a phone, and `widest` also on a tablet.
   */
  readonly className?: string;
}

/** Labels for the reasons why a partition's log is not compacted further. */
const retentionReasons: Readonly<Record<string, string>> = {
  hold: 'a hold',
  slowestReplica: 'slowest replica',
  noSnapshot: 'no snapshots',
  restoreListener: 'entryRestored listener',
  noCheckpoint: 'no checkpoint yet',
  snapshotTransfer: 'snapshot transfer',
  catchUp: 'follower catching up',
  trailingEntries: 'trailing entries',
  nextCheckpoint: 'next checkpoint',
};

export const columns: Readonly<Record<string, Column>> = {
  Id: {
    cell: (row) => html`<b>${row.partitionId}</b> <small class="wide">${machineOf(row)}</small>`,
    sortKey: (row) => row.partitionId,
  },
  State: {
    cell: ({ tone, condition }) =>
      html`<span class="condition ${tone}">${icon(tone)}<span>${condition}</span></span>`,
    sortKey: ({ tone }) => -['warning', 'critical'].indexOf(tone),
    isDescending: true,
  },
  Leader: {
    cell: ({ leader }) => (leader ? nodeName(leader, short(leader)) : '–'),
    sortKey: (row) => row.leader ?? '',
  },
  Replicas: { cell: replicas, sortKey: (row) => row.voters.length, className: 'wide' },
  Size: {
    cell: ({ stateBytes, logBytes: bytes = stateBytes }) =>
      bytes === undefined ? '–' : formatBytes(bytes),
    // An unknown size comes after an empty state.
    sortKey: ({ stateBytes = -1, logBytes: bytes = stateBytes }) => -bytes,
    isDescending: true,
    className: 'number wide',
  },
  Lag: {
    cell: ({ lagEntries, isLagUnknown, laggingNode }) =>
      isLagUnknown && laggingNode === undefined
        ? '–'
        : html`${isLagUnknown ? '?' : formatInteger(lagEntries)} <small class="wide">${laggingNode && `on ${short(laggingNode)}`}</small>`,
    // A replica that has confirmed nothing may be the furthest behind.
    sortKey({ lagEntries, isLagUnknown, laggingNode }) {
      if (!isLagUnknown) return -lagEntries;
      return laggingNode ? -Infinity : 1;
    },
    isDescending: true,
    className: 'number',
  },
  Log: {
    cell: (row) => (row.keptBy ? pluralize(row.logEntries, 'entry', 'entries') : '–'),
    sortKey: (row) => -row.logEntries,
    isDescending: true,
    className: 'number wide',
  },
  'Since checkpoint': {
    cell: (row) =>
      row.keptBy && row.name === undefined ? formatBytes(row.bytesSinceCheckpoint) : '–',
    sortKey: (row) => -row.bytesSinceCheckpoint,
    isDescending: true,
    className: 'number widest',
  },
  'Log kept by': { cell: retentionReasonOf, sortKey: retentionReasonOf, className: 'wide muted' },
};

/**
 * The filter is the id of a partition or of its leader, or else a part of its name or its
 * machine's, its state or what keeps its log.
 */
export function rowsOf(
  cluster: ClusterOverview,
  all: readonly Row[],
  { filter, order }: { readonly filter: string; readonly order: string },
): readonly Row[] {
  const rank = columns[order]?.sortKey ?? (() => 0);
  const searchText = filter.trim();
  const isNode = cluster.nodes.some(({ nodeId }) => nodeId === searchText);
  const matches = (row: Row): boolean =>
    String(row.partitionId) === searchText ||
    (isNode
      ? row.leader === searchText
      : `${row.name ?? row.machine ?? ''} ${row.condition} ${retentionReasonOf(row)}`
          .toLowerCase()
          .includes(searchText.toLowerCase()));
  return all
    .filter(matches)
    .sort(
      (a, b) =>
        Number(rank(a) > rank(b)) - Number(rank(a) < rank(b)) || a.partitionId - b.partitionId,
    );
}

/** All partitions, by their ids. */
export function rowsWithHealth(cluster: ClusterOverview): Row[] {
  const { nodes, partitions } = cluster;
  const isPartial = isViewPartial(cluster);
  const absent = absentNodes(cluster);
  const full = nodes.flatMap(({ nodeId, report }) => (report?.memory?.isRefusing ? [nodeId] : []));
  const differences = differingNodes(cluster);
  function judge(partition: PartitionOverview): [Tone, string] {
    const { partitionId, leader, voters, learners, isAsleep } = partition;
    if (isServiceAbsent(cluster, partition)) return ['warning', 'service absent'];
    if (voters.length === 0) return ['warning', 'no report'];
    if (leader === undefined) return isPartial ? ['warning', 'unknown'] : ['critical', 'no leader'];
    if (differences.has(partitionId)) return ['critical', 'replicas differ'];
    const finding = findingsIn(cluster, partition).find(
      ({ severity, nodeId = '' }) => severity !== 'info' && !absent.has(nodeId),
    );
    // The system partition takes no writes of users, so it refuses none.
    const isFull =
      partitionId !== 0 && full.some((id) => voters.includes(id) || learners.includes(id));
    if (isFull && finding?.severity !== 'critical') return ['critical', 'memory full'];
    if (finding) return [finding.severity, finding.cause.replaceAll('-', ' ')];
    if (voters.some((voter) => absent.has(voter))) return ['warning', 'voter failing'];
    return ['good', isAsleep ? 'idle' : 'active'];
  }
  return partitions.map((partition) => {
    const [tone, condition] = judge(partition);
    return {
      tone,
      condition,
      absent,
      differing: differences.get(partition.partitionId),
      ...partition,
    };
  });
}

function replicas({ voters, learners, absent, differing }: Row): unknown {
  return [...voters, ...learners].map((nodeId) => {
    const faults = `${absent.has(nodeId) ? 'failing ' : ''}${differing?.includes(nodeId) ? 'differing ' : ''}`;
    const kind = `${faults}${voters.includes(nodeId) ? 'voter' : 'learner'}`;
    return html`<span class="tag ${kind}" title="${nodeId}: ${kind}">${short(nodeId)}</span> `;
  });
}

function machineOf({ partitionId, name, machine = '', machineVersion }: Row): string {
  if (name !== undefined) return name;
  if (partitionId === 0) return 'system';
  return machineVersion ? `${machine} version ${machineVersion}`.trim() : machine;
}

function short(nodeId: string): string {
  return shortId(nodeId, state.cluster?.nodes ?? []);
}

function retentionReasonOf({ keptBy = '–', keep }: Row): string {
  if (keptBy === 'retention' && keep !== undefined) return formatLimits(keep);
  return retentionReasons[keptBy] ?? keptBy;
}
