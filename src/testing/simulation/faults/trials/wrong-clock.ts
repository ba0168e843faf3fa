// A trial (a long simulated fault under which progress is checked) of clock skew. The wall clock of
// one node is hours off, for a moment or for long. The node may restart or lead meanwhile, and it
// leads after the correction. The test models check tickets, sessions, leases and the time of the
// log.

import { pause } from '../../clients/clients.ts';
import { oneOf } from '../../plan/options.ts';
import { endProcess, startProcess } from '../../processes/node-processes.ts';
import { type Host, leaderOf, partitionIds, type World } from '../../world.ts';
import { transfer } from '../interventions.ts';
import type { TrialContext } from './health.ts';

const hourMs = 3_600_000;

export async function wrongClock(
  world: World,
  { trial, random, nodeProcess }: TrialContext,
): Promise<void> {
  const { host } = nodeProcess;
  const { electionMs } = world.settings;
  const byMs = oneOf(random, [-1, 1, 1]) * oneOf(random, [2, 8, 24 * 30]) * hourMs;
  const restart = (): void => {
    if (host.nodeProcess !== undefined) endProcess(world, host.nodeProcess, 'kill');
    startProcess(world, host);
  };
  let isWrong = true;
  const correctClock = (): void => {
    if (!isWrong) return;
    isWrong = false;
    shiftWallClock(world, host, -byMs);
    world.clocksRightSinceMs = world.time.monotonicMs();
  };
  const isRunningAfter = async (elections: number): Promise<boolean> => {
    await pause(world, elections * electionMs);
    return world.trial === trial;
  };
  trial.undoCallbacks.push(correctClock);
  world.clocksRightSinceMs = Infinity;
  world.coverage[byMs > 0 ? 'clockAhead' : 'clockBehind'] += 1;
  shiftWallClock(world, host, byMs);
  const wrongElections = oneOf(random, [0.5, 3, 10]);
  if (random.below(3) === 0) {
    world.coverage.startedWithWrongClock += 1;
    restart();
  }
  if (!(await isRunningAfter(wrongElections))) return;
  if (random.below(2) === 0) handOverTo(world, host);
  if (!(await isRunningAfter(wrongElections))) return;
  correctClock();
  if (random.below(3) === 0) restart();
  if (!(await isRunningAfter(2))) return;
  handOverTo(world, host);
  if (!(await isRunningAfter(3))) return;
  if (partitionIds(world).some((id) => leaderOf(world, id)?.host === host))
    world.coverage.ledAfterWrongClock += 1;
}

function shiftWallClock(world: World, host: Host, byMs: number): void {
  world.log.record('clock-set', { nodeId: host.nodeId }, { byMs });
  host.wallOffsetMs += byMs;
  host.nodeProcess?.clock.jumpWall(byMs);
}

function handOverTo(world: World, { nodeId: to }: Host): void {
  for (const partitionId of partitionIds(world).slice(-8)) {
    const leader = leaderOf(world, partitionId);
    if (leader !== undefined) transfer(world, leader, { partitionId, to });
  }
}
