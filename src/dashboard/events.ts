// Derives the list of recent events from the differences between two polls of the cluster. The
// first poll uses the history in the nodes' reports, so that a page that is opened after an
// incident has something to say about it.

import type { ClusterOverview, Finding, NodeOverview } from '../index.ts';
import type { Tone } from './verdict.ts';
import { capitalized, formatIdRanges, formatLatency, pluralize, shortSummary } from './words.ts';

export const eventsMax = 100;
/**
 * The balancer changes partitions for minutes on end. Changes this close together are one event.
 */
const coalesceMs = 30_000;

export interface ClusterEvent {
  /** By the clock of the browser. */
  readonly atMs: number;
  readonly tone: Tone;
  readonly text: string;
  /** Set for changes of partitions, so that later ones of the same kind can be merged into it. */
  readonly run?: PartitionChanges;
}

/** Changes of one kind to partitions. */
interface PartitionChanges {
  /** The beginning of a sentence, which the partitions complete. */
  readonly kind: string;
  readonly ids: readonly number[];
}

type Change = readonly [tone: Tone, text: string, agoMs?: number];

interface PollResults {
  readonly atMs: number;
  /** Undefined for the first answer. */
  readonly previousReports: ClusterOverview | undefined;
  readonly beforeMs: number;
  readonly cluster: ClusterOverview;
}

/** The newest comes first. */
export function withEvents(
  events: readonly ClusterEvent[],
  { atMs, previousReports, beforeMs, cluster }: PollResults,
): readonly ClusterEvent[] {
  // A node that starts knows neither members nor partitions yet.
  const isComparable =
    previousReports && previousReports.partitions.length > 0 && cluster.partitions.length > 0;
  const changes = previousReports
    ? [
        ...findingChanges(previousReports, cluster),
        ...(isComparable ? nodeChanges(previousReports, cluster, atMs - beforeMs) : []),
      ]
    : [...cluster.nodes.flatMap(pastEventsOf), ...removals(cluster)];
  let all: ClusterEvent[] = [
    ...changes.map(([tone, text, agoMs = 0]) => ({ atMs: atMs - agoMs, tone, text })).reverse(),
    ...events,
  ];
  for (const run of isComparable ? partitionChanges(previousReports, cluster) : [])
    all = withCoalesced(all, run, atMs);
  return all.sort((a, b) => b.atMs - a.atMs).slice(0, eventsMax);
}

function withCoalesced(
  events: readonly ClusterEvent[],
  run: PartitionChanges,
  atMs: number,
): ClusterEvent[] {
  const { kind } = run;
  const recentEvent = events.find(
    (each) => each.run?.kind === kind && atMs - each.atMs <= coalesceMs,
  );
  const ids = [...new Set([...(recentEvent?.run?.ids ?? []), ...run.ids])];
  const which =
    ids.length > 8
      ? pluralize(ids.length, 'partition')
      : `${ids.length === 1 ? 'partition' : 'partitions'} ${formatIdRanges(ids)}`;
  return [
    { atMs, tone: 'info', text: `${kind} ${which}`, run: { kind, ids } },
    ...events.filter((each) => each !== recentEvent),
  ];
}

function pastEventsOf({ nodeId, report, silentMs }: NodeOverview): Change[] {
  if (!report)
    return silentMs > 0 ? [['warning', `Contact with node ${nodeId} ended`, silentMs]] : [];
  const { uptimeMs, blocked, clockJump } = report;
  const changes: Change[] = [['info', `Node ${nodeId} started`, uptimeMs]];
  if (blocked)
    changes.push([
      'warning',
      `Node ${nodeId} stood still for ${formatLatency(blocked.forMs)}`,
      blocked.agoMs,
    ]);
  if (clockJump) changes.push(['warning', `The clock of node ${nodeId} jumped`, clockJump.agoMs]);
  return changes;
}

