// The planned changes in a simulated cluster whose nodes join, leave and move (a "fleet"). Some act
// on hosts directly: a node starts, gets another address, or loses its disk. The others only record
// what the simulated administrator (`fleet-operator.ts`) is to do:
//
// - `wantedRoles` has, for each member, the role that the administrator wants it to have.
// - An order is the membership call that the administrator repeats until it succeeds.
// - `joinMethods` says how each node is started: with the initial member list (`listed`), as a
//   `founder` that forms the cluster without such a list, or by joining with a role.
//
// A change is left out if it would leave too few voters, or if a lost disk could then cost a
// quorum. The anchor, a node whose address is the only one that discovery reports, is never moved,
// removed or emptied.

import type { Random } from '../../../base/random.ts';
import type { MemberRole } from '../../../cluster/member-plan.ts';
import type { WantedRole } from '../../../cluster/wanted-members.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { FleetFaultKind } from '../plan/fault-kinds.ts';
import { anyOf, oneOf, randomStreamOf } from '../plan/options.ts';
import {
  endProcess,
  loseHost,
  startLater,
  startProcess,
  wipeHost,
} from '../processes/node-processes.ts';
import { storedCommitIndex } from '../records/durable-view.ts';
import { isAnchor, type Order, setWish } from '../records/fleet.ts';
import { endpointAt, fleetOf, type Host, hostOf, spareHosts, type World } from '../world.ts';
import { disableMachine } from './disabled-machine.ts';
import { disturbLinks, drawDurationMs, pairsBetween } from './interventions.ts';
import { replaceMachine, stayAway } from './machine-replacement.ts';

const roles: readonly MemberRole[] = ['voter', 'voter', 'voter', 'learner', 'none'];
/** Few addresses, so that a node often gets the former address of another node. */
const endpointsMin = 12;
const spareEndpointsMin = 5;

export const fleetChanges: Readonly<
  Record<FleetFaultKind, (world: World, random: Random) => void>
> = {
  replaceMachine,
  stayAway,
  disableMachine,

  join(world, random) {
    const host = anyOf(random, spareHosts(world));
    if (host === undefined) return;
    wipeHost(world, host, random);
    host.expectedLoss = undefined;
    host.isLost = false;
    if (random.below(2) === 0) moveHost(world, random, host);
    fleetOf(world).joinMethods.set(host.nodeId, oneOf(random, roles));
    startProcess(world, host);
  },

  remove(world, random) {
    const nodeId = anyOf(random, candidates(world, random));
    if (nodeId === undefined) return;
    const host = hostOf(world, nodeId);
    const isGone = random.below(2) === 0 && mayLoseDisk(world, host);
    const kind = isGone ? 'remove' : oneOf(random, ['remove', 'leave'] as const);
    if (tryOrder(world, kind, { [nodeId]: 'removed' }) && isGone) loseHost(world, host);
  },

  replace(world, random) {
    const isVoter = (nodeId: NodeId): boolean =>
      fleetOf(world).wantedRoles.get(nodeId)?.role === 'voter';
    const nodeIds = candidates(world, random);
    const former = anyOf(random, nodeIds.filter(isVoter));
    const others = nodeIds.filter((nodeId) => !isVoter(nodeId));
    const next = anyOf(random, others);
    if (former !== undefined && next !== undefined)
      tryOrder(world, 'replace', { [former]: 'removed', [next]: 'voter' });
  },

  setRole(world, random) {
    const nodeId = anyOf(random, candidates(world, random));
    if (nodeId !== undefined) tryOrder(world, 'setRole', { [nodeId]: oneOf(random, roles) });
  },

  setList(world, random) {
    const wanted = Object.fromEntries(
      [...fleetOf(world).wantedRoles].map(([nodeId, { role }]) => [nodeId, role]),
    );
    for (const nodeId of candidates(world, random))
      wanted[nodeId] = oneOf(random, [...roles, 'removed'] as const);
    tryOrder(world, 'setList', wanted);
  },

  startRemoved(world, random) {
    const { disks } = fleetOf(world);
    const removed = spareHosts(world).filter(
      (each) => disks.get(each.replicaId) === each.durableView,
    );
    const host = anyOf(random, removed);
    if (host === undefined) return;
    host.isLost = false;
    startProcess(world, host);
  },

  loseDisk(world, random) {
    const { wantedRoles, joinMethods, firstNodes } = fleetOf(world);
    const hosts = [...wantedRoles.keys()].map((nodeId) => hostOf(world, nodeId));
    const expendable = hosts.filter((each) => mayLoseDisk(world, each));
    const host = anyOf(random, expendable);
    if (host === undefined) return;
    if (host.nodeProcess !== undefined) endProcess(world, host.nodeProcess, 'power');
    wipeHost(world, host, random);
    host.expectedLoss = 'readmission';
    // With an empty disk and its original options, a sole initial member or a founder could form a
    // second cluster, so it must join instead.
    const mayStayListed = joinMethods.get(host.nodeId) === 'listed' && firstNodes.length > 1;
    if (!mayStayListed || random.below(3) === 0) joinMethods.set(host.nodeId, 'voter');
    world.log.record(
      'emptied',
      { nodeId: host.nodeId },
      { entrance: joinMethods.get(host.nodeId) },
    );
    if (random.below(3) === 0) moveHost(world, random, host);
    startLater(world, host, drawDurationMs(world, random));
  },

  move(world, random) {
    const fleet = fleetOf(world);
    const percent = oneOf(random, [20, 20, 50, 100]);
    const hosts = [...world.hosts.values()].filter(({ nodeId, isLost, replicaId }) => {
      // A listed member must stay at its listed address until it has met the others.
      const isAwaited = fleet.joinMethods.get(nodeId) === 'listed' && !fleet.disks.has(replicaId);
      return !isLost && !isAwaited && !isAnchor(fleet, nodeId) && random.below(100) < percent;
    });
    if (hosts.length > 1) world.coverage.movedTogether += 1;
    for (const host of hosts) {
      if (host.nodeProcess !== undefined)
        endProcess(world, host.nodeProcess, oneOf(random, ['kill', 'power'] as const));
      moveHost(world, random, host);
      startLater(world, host, drawDurationMs(world, random));
    }
  },
};

