// The page of the partitions, with a panel for the partition that the address names.

import { html } from 'lit-html';
import type { ClusterOverview, Explanation } from '../../index.ts';
import type { Overview } from '../../recipes/watching/overview.ts';
import type { Query } from '../address.ts';
import type { Page } from '../page.ts';
import { partitionsView } from '../partitions.ts';
import { fetchJson, Refusal } from '../requests.ts';
import { whyDialog } from '../why.ts';
import { pluralize } from '../words.ts';

interface PartitionListData {
  readonly explanation: Explanation | undefined;
  readonly failedJobs: string | undefined;
}

export function partitionsPage({ partition, key, machine }: Query): Page<PartitionListData> {
  const about = partition ? { partition } : key && { key, ...(machine && { machine }) };
  return {
    title: partition ? `Partition ${partition}` : 'Partitions',
    read: async (signal, cluster) => ({
      explanation: about
        ? await fetchJson(`explain?${new URLSearchParams(about)}`, { signal })
        : undefined,
      failedJobs: about ? undefined : await failedJobsOf(cluster, signal),
    }),
    view: (answer, cluster) =>
      html`${partitionsView(cluster, answer?.failedJobs)}${whyDialog(answer?.explanation)}`,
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
