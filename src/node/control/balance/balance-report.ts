// Reports what the balancer sees, has done and would do next. The leader of partition 0 answers
// from a new survey (a poll of all nodes), and changes nothing.

import { choice, list, nothing, optional, record, text, whole } from '../../../base/codec.ts';
import { memberCountMax } from '../../../base/node-limits.ts';
import type { Move } from '../../../cluster/balance-layout.ts';
import { planBalance } from '../../../cluster/balance-plan.ts';
import { hostProblem } from '../../../cluster/hosts.ts';
import { mapLimits } from '../../../cluster/partition-map.ts';
import {
  lacksCodeOf,
  lostAfterTimeouts,
  nodeStates,
  type PlacedNode,
  roleIn,
} from '../../../cluster/placement.ts';
import { placementShortage, votersOf } from '../../../cluster/placement-repair.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { Topic } from '../../peers/index.ts';
import type { BalanceReport, BalanceStep, NodeLoad } from '../../shared/index.ts';
import { lackReason } from '../members/code-check.ts';
import { backgroundOperation, pause, systemPartition } from '../operation.ts';
import type { Control } from '../state/context.ts';
import { afterQueued, moveLimits, stepOf } from './move-queue.ts';
import { policyOf } from './policy.ts';
import { nowElections } from './reports.ts';
import { type Survey, sampleElectionsMin, survey, watchOf } from './survey.ts';

const nextMax = 8;
const problemsMax = 32;
/** Partitions that one problem names. */
const namedMax = 5;

const step = record<BalanceStep>({
  kind: choice(['leader', 'replica']),
  partitionId: whole,
  from: optional(text),
  to: optional(text),
  reason: text,
});

const nodeLoad = record<NodeLoad>({
  nodeId: text,
  zone: optional(text),
  labels: list(text, mapLimits.labelsMax),
  state: choice(nodeStates),
  replicas: whole,
  leaders: whole,
  writesPerSecond: whole,
  bytesPerSecond: whole,
});

export const explainTopic: Topic<void, BalanceReport, Control> = {
  name: 'explain-balance',
  request: nothing,
  response: record<BalanceReport>({
    state: choice(['off', 'paused', 'moving', 'balanced']),
    replicationFactor: whole,
    nodes: list(nodeLoad, memberCountMax),
    recent: list(step, moveLimits.recentMax),
    next: list(step, nextMax),
    problems: list(text, problemsMax),
  }),
  async answer(control) {
    if (watchOf(control).nodes.size === 0) await takeFirstSample(control);
    const surveyed = await survey(control);
    const { nodes, partitions, queued, watch } = surveyed;
    const expected = afterQueued(partitions, [...queued, ...watch.queue]);
    const moves = [...watch.queue].map(({ move }) => move);
    moves.push(...planBalance({ nodes, partitions: expected }, nextMax - moves.length));
    const problems = [
      control.balance.problem ?? [],
      surveyed.nodes.flatMap((node) => nodeProblem(control, node) ?? []),
      partitionProblems(control, surveyed, moves),
    ];
    return {
      state: stateOf(control, surveyed, moves),
      replicationFactor: policyOf(control).replicationFactor ?? 0,
      nodes: surveyed.nodes.map((node) => loadOf(control, surveyed, node)),
      recent: structuredClone(surveyed.watch.recentSteps),
      next: [surveyed.demotion ?? [], moves.map(stepOf)].flat().slice(0, nextMax),
      problems: problems.flat().slice(0, problemsMax),
    };
  },
};

/** Rates need two surveys. */
async function takeFirstSample(control: Control): Promise<void> {
  const operation = backgroundOperation(control);
  const endAt = nowElections(control) + sampleElectionsMin.partition;
  await survey(control);
  while (nowElections(control) <= endAt)
    await pause(operation, systemPartition(control), 'the load is being measured');
}

function stateOf(
  control: Control,
  { nodes, partitions, ledIds, demotion }: Survey,
  moves: readonly Move[],
): BalanceReport['state'] {
  const { isBalancing } = policyOf(control);
  if (!isBalancing) return isBalancing === undefined ? 'off' : 'paused';
  const isWaiting =
    ledIds.size < control.cluster.map.entries.size ||
    partitions.some(({ isFixed }) => isFixed) ||
    nodes.some(({ state }) => state === 'joining');
  return isWaiting || moves.length > 0 || demotion !== undefined ? 'moving' : 'balanced';
}

function loadOf(
  control: Control,
  { partitions, watch, ledIds }: Survey,
  { nodeId, zone, labels, state }: PlacedNode,
): NodeLoad {
  const ledPartitions = partitions.filter(
    (each) => each.leader === nodeId && ledIds.has(each.partitionId),
  );
  const rates = ledPartitions.flatMap(
    ({ partitionId }) => watch.partitions.get(partitionId)?.rates ?? [],
  );
  const perSecond = (what: 'writes' | 'bytes'): number =>
    Math.round(
      (1_000 * rates.reduce((sum, each) => sum + each[what], 0)) / control.settings.electionMs,
    );
  return {
    nodeId,
    zone,
    labels: [...labels],
    state,
    replicas: partitions.filter((each) => roleIn(each, nodeId) !== 'none').length,
    leaders: ledPartitions.length,
    writesPerSecond: perSecond('writes'),
    bytesPerSecond: perSecond('bytes'),
  };
}

function nodeProblem(control: Control, { nodeId, state, isLost }: PlacedNode): string | undefined {
  if (state === 'slow') return `${nodeId} is slow, or was lately; check its disk and its processor`;
  if (state !== 'unreachable') return undefined;
  const since = isLost
    ? ` for more than ${(lostAfterTimeouts * control.settings.electionMs) / 1_000} s`
    : '';
  return `${nodeId} has not answered${since}; start it, or remove it from the cluster`;
}

function partitionProblems(control: Control, surveyed: Survey, moves: readonly Move[]): string[] {
  const partitionsByProblem = new Map<string, PartitionId[]>();
  const note = (partitionId: PartitionId, problem: string | undefined): void => {
    if (problem === undefined) return;
    if (!partitionsByProblem.has(problem)) partitionsByProblem.set(problem, []);
    partitionsByProblem.get(problem)?.push(partitionId);
  };
  for (const id of control.cluster.map.entries.keys())
    if (!surveyed.ledIds.has(id)) note(id, 'no leader has answered');
  for (const id of new Set(moves.map(({ partition }) => partition.partitionId)))
    note(id, surveyed.watch.partitions.get(id)?.failure?.reason);
  for (const partition of surveyed.partitions)
    note(partition.partitionId, placementShortage(surveyed.nodes, partition));
  for (const { partitionId, keepsLeader } of surveyed.partitions)
    if (keepsLeader)
      note(partitionId, 'its slow leader stays, because a move would abort a leader task');
  for (const node of surveyed.nodes.filter(({ role }) => role !== 'none'))
    for (const partition of surveyed.partitions)
      if (lacksCodeOf(node, partition))
        note(partition.partitionId, lackReason(node.nodeId, partition.machine));
  note(0, hostProblem(surveyed.systemVoters));
  for (const partition of surveyed.partitions)
    note(partition.partitionId, hostProblem(votersOf(surveyed.nodes, partition)));
  return [...partitionsByProblem].map(([problem, ids]) => {
    const more = ids.length > namedMax ? ` and ${ids.length - namedMax} more` : '';
    return `partition${ids.length > 1 ? 's' : ''} ${ids.slice(0, namedMax).join(', ')}${more}: ${problem}`;
  });
}
