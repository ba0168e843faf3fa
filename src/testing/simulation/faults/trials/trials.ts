// The course of every trial: earlier faults are ended, the cluster settles, one node gets its
// fault, and is cured. A trial that finds no fitting node is left out.

import type { Random } from '../../../../base/random.ts';
import type { FaultKind, TrialKind } from '../../plan/fault-kinds.ts';
import { oneOf } from '../../plan/options.ts';
import { startProcess } from '../../processes/node-processes.ts';
import type { Trial } from '../../records/trial.ts';
import { failRun, type World } from '../../world.ts';
import { catchUp } from './catch-up.ts';
import { degrade } from './degraded.ts';
import { hasQuorumsWithout, steadyProcesses, type TrialContext, waitUntil } from './health.ts';
import { sickNode } from './sick-node.ts';
import { slowReadmission } from './slow-readmission.ts';
import { wrongClock } from './wrong-clock.ts';

type Course = (world: World, scene: TrialContext) => Promise<void>;

const ofRanges = ['splitRange', 'mergeRanges', 'createOrRemove', 'place'] as const;
const ofPartitions = [...ofRanges, 'transfer', 'checkpoint'] as const;
/**
 * Changes of the nodes often take the healthy quorum away for a while, and then nothing can be
 * judged. So half of the trials have none.
 */
const ofNodes = [...ofPartitions, 'join', 'setRole', 'remove', 'replace'] as const;

/** Election timeouts in which the cluster must settle. */
const settlingElections = 30;

export const trials: Readonly<Record<TrialKind, (world: World, random: Random) => void>> = {
  sickNode: trialOf(sickNode, [ofPartitions, ofNodes]),
  catchUp: trialOf(catchUp, [[]]),
  wrongClock: trialOf(wrongClock, [[...ofPartitions, 'join']]),
  slowReadmission: trialOf(slowReadmission, [ofPartitions, ofNodes]),
  degrade: trialOf(degrade, [[]]),
};

/** @param choices the lists of faults that may go on; each trial draws one */
function trialOf(course: Course, choices: readonly (readonly FaultKind[])[]) {
  return (world: World, random: Random): void => {
    const trial = begin(world, oneOf(random, choices));
    runCourse(world, { trial, random }, course).then(() => trial.cure(), failRun(world));
  };
}

function begin(world: World, companions: readonly FaultKind[]): Trial {
  const { promise: cured, resolve } = Promise.withResolvers<void>();
  const trial: Trial = {
    companions,
    paddings: new Map(),
    delays: new Map(),
    cured,
    remedies: [],
    isUnjudged: false,
    cure() {
      if (world.trial !== trial) return;
      world.trial = undefined;
      world.log.note('trial-ended');
      for (const remedy of trial.remedies) remedy();
      resolve();
    },
  };
  world.trial = trial;
  world.machineTroubles = [];
  world.network.heal(world.baseQuality);
  for (const host of world.hosts.values()) {
    host.disk.heal();
    host.nodeProcess?.stalls.clear();
    host.nodeProcess?.clock.resume();
    startProcess(world, host);
  }
  return trial;
}

async function runCourse(
  world: World,
  scene: Omit<TrialContext, 'nodeProcess'>,
  course: Course,
): Promise<void> {
  const { trial, random } = scene;
  const candidates = () =>
    steadyProcesses(world).filter(({ host }) => hasQuorumsWithout(world, host.nodeId));
  const limits = { trial, elections: settlingElections };
  if (!(await waitUntil(world, limits, () => candidates().length >= 3))) return;
  const processes = candidates();
  if (processes.length > 0)
    await course(world, { ...scene, nodeProcess: oneOf(random, processes) });
}