/**
 * Often separates the founders (the nodes that bootstrap the cluster without a member list) into
 * two groups at the start. Planned faults mostly come after the cluster has formed.
 */
export function splitFounders(world: World): void {
  const { seed, electionMs } = world.settings;
  const { firstNodes, joinMethods } = fleetOf(world);
  const random = randomStreamOf(seed, 'founders');
  const separatedFounders = firstNodes.filter(
    (nodeId) => joinMethods.get(nodeId) === 'founder' && random.below(2) === 0,
  );
  disturbLinks(world, pairsBetween(world, separatedFounders), 'cut', random.below(8 * electionMs));
}

function moveHost(world: World, random: Random, host: Host): void {
  const taken = [...world.hosts.values()].map(({ endpoint }) => endpoint);
  const length = Math.max(endpointsMin, taken.length + spareEndpointsMin);
  const all = Array.from({ length }, (_, place) => endpointAt(place));
  const free = all.filter((endpoint) => !taken.includes(endpoint));
  host.endpoint = oneOf(random, free);
  world.log.record('moved', { nodeId: host.nodeId }, { endpoint: host.endpoint });
}

/** The members that may get a new order, sometimes even if their last one is unfinished. */
function candidates(world: World, random: Random): NodeId[] {
  const mayOverrideOrder = random.below(3) === 0;
  return [...fleetOf(world).wantedRoles]
    .filter(
      ([nodeId, { order }]) =>
        !hostOf(world, nodeId).isLost && (mayOverrideOrder || order === undefined),
    )
    .map(([nodeId]) => nodeId);
}

/** Orders these roles, unless that could cost a quorum. @returns whether it has */
function tryOrder(
  world: World,
  kind: Order['kind'],
  wanted: Readonly<Record<NodeId, WantedRole>>,
): boolean {
  const fleet = fleetOf(world);
  const wantedRoles = Object.entries(wanted);
  if (wantedRoles.some(([nodeId, role]) => role === 'removed' && isAnchor(fleet, nodeId)))
    return false;
  const voters = [...fleet.wantedRoles].filter(
    ([nodeId, { role, mayBeRemoved }]) => (wanted[nodeId] ?? role) === 'voter' && !mayBeRemoved,
  );
  const hasVoters = voters.length >= (world.settings.hasTrials ? 3 : 1);
  const demoted = wantedRoles.flatMap(([nodeId, role]) => (role === 'voter' ? [] : nodeId));
  const lost = withoutDisk(world);
  if (!hasVoters || (lost.length > 0 && !hasTwoStableVoters(world, [...lost, ...demoted])))
    return false;
  const order: Order = { kind, dueMs: 0, callCount: 0 };
  for (const [nodeId, role] of wantedRoles) setWish(fleet, nodeId, { role, order });
  return true;
}

/** Members whose data is gone, until they are readmitted or removed. */
function withoutDisk(world: World): NodeId[] {
  return [...fleetOf(world).wantedRoles.keys()].filter((nodeId) => {
    const { isLost, expectedLoss } = hostOf(world, nodeId);
    return isLost || expectedLoss !== undefined;
  });
}

function mayLoseDisk(world: World, { nodeId }: Host): boolean {
  if (isAnchor(fleetOf(world), nodeId) || withoutDisk(world).length > 0) return false;
  if (world.ranges?.hasPlacements && world.ranges.votersMin < 3) return false;
  return hasTwoStableVoters(world, [nodeId]);
}

/**
 * Whether two nodes outside `except` vote in every partition, have stored that, and will keep
 * voting: no unfinished call asks for another role (`isContested`). At most one disk is lost at a
 * time, so the intact voters then remain a majority.
 */
function hasTwoStableVoters(world: World, except: readonly NodeId[]): boolean {
  const { wantedRoles, configurations } = fleetOf(world);
  const stableVoters = [...wantedRoles].filter(([nodeId, { role, isContested }]) => {
    if (role !== 'voter' || isContested || except.includes(nodeId)) return false;
    const { nodeProcess, replicaId, durableView } = hostOf(world, nodeId);
    return [...configurations].every(([partitionId, { index, confState }]) => {
      const storedIndex = storedCommitIndex(durableView, partitionId);
      const isKnown = nodeProcess?.layers?.node.state === 'running' && storedIndex >= index;
      return (
        isKnown && confState.votersOutgoing.length === 0 && confState.voters.includes(replicaId)
      );
    });
  });
  return stableVoters.length >= 2;
}
