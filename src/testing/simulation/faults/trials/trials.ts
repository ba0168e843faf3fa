// Runs trials. A trial is a long simulated fault during which most other faults are suppressed, so
// that progress can be checked. Earlier faults are ended, the cluster settles, one node gets its
// fault, and `heal` ends it. A trial that finds no suitable node is skipped.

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

type Scenario = (world: World, context: TrialContext) => Promise<void>;

const rangeFaults = ['splitRange', 'mergeRanges', 'createOrRemove', 'place'] as const;
const partitionFaults = [...rangeFaults, 'transfer', 'checkpoint'] as const;
/**
 * Membership changes often leave no healthy quorum for a while, and progress cannot be checked
 * then. So only half of the trials that can use this list do.
 */
const partitionAndNodeFaults = [
  ...partitionFaults,
  'join',
  'setRole',
  'remove',
  'replace',
] as const;

/** Election timeouts in which the cluster must settle. */
const settlingElections = 30;

export const trials: Readonly<Record<TrialKind, (world: World, random: Random) => void>> = {
  sickNode: trialOf(sickNode, [partitionFaults, partitionAndNodeFaults]),
  catchUp: trialOf(catchUp, [[]]),
  wrongClock: trialOf(wrongClock, [[...partitionFaults, 'join']]),
  slowReadmission: trialOf(slowReadmission, [partitionFaults, partitionAndNodeFaults]),
  degrade: trialOf(degrade, [[]]),
};

/**
 * @param choices the lists of faults that may still happen during the trial; each trial draws one
 */
function trialOf(scenario: Scenario, choices: readonly (readonly FaultKind[])[]) {
  return (world: World, random: Random): void => {
    const trial = beginTrial(world, oneOf(random, choices));
    runScenario(world, { trial, random }, scenario).then(() => trial.heal(), failRun(world));
  };
}

/** Ends all faults, including the present trial, and suppresses new ones. */
export function beginTrial(world: World, concurrentFaults: readonly FaultKind[]): Trial {
  world.trial?.heal();
  const { promise: whenHealed, resolve } = Promise.withResolvers<void>();
  const trial: Trial = {
    concurrentFaults,
    paddings: new Map(),
    delays: new Map(),
    whenHealed,
    undoCallbacks: [],
    isVerdictPending: false,
    heal() {
      if (world.trial !== trial) return;
      world.trial = undefined;
      world.log.record('trial-ended');
      for (const remedy of trial.undoCallbacks) remedy();
      resolve();
    },
  };
  world.trial = trial;
  world.machineFaults = [];
  world.network.heal(world.baseQuality);
  for (const host of world.hosts.values()) {
    host.disk.heal();
    host.nodeProcess?.stalls.clear();
    host.nodeProcess?.clock.resume();
    startProcess(world, host);
  }
  return trial;
}

async function runScenario(
  world: World,
  context: Omit<TrialContext, 'nodeProcess'>,
  scenario: Scenario,
): Promise<void> {
  const { trial, random } = context;
  const candidates = () =>
    steadyProcesses(world).filter(({ host }) => hasQuorumsWithout(world, host.nodeId));
  const limits = { trial, elections: settlingElections };
  if (!(await waitUntil(world, limits, () => candidates().length >= 3))) return;
  const processes = candidates();
  if (processes.length > 0)
    await scenario(world, { ...context, nodeProcess: oneOf(random, processes) });
}
