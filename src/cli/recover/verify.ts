// `kommander recover verify`. Before its first start, a directory must have exactly the planned
// logs. After the start the logs change, so running nodes are checked differently: they must have
// the planned cluster id, which is derived from the planned logs, and must have applied those logs
// to their end.

import type { Command } from 'commander';
import { isKommanderError } from '../../base/errors.ts';
import { usageError } from '../../base/usage-error.ts';
import type { StatusJson } from '../../http/operators/json/status.ts';
import type { PartitionId } from '../../index.ts';
import {
  loadPlan,
  logsIn,
  memberIds,
  type Plan,
  reportOf,
  type StoreSurvey,
  withClosedStore,
} from '../../offline/index.ts';
import { describeFacts } from '../../tools.ts';
import { jsonOf } from '../remote/requests.ts';
import { type Target, targetAt, targetOf } from '../remote/target.ts';
import type { Wire } from '../remote/wire.ts';
import { show } from '../terminal/output.ts';
import { withProgress } from '../terminal/progress.ts';
import { linesText } from '../terminal/table.ts';
import { partitionsText } from './plan-text.ts';

interface Check {
  /** A directory, a URL, or the cluster. */
  readonly subject: string;
  readonly nodeId?: string | undefined;
  readonly problems: readonly string[];
}

export async function runVerify(
  command: Command,
  file: string,
  paths: readonly string[],
): Promise<void> {
  const { url, profile } = command.opts<Record<string, string>>();
  if (paths.length > 0 && (url ?? profile) !== undefined)
    throw usageError('give either directories or a running cluster', { option: 'url' });
  const plan = await loadPlan(file);
  const checks = await withProgress(command, 'verifying', async (progress) => {
    if (paths.length === 0) return checkCluster(plan, targetOf(command));
    const done: Check[] = [];
    for (const path of paths) {
      progress(path);
      done.push(await checkDirectory(plan, path));
    }
    return done;
  });
  const isVerified = checks.every(({ problems }) => problems.length === 0);
  const success = paths.length > 0 ? 'has every entry and snapshot' : 'has applied its partitions';
  const lines = checks.flatMap(({ subject, nodeId, problems }) =>
    problems.length === 0
      ? `${subject}: node ${nodeId} ${success} of plan ${plan.id}`
      : problems.map((problem) => `${subject}: FAILED: ${problem}`),
  );
  show(command, { id: plan.id, isVerified, checks }, () => linesText(lines));
  if (!isVerified) process.exitCode = 1;
}

export function checkDirectory(plan: Plan, path: string): Promise<Check> {
  return runCheck(path, () =>
    withClosedStore(path, async (store) => {
      const { survey, node } = await reportOf(store, { digest: true });
      return { nodeId: node?.nodeId, problems: storeProblems(plan, survey) };
    }),
  );
}

/** How a store differs from the plan. */
export function storeProblems(plan: Plan, survey: StoreSurvey): string[] {
  if (survey.damageCount > 0) return ['it is damaged; copy it again'];
  const { clusterId, incarnation } = describeFacts(survey.metadata);
  if (clusterId !== plan.newClusterId) return [otherCluster(plan, clusterId)];
  if (incarnation > 0)
    return ['its node was started already; verify the running cluster with --url'];
  const [planned, found] = [plan.logs, logsIn(survey)].map(
    (logs) => new Map(logs.map(({ partitionId, sha256 }) => [partitionId, sha256])),
  );
  const ids = new Set([...plan.logs, ...survey.partitions].map(({ partitionId }) => partitionId));
  return problemOf(
    [...ids].filter((id) => planned?.get(id) !== found?.get(id)),
    'the log is not the planned one',
  );
}

async function checkCluster(plan: Plan, { urls, credentials }: Target): Promise<Check[]> {
  const unseen = new Set(plan.partitions.map(({ partitionId }) => partitionId));
  const checks = await Promise.all(
    urls.map((url) =>
      runCheck(url, async () => {
        const status = await jsonOf<StatusJson>(targetAt(url, credentials), '/v1/status');
        if (status.clusterId !== plan.newClusterId)
          return { problems: [otherCluster(plan, status.clusterId)] };
        for (const { partition, hasReplica } of status.partitions)
          if (hasReplica) unseen.delete(partition);
        return { nodeId: status.node, problems: nodeProblems(plan, status) };
      }),
    ),
  );
  if (checks.some(({ problems }) => problems.length > 0)) return checks;
  const uncheckedMembers = memberIds(plan).filter(
    (id) => !checks.some(({ nodeId }) => nodeId === id),
  );
  const problems =
    uncheckedMembers.length > 0
      ? [`not checked: ${uncheckedMembers.join(', ')}; name all new members in --url`]
      : problemOf([...unseen], 'on none of these nodes, or merged or removed since');
  return problems.length === 0 ? checks : [...checks, { subject: 'cluster', problems }];
}

function nodeProblems(plan: Plan, { state, partitions }: Wire<StatusJson>): string[] {
  if (state !== 'running')
    return [`the node is ${state}${state === 'forming' ? ': start all new members' : ''}`];
  const planned = new Set(plan.partitions.map(({ partitionId }) => partitionId));
  const ends = new Map(plan.logs.map(({ partitionId, lastIndex }) => [partitionId, lastIndex]));
  const replicas = partitions.filter(
    ({ hasReplica, partition }) => hasReplica && planned.has(partition),
  );
  const where = (predicate: (replica: (typeof replicas)[number]) => boolean): PartitionId[] =>
    replicas.filter(predicate).map(({ partition }) => partition);
  return [
    ...problemOf(
      where(({ stopped }) => stopped !== null),
      'stopped; see `kommander explain`',
    ),
    ...problemOf(
      where(({ partition, lastApplied }) => lastApplied < (ends.get(partition) ?? 0)),
      'not all planned entries are applied',
    ),
    ...problemOf(
      where(({ leader }) => leader === null),
      'no leader yet',
    ),
  ];
}

async function runCheck(
  subject: string,
  check: () => Promise<Omit<Check, 'subject'>>,
): Promise<Check> {
  try {
    return { subject, ...(await check()) };
  } catch (error) {
    if (!isKommanderError(error)) throw error;
    return { subject, problems: [error.message] };
  }
}

function problemOf(ids: readonly PartitionId[], problem: string): string[] {
  return ids.length === 0 ? [] : [`${partitionsText(ids)}: ${problem}`];
}

function otherCluster({ oldClusterId, newClusterId }: Plan, clusterId: string | undefined): string {
  return clusterId === oldClusterId
    ? 'it belongs to the old cluster'
    : `it does not belong to the planned cluster, ${newClusterId}`;
}
