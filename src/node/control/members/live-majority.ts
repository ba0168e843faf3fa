// A connection seems open for seconds after its peer has failed, and the old voters alone can
// commit a change that needs that peer. So a majority of the new voters must be heard from first.
// Only a failure during the change can then cost the quorum.

import { membersRefused, missingMajority } from '../../../cluster/member-plan.ts';
import type { NodeId } from '../../../ports/transport.ts';
import { callInBackground, clockTopic, isHeardAfter, poll, takesCalls } from '../../peers/index.ts';
import { type Operation, writeLimits } from '../operation.ts';
import type { PartitionSteps } from './partition-steps.ts';

/** @throws MEMBERSHIP_REFUSED after the timeout of one write; ABORTED, NODE_CLOSED */
export async function checkLiveMajority(operation: Operation, plan: PartitionSteps): Promise<void> {
  const { peers, node, settings } = operation.control;
  const lastSteps = new Map(plan.steps.map((step) => [step.partitionId, step]));
  const changes = plan.partitions.flatMap(({ partitionId, voters }) => {
    const step = lastSteps.get(partitionId);
    return step === undefined || step.voters.join() === voters.join() ? [] : step;
  });
  const startTick = node.tickCount;
  const limits = writeLimits(operation);
  // Any frame will do, but an answer comes sooner than the next heartbeat.
  const call = { topic: clockTopic, request: undefined, limits: { ...limits, signal: undefined } };
  const answered = new Set([settings.nodeId]);
  for (const id of new Set(changes.flatMap(({ voters }) => voters))) {
    if (takesCalls(peers, id))
      void callInBackground(peers, id, call).then((ms) => ms !== undefined && answered.add(id));
  }
  const isReachable = (id: NodeId): boolean =>
    answered.has(id) || isHeardAfter(peers, id, startTick);
  for (const { partitionId, voters } of changes) {
    await poll(peers, limits, () => missingMajority(voters, { isReachable }) === undefined);
    const problem = missingMajority(voters, { isReachable });
    if (problem !== undefined) throw membersRefused(partitionId, problem);
  }
}
