// A trial (a long simulated fault under which progress is checked) with a "sick" node: it receives
// its leaders' messages, but cannot store or apply entries. A test model checks what callers get
// meanwhile (`models/progress/sick-node.ts`). This file tells the model for how long the other
// nodes have been healthy.

import type { NodeId } from '../../../../ports/transport.ts';
import { pause } from '../../clients/clients.ts';
import { oneOf } from '../../plan/options.ts';
import type { SicknessView } from '../../records/trial.ts';
import { partitionIds, type World } from '../../world.ts';
import { hasQuorumsWithout, steadyProcesses, type TrialContext, waitUntil } from './health.ts';

const sicknesses = ['diskStayedFull', 'diskHung', 'diskStayedSlow', 'machinesStalled'] as const;
type Sickness = (typeof sicknesses)[number];

/** How long the node is sick, in election timeouts: without a test model, and at most with one. */
const sickElections = 20;
const sickElectionsMax = 200;

export async function sickNode(world: World, context: TrialContext): Promise<void> {
  const { trial, random, nodeProcess } = context;
  const { nodeId } = nodeProcess.host;
  const sickness = oneOf(random, sicknesses);
  const healthySinceMs = new Map<NodeId, number>();
  let isSick = false;
  // The end of an earlier fault may cure the node, and new partitions start healthy, so the
  // sickness is renewed at every check.
  void waitUntil(world, { trial, elections: sickElectionsMax }, () => {
    if (isSick) applySickness(world, context, sickness);
    noteHealthy(world, nodeId, healthySinceMs);
    return false;
  }).then(() => trial.heal());
  trial.undoCallbacks.push(() => {
    nodeProcess.host.disk.heal();
    nodeProcess.stalls.clear();
  });
  const view: SicknessView = {
    kind: 'sickNode',
    nodeId,
    get isActive() {
      return world.trial === trial;
    },
    inject() {
      isSick = true;
      world.log.record('sick', { nodeId }, { sickness });
      world.coverage[sickness] += 1;
      applySickness(world, context, sickness);
    },
    isHealthySince(other, sinceMs) {
      noteHealthy(world, nodeId, healthySinceMs);
      return view.isActive && (healthySinceMs.get(other) ?? Infinity) <= sinceMs;
    },
  };
  if (world.activeModel?.checkTrial !== undefined) return world.activeModel.checkTrial(view);
  view.inject();
  await pause(world, sickElections * world.settings.electionMs);
}

function applySickness(
  world: World,
  { trial, nodeProcess }: TrialContext,
  sickness: Sickness,
): void {
  const { host, stalls } = nodeProcess;
  const { electionMs } = world.settings;
  if (sickness === 'diskStayedFull') host.disk.state = 'full';
  if (sickness === 'diskHung') trial.delays.set(host.nodeId, () => Infinity);
  if (sickness === 'diskStayedSlow') host.disk.syncMsMax = 6 * electionMs;
  if (sickness === 'machinesStalled')
    for (const partitionId of partitionIds(world)) stalls.set(partitionId, Infinity);
}

function noteHealthy(world: World, sickId: NodeId, healthySinceMs: Map<NodeId, number>): void {
  const processes = hasQuorumsWithout(world, sickId) ? steadyProcesses(world) : [];
  for (const { nodeId, nodeProcess } of world.hosts.values()) {
    if (nodeProcess === undefined || !processes.includes(nodeProcess))
      healthySinceMs.delete(nodeId);
    else if (!healthySinceMs.has(nodeId)) healthySinceMs.set(nodeId, world.time.monotonicMs());
  }
}
