// A node that hears its leaders, but cannot store or apply entries. The model judges what callers
// get meanwhile (`models/progress/sick-node.ts`). This file tells the model for how long the other
// nodes have been healthy.

import type { NodeId } from '../../../../ports/transport.ts';
import { pause } from '../../clients/clients.ts';
import { oneOf } from '../../plan/options.ts';
import type { SicknessView } from '../../records/trial.ts';
import { partitionIds, type World } from '../../world.ts';
import { hasQuorumsWithout, steadyProcesses, type TrialContext, waitUntil } from './health.ts';

const sicknesses = ['diskStayedFull', 'diskHung', 'diskStayedSlow', 'machinesStalled'] as const;
type Sickness = (typeof sicknesses)[number];

/** Election timeouts for which a node is sick without a model, and at most with one. */
const sickElections = 20;
const sickElectionsMax = 200;

export async function sickNode(world: World, scene: TrialContext): Promise<void> {
  const { trial, random, nodeProcess } = scene;
  const { nodeId } = nodeProcess.host;
  const sickness = oneOf(random, sicknesses);
  const soundSinceMs = new Map<NodeId, number>();
  let isSick = false;
  // The end of an earlier fault may cure the node, and new partitions start healthy, so the
  // sickness is renewed at every check.
  void waitUntil(world, { trial, elections: sickElectionsMax }, () => {
    if (isSick) afflict(world, scene, sickness);
    noteSound(world, nodeId, soundSinceMs);
    return false;
  }).then(() => trial.cure());
  trial.remedies.push(() => {
    nodeProcess.host.disk.heal();
    nodeProcess.stalls.clear();
  });
  const view: SicknessView = {
    kind: 'sickNode',
    nodeId,
    get isOn() {
      return world.trial === trial;
    },
    strike() {
      isSick = true;
      world.log.note('sick', { nodeId }, { sickness });
      world.coverage[sickness] += 1;
      afflict(world, scene, sickness);
    },
    isSoundSince(other, sinceMs) {
      noteSound(world, nodeId, soundSinceMs);
      return view.isOn && (soundSinceMs.get(other) ?? Infinity) <= sinceMs;
    },
  };
  if (world.activeModel?.examine !== undefined) return world.activeModel.examine(view);
  view.strike();
  await pause(world, sickElections * world.settings.electionMs);
}

function afflict(world: World, { trial, nodeProcess }: TrialContext, sickness: Sickness): void {
  const { host, stalls } = nodeProcess;
  const { electionMs } = world.settings;
  if (sickness === 'diskStayedFull') host.disk.state = 'full';
  if (sickness === 'diskHung') trial.delays.set(host.nodeId, () => Infinity);
  if (sickness === 'diskStayedSlow') host.disk.syncMsMax = 6 * electionMs;
  if (sickness === 'machinesStalled')
    for (const partitionId of partitionIds(world)) stalls.set(partitionId, Infinity);
}

function noteSound(world: World, sickId: NodeId, soundSinceMs: Map<NodeId, number>): void {
  const processes = hasQuorumsWithout(world, sickId) ? steadyProcesses(world) : [];
  for (const { nodeId, nodeProcess } of world.hosts.values()) {
    if (nodeProcess === undefined || !processes.includes(nodeProcess)) soundSinceMs.delete(nodeId);
    else if (!soundSinceMs.has(nodeId)) soundSinceMs.set(nodeId, world.time.monotonicMs());
  }
}
