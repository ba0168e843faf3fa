// The simulated operator of a fleet (a cluster whose nodes join, leave and move). It has a wish (a
// wanted role) for each node, and orders (pending membership changes) that fulfil the wishes. It
// carries out its orders by calls through any node, several at a time, and retries each call until
// it succeeds. It also readmits members whose disks were emptied.

import { isKommanderError } from '../../../base/errors.ts';
import { isFormerReplicaIdOf } from '../../../cluster/roster.ts';
import type { WantedMembers, WantedRole } from '../../../cluster/wanted-members.ts';
import { isMetaStored } from '../../../node/replica/index.ts';
import type { NodeId } from '../../../ports/transport.ts';
import { membersOf } from '../../../raft/membership.ts';
import { noteAbsences } from '../checks/standbys.ts';
import { noteWishes } from '../checks/voter-count.ts';
import { anyOf, oneOf } from '../plan/options.ts';
import type { OpenCall, Order } from '../records/fleet.ts';
import {
  callNode,
  checkIsKommanderError,
  fleetOf,
  type Host,
  hostOf,
  type NodeProcess,
  openProcesses,
  type World,
} from '../world.ts';
import { fillVacancy } from './machine-replacement.ts';

/** After so many election timeouts without faults and calls, no proposal is still in flight. */
const quietElections = 5;

const coverageOfSuccess = {
  setRole: 'roleSet',
  remove: 'nodeRemoved',
  leave: 'nodeLeft',
  replace: 'nodeReplaced',
  setList: 'listSet',
} as const;

/** Carries out the orders that are due, repeatedly until the end of the run. */
export function runOperator(world: World): void {
  const { wantedRoles } = fleetOf(world);
  noteWishes(world);
  if (world.settings.keepsVoters) noteAbsences(world);
  if (world.settings.keepsVoters && world.isFinished) fillVacancy(world);
  if (world.isFinished) repeatContested(world);
  for (const { order } of wantedRoles.values()) {
    if (order !== undefined && order.dueMs <= world.time.monotonicMs()) call(world, order);
  }
  for (const host of world.hosts.values()) {
    if (host.expectedLoss === 'readmission') advanceReadmission(world, host);
  }
  world.time.setTimer(world.settings.electionMs / 3, () => runOperator(world));
}

/** After the faults, reissues the wishes that a competing call may have overridden. */
function repeatContested(world: World): void {
  const { wantedRoles, calls, calledAtMs } = fleetOf(world);
  const { electionMs, durationMs } = world.settings;
  const quietMs = world.time.monotonicMs() - Math.max(calledAtMs, durationMs);
  if (calls.size > 0 || quietMs < quietElections * electionMs) return;
  const order: Order = { kind: 'setRole', dueMs: 0, callCount: 0 };
  for (const wish of wantedRoles.values()) {
    if (!wish.isContested) continue;
    world.coverage.callsContested += 1;
    wish.isContested = false;
    wish.order = order;
  }
}

function call(world: World, order: Order): void {
  const fleet = fleetOf(world);
  const { electionMs } = world.settings;
  const orderWishes = [...fleet.wantedRoles].filter(([, wish]) => wish.order === order);
  // The order may rely on a voter whose role a competing call has changed.
  const contested = [...fleet.wantedRoles].filter(
    ([, wish]) => world.isFinished && wish.isContested,
  );
  const roles = new Map([...orderWishes, ...contested].map(([nodeId, { role }]) => [nodeId, role]));
  const [first = ''] = roles.keys();
  const isLeave =
    order.kind === 'leave' &&
    roles.size === 1 &&
    hostOf(world, first).nodeProcess?.node !== undefined;
  const nodeProcess = isLeave ? hostOf(world, first).nodeProcess : someProcess(world);
  const node = nodeProcess?.node;
  if (nodeProcess === undefined || node === undefined) return;
  // Send a complete member list only if this order still covers every node. Otherwise the list
  // would undo later orders.
  const isList = order.kind === 'setList' && orderWishes.length === fleet.wantedRoles.size;
  const wanted = isList ? listOf(roles) : Object.fromEntries(roles);
  const requestedRoleOf: OpenCall = (nodeId) =>
    roles.get(nodeId) ?? (isList ? 'removed' : undefined);
  const limits = { timeoutMs: oneOf(fleet.random, [1, 5, 20]) * electionMs };
  const where = { nodeId: node.nodeId };
  if (fleet.calls.size > 0) world.coverage.callsOverlapped += 1;
  if (order.callCount++ > 0) world.coverage.callRepeated += 1;
  order.dueMs = Infinity;
  fleet.calls.add(requestedRoleOf);
  world.log.record('call', where, { wanted, isLeave });
  const end = (problem: string | undefined): void => {
    if (!fleet.calls.delete(requestedRoleOf)) return;
    world.log.record('call-ended', where, { wanted, problem });
    fleet.calledAtMs = world.time.monotonicMs();
    order.dueMs = fleet.calledAtMs + fleet.random.below(2 * electionMs);
    if (problem !== undefined) return;
    world.coverage[coverageOfSuccess[order.kind]] += 1;
    for (const [, wish] of orderWishes) if (wish.order === order) wish.order = undefined;
  };
  void nodeProcess.end.then(() => end('the process has ended'));
  nodeProcess.clock.input(() => {
    (isLeave ? node.leave(limits) : node.setMembers(wanted, limits)).then(
      () => end(undefined),
      (error: unknown) => {
        checkIsKommanderError(world, error);
        end(isKommanderError(error) ? error.message : String(error));
      },
    );
  });
}

function listOf(roles: ReadonlyMap<NodeId, WantedRole>): WantedMembers {
  return [...roles].flatMap(([nodeId, role]) => (role === 'removed' ? [] : { nodeId, role }));
}

function someProcess(world: World): NodeProcess | undefined {
  return anyOf(fleetOf(world).random, openProcesses(world));
}

function advanceReadmission(world: World, host: Host): void {
  const { disks, configurations, joinMethods } = fleetOf(world);
  if (host.isLost) return;
  if (disks.get(host.replicaId) !== host.durableView) {
    callNode(world, someProcess(world), (node) => node.readmit(host.nodeId));
    return;
  }
  // Until the node has stored its readmission, a power loss leaves its directory as empty as
  // before, and a peer that has missed the readmission rightly refuses it.
  const layers = host.nodeProcess?.layers;
  if (layers?.node.state !== 'running' || !isMetaStored(layers.replicas)) return;
  // The readmission is complete when no partition lists the node's former replica id any more.
  const replicas = [...configurations.values()].flatMap(({ confState }) => membersOf(confState));
  if (replicas.some((id) => isFormerReplicaIdOf(host.replicaId, id))) return;
  host.expectedLoss = undefined;
  world.coverage[joinMethods.get(host.nodeId) === 'listed' ? 'readmitted' : 'readmittedByJoin'] +=
    1;
  world.log.record('readmitted', { nodeId: host.nodeId });
}