function removals({ nodeId: servingNodeId, nodes }: ClusterOverview): Change[] {
  const { removals = [] } = nodes.find(({ nodeId }) => nodeId === servingNodeId)?.report ?? {};
  return removals.map(({ nodeId, agoMs }) => ['info', `Node ${nodeId} left the cluster`, agoMs]);
}

function findingChanges(before: ClusterOverview, cluster: ClusterOverview): Change[] {
  const problems = ({ findings }: ClusterOverview): Finding[] =>
    findings.filter(({ severity }) => severity !== 'info');
  const [earlier, present] = [problems(before), problems(cluster)];
  // Findings are matched by cause and node, because the figures in a summary change between polls.
  const keyOf = ({ cause, nodeId }: Finding): string => `${cause} ${nodeId}`;
  return [
    ...missing(earlier, present, keyOf).map(
      (each): Change => ['good', `Over: ${shortSummary(each.summary)}`],
    ),
    ...missing(present, earlier, keyOf).map(
      (each): Change => [each.severity, capitalized(shortSummary(each.summary), cluster.nodes)],
    ),
  ];
}

function nodeChanges(
  { nodes: earlier }: ClusterOverview,
  { nodes }: ClusterOverview,
  gapMs: number,
): Change[] {
  const keyOf = ({ nodeId }: NodeOverview): string => nodeId;
  const started = nodes.flatMap(({ nodeId, report }): Change[] => {
    const last = earlier.find((each) => each.nodeId === nodeId);
    if (!last || !report) return [];
    // A drop in uptime means a restart. If the last poll had no report, the node may just have been
    // slow, so it has restarted only if its uptime is shorter than its silence.
    const hasRestarted = report.uptimeMs < (last.report?.uptimeMs ?? last.silentMs + gapMs);
    return hasRestarted ? [['info', `Node ${nodeId} started`, report.uptimeMs]] : [];
  });
  return [
    ...started,
    ...missing(nodes, earlier, keyOf).map(
      ({ nodeId }): Change => ['info', `Node ${nodeId} joined the cluster`],
    ),
    ...missing(earlier, nodes, keyOf).map(
      ({ nodeId }): Change => ['info', `Node ${nodeId} left the cluster`],
    ),
  ];
}

function partitionChanges(before: ClusterOverview, cluster: ClusterOverview): PartitionChanges[] {
  const earlier = new Map(before.partitions.map((each) => [each.partitionId, each]));
  const existing = cluster.partitions.filter(({ partitionId }) => earlier.has(partitionId));
  const withNewLeader = existing.filter(
    ({ partitionId, leader }) => leader && leader !== earlier.get(partitionId)?.leader,
  );
  const withNewVoters = existing.filter(({ partitionId, voters }) => {
    const last = earlier.get(partitionId)?.voters ?? [];
    // A partition of which no replica has reported has no voters.
    return (
      last.length > 0 && voters.length > 0 && last.toSorted().join() !== voters.toSorted().join()
    );
  });
  const keyOf = ({ partitionId }: Identified): string => String(partitionId);
  const changesOf = (kind: string, partitions: readonly Identified[]): PartitionChanges[] =>
    partitions.length > 0 ? [{ kind, ids: partitions.map(({ partitionId }) => partitionId) }] : [];
  return [
    ...changesOf('Added', missing(cluster.partitions, before.partitions, keyOf)),
    ...changesOf('Removed', missing(before.partitions, cluster.partitions, keyOf)),
    ...changesOf('The voters changed in', withNewVoters),
    ...[...Map.groupBy(withNewLeader, ({ leader }) => leader)].flatMap(([leader, partitions]) =>
      changesOf(`Node ${leader} became the leader of`, partitions),
    ),
  ];
}

type Identified = { readonly partitionId: number };

/** The items that have no counterpart among `others`. */
function missing<Item>(
  items: readonly Item[],
  others: readonly Item[],
  keyOf: (item: Item) => string,
): Item[] {
  const keys = new Set(others.map(keyOf));
  return items.filter((item) => !keys.has(keyOf(item)));
}
