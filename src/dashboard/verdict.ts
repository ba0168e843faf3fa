// The first line of the page and the title of its tab. It says that all is well only on current, complete evidence.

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

/** Whether partitions may have leaders that the asked node cannot see. That must not look like a reason to recover. */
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
    // What follows a colon is detail, which the finding itself shows.
    const problem = capitalized(worst.summary.replace(/: .*/, ''), nodes);
    const others =
      problems.length > 1 ? `, and ${counted(problems.length - 1, 'more problem')}` : '';
    return { tone, detail, headline: problem + others };
  }
  if (silentCount > 0)
    return { tone, detail, headline: `No report from ${counted(silentCount, 'node')}` };
  return { tone: 'good', detail, headline: 'All is well' };
}
