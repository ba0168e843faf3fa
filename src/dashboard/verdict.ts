// The verdict: a one-line summary of the cluster's health, shown at the top of the page and as the
// title of its tab. It says that all is well only on current, complete evidence.

import type { ClusterOverview, Finding } from '../index.ts';
import { isOutage, isServiceAbsent, marginsOf } from './margin.ts';
import {
  capitalized,
  formatAge,
  formatInteger,
  pluralize,
  sentence,
  shortSummary,
  timeOfDay,
} from './words.ts';

export type Tone = Finding['severity'] | 'good' | 'unknown';

/** What the page has heard from its node. */
export interface Contact {
  /** The last answer, however old. */
  cluster?: ClusterOverview | undefined;
  /** Wall time of the last answer, and of the last drawing. */
  answeredMs: number;
  nowMs: number;
  /** Why `cluster` is not current. */
  staleReason?: string | undefined;
}

interface Verdict {
  readonly tone: Tone;
  readonly headline: string;
  readonly detail: string;
}

export function verdictOf({ cluster, staleReason, answeredMs, nowMs }: Contact): Verdict {
  if (staleReason === undefined)
    return cluster
      ? clusterVerdict(cluster)
      : { tone: 'unknown', headline: 'Asking the cluster…', detail: '' };
  if (!cluster)
    return { tone: 'warning', headline: 'No view of the cluster', detail: sentence(staleReason) };
  return {
    tone: 'warning',
    headline: `No contact with node ${cluster.nodeId}`,
    detail:
      `${sentence(staleReason)} What you see is from ${timeOfDay(answeredMs)}, ${formatAge(nowMs - answeredMs)} ago. ` +
      'The cluster may still work: open the dashboard of another node. This page keeps trying.',
  };
}

/**
 * Whether partitions may have leaders that the asked node cannot see. The page must not show that
 * as a lost quorum, or an operator might run `kommander recover` needlessly.
 */
export function isViewPartial({ nodes, partitions, findings }: ClusterOverview): boolean {
  const causes = findings.map(({ cause }) => cause);
  if (causes.includes('quorum-lost') || partitions.every(({ leader }) => leader)) return false;
  return (
    causes.includes('quorum-unreachable') ||
    2 * nodes.filter(({ report }) => report).length <= nodes.length
  );
}

function clusterVerdict(cluster: ClusterOverview): Verdict {
  const { nodeId, nodes, findings } = cluster;
  const partitions = cluster.partitions.filter((each) => !isServiceAbsent(cluster, each));
  const problems = findings.filter(({ severity }) => severity !== 'info');
  const worst = problems.find(({ severity }) => severity === 'critical') ?? problems[0];
  const tone = worst?.severity ?? 'warning';
  if (partitions.length === 0)
    return {
      tone,
      headline: `Node ${nodeId} is not serving`,
      detail: 'It knows no partitions yet.',
    };
  const silentCount = nodes.filter(({ report }) => !report).length;
  const leaderlessCount = partitions.filter(({ leader }) => leader === undefined).length;
  const isPartial = isViewPartial(cluster);
  const detail = isPartial
    ? `Node ${nodeId} sees only a part of the cluster. The other nodes may still work: open the dashboard of one.`
    : `${nodes.length - silentCount} of ${pluralize(nodes.length, 'node reports', 'nodes report')}. ` +
      `${formatInteger(partitions.length - leaderlessCount)} of ${formatInteger(partitions.length)} partitions have a leader.` +
      (cluster.backup ? ` The backup is at most ${formatAge(cluster.backup.ageMs)} behind.` : '');
  const lost = findings.find(({ cause }) => cause === 'quorum-lost');
  if (lost) {
    const { partitionCount = partitions.length } = lost;
    const where = ` in ${formatInteger(partitionCount)} of ${formatInteger(partitions.length)} partitions`;
    return {
      tone,
      detail,
      headline: `The quorum is lost${partitionCount < partitions.length ? where : ''}`,
    };
  }
  if (leaderlessCount > 0 && !isPartial)
    return {
      tone,
      detail,
      headline: `${pluralize(leaderlessCount, 'partition has', 'partitions have')} no known leader`,
    };
  if (worst) {
    const effects = isPartial ? [] : consequences(problems);
    const headline = capitalized(problemsText(worst, problems), nodes);
    const margin = isPartial ? undefined : marginText(cluster, problems);
    if (margin) return { tone: 'warning', headline: margin, detail: `${headline}. ${detail}` };
    return { tone, detail: [...effects, detail].join(' '), headline };
  }
  if (silentCount > 0)
    return { tone, detail, headline: `No report from ${pluralize(silentCount, 'node')}` };
  return { tone: 'good', detail, headline: 'All is well' };
}

