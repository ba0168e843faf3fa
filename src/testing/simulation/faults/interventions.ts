// The building blocks of simulated faults: links that are disturbed for a while, slow or full
// disks, and calls to leaders.

import type { Random } from '../../../base/random.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { oneOf } from '../plan/options.ts';
import type { LinkState } from '../platform/network.ts';
import { callNode, type Host, type NodeProcess, partitionIds, type World } from '../world.ts';

/** Cuts these nodes off from the others for a while. */
export function separate(world: World, random: Random, left: readonly NodeId[]): void {
  disturbLinks(
    world,
    pairsBetween(world, left),
    drawLinkFault(random),
    drawDurationMs(world, random),
  );
}

/** Both directions of all links between these nodes and the others. */
export function pairsBetween(world: World, left: readonly NodeId[]): [NodeId, NodeId][] {
  const right = world.settings.nodeIds.filter((nodeId) => !left.includes(nodeId));
  return left.flatMap((a) =>
    right.flatMap((b): [NodeId, NodeId][] => [
      [a, b],
      [b, a],
    ]),
  );
}

export function askForCheckpoint(
  world: World,
  nodeProcess: NodeProcess,
  partitionId: PartitionId,
): void {
  callNode(world, nodeProcess, (node) => node.checkpoint(partitionId));
}

export function somePartition(world: World, random: Random): PartitionId {
  return oneOf(random, [0, ...partitionIds(world)]);
}

export function transfer(
  world: World,
  nodeProcess: NodeProcess,
  { partitionId, to }: { readonly partitionId: PartitionId; readonly to: NodeId },
): void {
  callNode(world, nodeProcess, (node) =>
    node.transferLeadership(partitionId, to).then(() => world.coverage.transferDone++),
  );
}

export function fillDisk(world: World, random: Random, { disk }: Host): void {
  if (disk.state === 'failing') return;
  disk.state = 'full';
  world.time.setTimer(drawDurationMs(world, random), () => {
    if (disk.state === 'full') disk.state = 'good';
  });
}

/** Stalls one state machine, so that its replica falls behind the other replicas of its node. */
export function stallMachine(
  world: World,
  random: Random,
  { nodeProcess }: Host,
  partitionId: PartitionId,
): void {
  nodeProcess?.stalls.set(partitionId, world.time.monotonicMs() + drawDurationMs(world, random));
}

/** A random duration for a fault, of up to eight election timeouts. */
export function drawDurationMs(world: World, random: Random): number {
  return 1 + random.below(oneOf(random, [1, 3, 8]) * world.settings.electionMs);
}

export function drawLinkFault(random: Random): LinkState {
  return oneOf(random, ['silent', 'cut'] as const);
}

export function disturbLinks(world: World, pairs: Pairs, state: LinkState, forMs: number): void {
  setLinks(world, pairs, state);
  world.time.setTimer(forMs, () => setLinks(world, pairs, 'up'));
}

/** Directed links, each from one node to another. */
type Pairs = readonly (readonly [NodeId, NodeId])[];

export function setLinks(world: World, pairs: Pairs, state: LinkState): void {
  for (const [from, to] of pairs) world.network.setLink(from, to, state);
}

export function setAllLinks(world: World, nodeId: NodeId, state: LinkState): void {
  setLinks(world, pairsBetween(world, [nodeId]), state);
}

/** Calls `tryAct` every 10 ms until it returns true, `pollsLeft` is used up or the faults end. */
export function poll(world: World, tryAct: (isLast: boolean) => boolean, pollsLeft = 200): void {
  if (world.isFinished || pollsLeft === 0 || tryAct(pollsLeft === 1)) return;
  world.time.setTimer(10, () => poll(world, tryAct, pollsLeft - 1));
}
