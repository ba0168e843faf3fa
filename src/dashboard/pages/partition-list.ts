// The page of the partitions, with a panel for the partition that the address names.

import { html } from 'lit-html';
import type { ClusterOverview, Explanation } from '../../index.ts';
import type { Overview } from '../../recipes/watching/overview.ts';
import { obstacleToSplit } from '../actions.ts';
import type { Query } from '../address.ts';
import type { Page } from '../page.ts';
import { partitionsView } from '../partitions.ts';
import { fetchJson, Refusal } from '../requests.ts';
import { canAct, state } from '../state.ts';
import { whyDialog } from '../why.ts';
import { pluralize } from '../words.ts';

interface PartitionListData {
  readonly explanation?: Explanation;
  readonly splitObstacle?: string | undefined;
  readonly failedJobs?: string | undefined;
}

/** The plan of a split asks every replica, so it is made seldom, and awaited only briefly. */
const splitPlan = { pauseMs: 10_000, waitMsMax: 3_000 } as const;

export function partitionsPage({ partition, key, machine }: Query): Page<PartitionListData> {
  const about = partition ? { partition } : key && { key, ...(machine && { machine }) };
  let lastPlan:
    | { readonly atMs: number; readonly obstacle: Promise<string | undefined> }
    | undefined;
  function splitObstacleOf({ partition }: Explanation): Promise<string | undefined> | undefined {
    const isLed = partition?.replicas.some(({ role }) => role === 'leader');
    if (!partition?.partitionId || !isLed || !canAct()) return undefined;
    if (lastPlan === undefined || Math.abs(state.nowMs - lastPlan.atMs) >= splitPlan.pauseMs) {
      const signal = AbortSignal.timeout(splitPlan.waitMsMax);
      lastPlan = { atMs: state.nowMs, obstacle: obstacleToSplit(partition.partitionId, signal) };
    }
    return lastPlan.obstacle;
  }
  return {
    title: partition ? `Partition ${partition}` : 'Partitions',
    async read(signal, cluster) {
      if (!about) return { failedJobs: await failedJobsOf(cluster, signal) };
      const path = `explain?${new URLSearchParams(about)}`;
      const explanation = await fetchJson<Explanation>(path, { signal });
      return { explanation, splitObstacle: await splitObstacleOf(explanation) };
    },
    view: (answer, cluster) =>
      html`${partitionsView(cluster, answer?.failedJobs)}${whyDialog(answer?.explanation, answer?.splitObstacle)}`,
  };
}

/** Undefined if there are none, or if this node cannot tell. */
async function failedJobsOf(
  { findings }: ClusterOverview,
  signal: AbortSignal,
): Promise<string | undefined> {
  if (findings.every(({ cause }) => cause !== 'jobs-failed')) return undefined;
  try {
    const { first, count } = (await fetchJson<Overview>('recipes', { signal })).queues;
    const jobCount = first.reduce((sum, { failed }) => sum + failed, 0);
    // The node lists only the first queues, those in trouble first. So failed jobs can be missing
    // from the sum only if every listed queue is in trouble.
    const isPartial = count > first.length && first.every((it) => it.failed > 0 || it.isStalled);
    return jobCount > 0
      ? `${isPartial ? 'at least ' : ''}${pluralize(jobCount, 'job')}`
      : undefined;
  } catch (error) {
    if (error instanceof Refusal) return undefined;
    throw error;
  }
}
