// The first line of the page and the title of its tab. It says that all is well only on current,
// complete evidence.

import type { ClusterOverview, Finding } from '../index.ts';
import { age, capitalized, counted, sentence, timeOfDay, whole } from './words.ts';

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
      ? judged(cluster)
      : { tone: 'unknown', headline: 'Asking the cluster…', detail: '' };
  if (!cluster)
    return { tone: 'warning', headline: 'No view of the cluster', detail: sentence(staleReason) };
  return {
    tone: 'warning',
    headline: `No contact with node ${cluster.nodeId}`,
    detail:
      `${sentence(staleReason)} What you see is from ${timeOfDay(answeredMs)}, ${age(nowMs - answeredMs)} ago. ` +
      'The cluster may still work: open the dashboard of another node. This page keeps trying.',
  };
}

/**
 * Whether partitions may have leaders that the asked node cannot see. That must not look like a
 * reason to recover.
 */
export function isViewPartial({ nodes, partitions, findings }: ClusterOverview): boolean {
  const causes = findings.map(({ cause }) => cause);
  if (causes.includes('quorum-lost') || partitions.every(({ leader }) => leader)) return false;
  return (
    causes.includes('quorum-unreachable') ||
    2 * nodes.filter(({ report }) => report).length <= nodes.length
  );
}

function judged(cluster: ClusterOverview): Verdict {
  const { nodeId, nodes, partitions, findings } = cluster;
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
    : `${nodes.length - silentCount} of ${counted(nodes.length, 'node reports', 'nodes report')}. ` +
      `${whole(partitions.length - leaderlessCount)} of ${whole(partitions.length)} partitions have a leader.`;
  if (findings.some(({ cause }) => cause === 'quorum-lost'))
    return { tone, detail, headline: 'The quorum is lost' };
  if (leaderlessCount > 0 && !isPartial)
    return {
      tone,
      detail,
      headline: `${counted(leaderlessCount, 'partition has', 'partitions have')} no known leader`,
    };
  if (worst) {
    const told = isPartial ? [] : consequences(problems);
    const headline = capitalized(problemsText(worst, problems), nodes);
    return { tone, detail: [...told, detail].join(' '), headline };
  }
  if (silentCount > 0)
    return { tone, detail, headline: `No report from ${counted(silentCount, 'node')}` };
  return { tone: 'good', detail, headline: 'All is well' };
}

function problemsText(worst: Finding, problems: readonly Finding[]): string {
  const alike = problems.filter(({ cause }) => cause === worst.cause);
  const joint = alike.length > 1 ? jointSummary(worst, alike) : undefined;
  const otherCount = problems.length - (joint === undefined ? 1 : alike.length);
  // What follows a colon is detail, which the finding itself shows.
  const problem = joint ?? worst.summary.replace(/: .*/, '');
  return otherCount > 0 ? `${problem}, and ${counted(otherCount, 'more problem')}` : problem;
}

/**
 * All replicas run the same code on the same data, so these findings come in numbers and are still
 * one problem.
 */
function jointSummary({ cause }: Finding, alike: readonly Finding[]): string | undefined {
  if (cause === 'memory-full') return `the memory of ${alike.length} nodes is full`;
  if (cause === 'memory-nearly-full') return `the memory of ${alike.length} nodes is nearly full`;
  if (cause !== 'replicas-differ') return undefined;
  const count = alike.reduce((sum, { partitionCount = 1 }) => sum + partitionCount, 0);
  return `the replicas of ${whole(count)} partitions hold different states`;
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
