// The platform of a fleet with the option `voters`. Like an auto-scaling group, it starts machines
// with empty disks, waits until they are ready, and ends old ones for good. It never calls the
// cluster. A replacement that has begun is finished, also after the faults.

import type { Random } from '../../../base/random.ts';
import { lostAfterTimeouts } from '../../../cluster/placement.ts';
import { unreadyReasons } from '../../../node/api/readiness/verdict.ts';
import { isJoint } from '../../../raft/membership.ts';
import { checkMayBeReady, groupOf } from '../checks/standbys.ts';
import { anyOf, oneOf } from '../plan/options.ts';
import {
  endProcess,
  loseHost,
  startLater,
  startProcess,
  wipeHost,
} from '../processes/node-processes.ts';
import { storedCommitIndex } from '../records/durable-view.ts';
import { groupVoters } from '../records/machine-group.ts';
import { fleetOf, type Host, hostOf, leaderOf, raftOf, spareHosts, type World } from '../world.ts';

/** Election timeouts for which the platform waits until it may end a machine. */
const patienceElections = 30;

/** Replaces a machine, the new one first or the old one first, or adds a spare one. */
export function replaceMachine(world: World, random: Random): void {
  const group = groupOf(world);
  const { membership } = fleetOf(world);
  const fresh = anyOf(random, spareHosts(world));
  const machines = machinesOf(world);
  const old = anyOf(random, machines);
  if (group.isReplacing || membership === undefined || !fresh || !old) return;
  group.isReplacing = true;
  const done = (): void => {
    group.isReplacing = false;
  };
  const begin = (then: () => void): void => launch(world, random, fresh, then);
  const end = (then: () => void): void => terminate(world, random, old, then);
  if (machines.length <= groupVoters && random.below(3) === 0) begin(done);
  else if (random.below(2) === 0) begin(() => end(done));
  else end(() => begin(done));
}

/** After the faults, adds a machine if a raised replication factor has left none for a vote. */
export function fillVacancy(world: World): void {
  const group = groupOf(world);
  const { configurations, random } = fleetOf(world);
  const voterCount = configurations.get(0)?.lastNonJoint.voters.length ?? 0;
  const [fresh] = spareHosts(world);
  if (group.isReplacing || fresh === undefined || machinesOf(world).length >= voterCount) return;
  if (voterCount <= groupVoters) return;
  group.isReplacing = true;
  launch(world, random, fresh, () => {
    group.isReplacing = false;
  });
}

/** A machine is down for about one of the two stated times, and returns with its disk. */
export function stayAway(world: World, random: Random): void {
  const { nodeProcess } = anyOf(random, machinesOf(world)) ?? {};
  if (nodeProcess === undefined) return;
  endProcess(world, nodeProcess, oneOf(random, ['kill', 'power'] as const));
  const elections = oneOf(random, [0, 10, 30, lostAfterTimeouts]) + random.below(20);
  const awayMs = elections * world.settings.electionMs;
  startLater(world, nodeProcess.host, awayMs);
  // Sometimes the platform waits for the machine, so that no new one takes its vote.
  const group = groupOf(world);
  if (group.isReplacing || random.below(2) === 0) return;
  group.isReplacing = true;
  world.time.setTimer(awayMs, () => {
    group.isReplacing = false;
  });
}

export function machinesOf(world: World): Host[] {
  const hosts = [...fleetOf(world).wantedRoles.keys()].map((nodeId) => hostOf(world, nodeId));
  return hosts.filter(({ isLost }) => !isLost);
}

function launch(world: World, random: Random, host: Host, then: () => void): void {
  const { configurations, joinMethods } = fleetOf(world);
  const start = { atMs: world.time.monotonicMs(), partitionIds: [...configurations.keys()] };
  wipeHost(world, host, random);
  host.expectedLoss = undefined;
  host.isLost = false;
  joinMethods.set(host.nodeId, 'voter');
  world.log.record('launched', { nodeId: host.nodeId });
  startProcess(world, host);
  const { processCount } = host;
  const isReady = (): boolean => {
    const { layers, clock } = host.nodeProcess ?? {};
    return layers !== undefined && !clock?.isPaused && unreadyReasons(layers.api).length === 0;
  };
  when(
    world,
    () => host.isLost || isReady(),
    () => {
      // A node that restarts as a voter is no longer new.
      if (!host.isLost && host.processCount === processCount) checkMayBeReady(world, host, start);
      then();
    },
  );
}

function terminate(world: World, random: Random, host: Host, then: () => void): void {
  const ending = oneOf(random, ['close', 'close', 'kill', 'power'] as const);
  const lose = (): void => {
    loseHost(world, host);
    then();
  };
  const end = (): void => {
    const { nodeProcess } = host;
    if (!keepsQuorumsWithout(world, host)) return then();
    world.coverage.machineReplaced += 1;
    if (nodeProcess === undefined) return lose();
    const { node } = nodeProcess;
    host.isLost = true;
    void nodeProcess.end.then(lose);
    const kill = (): void => endProcess(world, nodeProcess, ending === 'power' ? 'power' : 'kill');
    if (ending !== 'close' || node === undefined) kill();
    else nodeProcess.clock.input(() => void node.close().then(kill, kill));
  };
  const endMs = world.time.monotonicMs() + patienceElections * world.settings.electionMs;
  when(world, () => world.time.monotonicMs() >= endMs || keepsQuorumsWithout(world, host), end);
}

/**
 * Whether the machine may go although all other hosts may lose power. Their disks must then know
 * members of which only this one is gone.
 */
export function keepsQuorumsWithout(world: World, host: Host): boolean {
  const { configurations, owners } = fleetOf(world);
  if (machinesOf(world).length < groupVoters || configurations.size === 0) return false;
  return [...configurations].every(([partitionId, { index, confState }]) => {
    const leader = raftOf(leaderOf(world, partitionId), partitionId);
    if (leader === undefined || leader.pendingConfChangeIndex > leader.log.appliedIndex)
      return false;
    const voters = confState.voters.map((id) => hostOf(world, owners.get(id) ?? ''));
    const isInformed = (voter: Host): boolean =>
      voter === host ||
      (!voter.isLost && storedCommitIndex(voter.durableView, partitionId) >= index);
    return !isJoint(confState) && voters.length >= groupVoters && voters.every(isInformed);
  });
}

/** The liveness check at the end of the run bounds the wait. */
export function when(world: World, isDue: () => boolean, act: () => void): void {
  world.time.setTimer(world.settings.electionMs / 10, () => {
    if (isDue()) act();
    else when(world, isDue, act);
  });
}
