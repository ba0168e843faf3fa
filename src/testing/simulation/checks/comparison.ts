// The simulator's checks of divergence detection, in which replicas compare digests of their
// states: equal states never raise an alarm, and a healed cluster compares all its replicas. Nodes
// start comparisons themselves, and an operator asks for one now and then.

import type { Verdict } from '../../../node/shared/api/comparison.ts';
import type { KommanderNode } from '../../../node/shared/api/node.ts';
import type { ObservedEvent } from '../../../ports/observer.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { oneOf, randomStreamOf } from '../plan/options.ts';
import { ViolationError } from '../records/violation.ts';
import { callNode, type NodeProcess, openProcesses, type World } from '../world.ts';

/** Whether the machines of this process give digests, and comparisons are switched on. */
export function isCompared({ settings }: World, { machines }: NodeProcess): boolean {
  if (settings.nodeSettings.compareReplicas === false) return false;
  return [...machines.values()].some(({ machine }) => machine.stateDigest !== undefined);
}

/** Calls `verify` on any node until the faults end. The calls may overlap. */
export function keepVerifying(world: World): void {
  const { settings, time } = world;
  if (settings.nodeSettings.compareReplicas === false) return;
  const random = randomStreamOf(settings.seed, 'verify');
  const gapMs = oneOf(random, [500, 2_000, 8_000]);
  function verify(): void {
    if (world.isFinished) return;
    time.setTimer(1 + random.below(gapMs), verify);
    const processes = openProcesses(world).filter((nodeProcess) => isCompared(world, nodeProcess));
    if (processes.length === 0) return;
    const nodeProcess = oneOf(random, processes);
    const timeoutMs = oneOf(random, [100, 3_000]);
    callNode(world, nodeProcess, async (node) => {
      const { outcome } = await node.verify(undefined, { timeoutMs });
      if (outcome === 'equal') world.coverage.verifiedEqual += 1;
    });
  }
  time.setTimer(1 + random.below(gapMs), verify);
}

/** Checks what a node logs about comparisons. */
export function checkComparisonEvent(
  world: World,
  nodeProcess: NodeProcess,
  event: ObservedEvent,
): void {
  const { name, level, fields } = event;
  const { nodeId } = nodeProcess.host;
  const partitionId = Number(fields.partitionId);
  const isComparisonEvent = name === 'comparison-failed' || name === 'outcomes-not-compared';
  if (name === 'digest-failed' || (isComparisonEvent && level === 'error')) {
    const { error } = fields;
    const what = `${nodeId}: ${error instanceof Error ? error.stack : JSON.stringify(error)}`;
    world.violation ??= new ViolationError('Every replica gives its digest', what, partitionId);
  }
  if (name !== 'replicas-differ') return;
  const { index, groups, path } = fields as unknown as Verdict;
  // The alarm is justified if the simulation itself has altered one of these digests.
  if (groups.flat().some((each) => world.alteredDigests.has(`${partitionId} ${each}`))) return;
  world.violation ??= new ViolationError(
    'Replicas that have applied the same entries give the same digest, and raise no alarm',
    `${nodeId} reports the groups ${JSON.stringify(groups)} at index ${index}${path === undefined ? '' : `, which differ at ${path}`}`,
    partitionId,
  );
}

/** Rejects unless these members are found equal. Lost members cannot be compared. */
export async function expectEqual(
  node: KommanderNode,
  partitionId: PartitionId,
  members: readonly NodeProcess[],
): Promise<void> {
  const [comparison] = (await node.verify(partitionId, { timeoutMs: 10_000 })).partitions;
  const [group = []] = comparison?.groups ?? [];
  if (comparison?.outcome === 'notOffered') return;
  if (!members.every(({ host }) => group.includes(host.nodeId)))
    throw new Error(JSON.stringify(comparison));
}