/**
 * Says how near the cluster is to an outage. Undefined unless nodes are out and all writes work.
 */
function marginText(cluster: ClusterOverview, problems: readonly Finding[]): string | undefined {
  const mayStopWrites = (finding: Finding): boolean =>
    finding.severity === 'critical' ? !isOutage(finding) : finding.cause === 'writes-waiting';
  if (!problems.some(isOutage) || problems.some(mayStopWrites)) return undefined;
  const margins = marginsOf(cluster);
  const haveWorkingLeaders = margins.every(({ partition, voters }) =>
    voters.includes(partition.leader ?? ''),
  );
  const spareCount = margins.reduce(
    (least, each) => Math.min(least, each.toleratedFailures),
    Infinity,
  );
  if (margins.length === 0 || !haveWorkingLeaders || spareCount < 0) return undefined;
  const weakest = margins.filter((each) => each.toleratedFailures === spareCount);
  // If all partitions have the same working voters, it does not matter which of them fail.
  const isUniform =
    weakest.length === margins.length &&
    weakest.every(({ partition }) => partition.votersOutgoing === undefined) &&
    new Set(weakest.map(({ voters }) => voters.join())).size === 1;
  const count = ['one', 'two', 'three'][spareCount] ?? formatInteger(spareCount + 1);
  const failures = `${count} more ${spareCount === 0 ? 'failure' : 'failures'}`;
  if (isUniform) return `Writes work; ${failures} ${spareCount === 0 ? 'stops' : 'stop'} them`;
  // Whether they stop depends on which nodes fail.
  const where =
    weakest.length < margins.length
      ? `${formatInteger(weakest.length)} of ${formatInteger(margins.length)}`
      : 'some';
  return `Writes work; ${failures} can stop them in ${where} partitions`;
}

function problemsText(worst: Finding, problems: readonly Finding[]): string {
  const alike = problems.filter(({ cause }) => cause === worst.cause);
  const joint = alike.length > 1 ? jointSummary(worst, alike) : undefined;
  const otherCount = problems.length - (joint === undefined ? 1 : alike.length);
  const problem = joint ?? shortSummary(worst.summary);
  return otherCount > 0 ? `${problem}, and ${pluralize(otherCount, 'more problem')}` : problem;
}

/**
 * One summary for several findings with the same cause, where they are really one problem: nodes
 * fail together, and all replicas run the same code on the same data.
 */
function jointSummary({ cause }: Finding, alike: readonly Finding[]): string | undefined {
  if (cause === 'node-down') return `${alike.length} nodes are down`;
  if (cause === 'memory-full') return `the memory of ${alike.length} nodes is full`;
  if (cause === 'memory-nearly-full') return `the memory of ${alike.length} nodes is nearly full`;
  if (cause !== 'replicas-differ') return undefined;
  const count = alike.reduce((sum, { partitionCount = 1 }) => sum + partitionCount, 0);
  return `the replicas of ${formatInteger(count)} partitions hold different states`;
}

/** What clients notice in a cluster that has all its leaders, and so looks as if it worked. */
function consequences(problems: readonly Finding[]): string[] {
  const critical = problems.filter(({ severity }) => severity === 'critical');
  const causes = new Set(critical.map(({ cause }) => cause));
  const [isFull, isDiffering] = [causes.delete('memory-full'), causes.delete('replicas-differ')];
  // Another outage, such as a full disk, may stop reads and deletes too.
  const rest = causes.size === 0 ? '; reads and deletes work' : '';
  return [
    ...(isFull ? [`Writes that may add data to a full node are refused${rest}.`] : []),
    ...(isDiffering
      ? ['Nodes may answer the same read differently until you rebuild a replica.']
      : []),
  ];
}
