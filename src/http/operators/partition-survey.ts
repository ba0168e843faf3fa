// Finds out the members of partitions and the sizes of named logs, also of those that this node
// does not hold. This survey (a best-effort query of other nodes) is for operators and must work
// without a quorum, so it leaves out the partitions that do not answer in time.

import { setImmediate as nextTurn } from 'node:timers/promises';
import { isKommanderError } from '../../base/errors.ts';
import type { WaitOptions } from '../../node/shared/api/calls.ts';
import type { KommanderNode, NodeStatus, PartitionMembers } from '../../node/shared/api/node.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { systemClock } from '../../time/system-clock.ts';

/** Partitions that one request asks at a time. */
export const askedPartitionsMax = 32;
const answerMsMax = 1_000;
/** After this time, no further partition is asked. */
export const surveyMsMax = 10_000;

export type Members = Pick<PartitionMembers, 'voters' | 'learners' | 'readmitting'>;

/**
 * The members of the partitions of a status. The leader is asked where this node has no replica, or
 * has a replica that knows no leader and so may have missed its own removal. If no leader answers,
 * the partition is `unconfirmed`, and only a local replica can tell its members.
 */
export async function surveyMembers(
  node: KommanderNode,
  { state, roster, partitions }: NodeStatus,
  signal: AbortSignal,
): Promise<{ members: ReadonlyMap<PartitionId, Members>; unconfirmed: readonly PartitionId[] }> {
  const localMembers = new Map<PartitionId, Record<keyof Members, string[]>>(
    partitions
      .filter(({ hasReplica }) => hasReplica && state !== 'refused')
      .map(({ partitionId }) => [partitionId, { voters: [], learners: [], readmitting: [] }]),
  );
  for (const { nodeId, voterOf, learnerOf, readmittingIn } of roster) {
    for (const id of voterOf) localMembers.get(id)?.voters.push(nodeId);
    for (const id of learnerOf) localMembers.get(id)?.learners.push(nodeId);
    for (const id of readmittingIn) localMembers.get(id)?.readmitting.push(nodeId);
  }
  const needConfirmation = partitions.filter(
    (each) => !each.hasReplica || each.leader === undefined,
  );
  // Without a majority, the operator would wait for every partition in vain.
  const hasMajority = 2 * roster.filter(({ reachable }) => reachable).length > roster.length;
  const idsToAsk = needConfirmation.flatMap((each) =>
    each.hasReplica && !hasMajority ? [] : each.partitionId,
  );
  const confirmed = await survey(
    state === 'running' ? idsToAsk : [],
    signal,
    async (id, limits) => {
      // A dry run (`plan`) of an empty change: it changes nothing, and returns the members.
      const plan = await node.setMembers({}, { ...limits, plan: true, partitions: [id] });
      return plan.partitions[0];
    },
  );
  return {
    members: new Map<PartitionId, Members>(
      [...localMembers, ...confirmed].sort(([a], [b]) => a - b),
    ),
    unconfirmed: needConfirmation.flatMap(({ partitionId }) =>
      confirmed.has(partitionId) ? [] : partitionId,
    ),
  };
}

interface LogExtent {
  readonly firstIndex: number | undefined;
  readonly bytes: number | undefined;
}

/** The named logs of a status. The other nodes are asked only if this one lacks a replica. */
export async function surveyLogs(
  node: KommanderNode,
  { state, partitions }: NodeStatus,
): Promise<ReadonlyMap<PartitionId, LogExtent>> {
  const logs = partitions.filter(({ name }) => name !== undefined);
  const extents = new Map<PartitionId, LogExtent>();
  if (state === 'running' && logs.some(({ hasReplica }) => !hasReplica))
    for (const { partitionId, firstIndex, logBytes } of (await node.overview()).partitions)
      extents.set(partitionId, { firstIndex, bytes: logBytes });
  for (const { partitionId, hasReplica, log } of logs)
    if (hasReplica) extents.set(partitionId, { firstIndex: log.firstIndex, bytes: log.bytes });
  return extents;
}

/**
 * Calls `ask` for each item, `askedPartitionsMax` at a time. The first error ends all further
 * calls.
 */
export async function askEach<Item>(
  items: readonly Item[],
  ask: (item: Item) => Promise<void>,
): Promise<void> {
  // A loop that throws closes the generator for all loops.
  const rest = (function* () {
    yield* items;
  })();
  const work = async (): Promise<void> => {
    for (const item of rest) {
      await ask(item);
      // Local answers never wait, and thousands of them would block the node.
      await nextTurn();
    }
  };
  await Promise.all(items.slice(0, askedPartitionsMax).map(work));
}

/** The answers that come in time. */
export async function survey<Answer>(
  partitionIds: readonly PartitionId[],
  signal: AbortSignal,
  ask: (partitionId: PartitionId, limits: WaitOptions) => Promise<Answer | undefined>,
): Promise<Map<PartitionId, Answer>> {
  const answers = new Map<PartitionId, Answer>();
  const endMs = systemClock.monotonicMs() + surveyMsMax;
  await askEach(partitionIds, async (id) => {
    if (signal.aborted || systemClock.monotonicMs() >= endMs) return;
    try {
      const answer = await ask(id, { timeoutMs: answerMsMax });
      if (answer !== undefined) answers.set(id, answer);
    } catch (error) {
      if (!isKommanderError(error)) throw error;
    }
  });
  return answers;
}
