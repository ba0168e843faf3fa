// Simulated faults that wait for the moment at which they do most harm. At a random time, most of
// them would reveal nothing. The simulator announces each such moment (`FaultPoint`) of a replica:
//
// - `elected`: it leads a new term.
// - `fragile`: a quorum has the entries that this leader inherited, but none of its own term. They
//   can still be overwritten, as in Figure 8 of the Raft paper.
// - `handingOver`: it begins a leadership transfer.
// - `restored`: it has installed a snapshot, and not yet answered.
// - `changeCommitted`: it has committed a change of the members, and no other replica knows yet.
// - `joint`: it has entered a joint configuration.
//
// `world.startBurst` sends a burst of client operations to one node.

import type { Random } from '../../../base/random.ts';
import type { Timer } from '../../../ports/clock.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { quorumSize } from '../../../raft/quorum.ts';
import type { LogIndex, ReplicaId } from '../../../raft/types.ts';
import { oneOf } from '../plan/options.ts';
import type { LinkState } from '../platform/network.ts';
import { restartProcess } from '../processes/node-processes.ts';
import {
  type FaultPoint,
  leaderOf,
  type MomentListener,
  type NodeProcess,
  raftOf,
  type World,
} from '../world.ts';
import {
  askForCheckpoint,
  disturbLinks,
  pairsBetween,
  poll,
  setAllLinks,
  setLinks,
  transfer,
} from './interventions.ts';
import { changeVoters, isAnythingLost, votersMin } from './membership.ts';

/**
 * Transfers leadership to a voter that is receiving a snapshot.
 * @returns whether there is such a voter
 */
export function tryTransferToCatchingUp(world: World, partitionId: PartitionId): boolean {
  const leader = leaderOf(world, partitionId);
  const raft = raftOf(leader, partitionId);
  const isCatchingUp = (id: ReplicaId): boolean => raft?.progress.get(id)?.state === 'snapshot';
  const id = raft?.confState.voters.find(isCatchingUp);
  const to = id === undefined ? undefined : world.safety.nodeIdOf(id);
  if (leader === undefined || to === undefined) return false;
  transfer(world, leader, { partitionId, to });
  return true;
}

interface Alternation {
  readonly random: Random;
  readonly partitionId: PartitionId;
  readonly rounds: number;
  /** The state that the links of a leader get. */
  readonly state: LinkState;
  /** The leader that the previous round has cut off. */
  readonly cutOff: NodeId | undefined;
}

/**
 * Cuts the leader off until another leader is elected or a timeout passes, and then does the same
 * to the new leader. That happens after a grace period, or as soon as a quorum has its inherited
 * entries but none of its own term (Figure 8 of the Raft paper; the fault point `fragile`).
 */
export function alternate(world: World, alternation: Alternation): void {
  const { random, partitionId, rounds, cutOff, state } = alternation;
  const { electionMs } = world.settings;
  /** How long the next leader may work before it is cut off. */
  const graceMs = random.below(oneOf(random, [1, 1, 20, electionMs, electionMs]));
  const leader = leaderOf(world, partitionId)?.host.nodeId;
  if (world.isFinished || rounds === 0 || leader === undefined) {
    if (cutOff !== undefined) setAllLinks(world, cutOff, 'up');
    return;
  }
  setAllLinks(world, leader, state);
  if (cutOff !== undefined && cutOff !== leader) setAllLinks(world, cutOff, 'up');
  let timer: Timer | undefined;
  const nextRound = (roundsLeft: number): void => {
    world.faultPointListeners.delete(listener);
    timer?.cancel();
    alternate(world, { ...alternation, rounds: roundsLeft, cutOff: leader });
  };
  const wait = (ms: number, roundsLeft: number): void => {
    timer?.cancel();
    timer = world.time.setTimer(ms, () => nextRound(roundsLeft));
  };
  let nextLeaderId: NodeId | undefined;
  const listener: MomentListener = (moment, ofPartition, nodeId) => {
    if (ofPartition !== partitionId || nodeId === leader) return;
    if (moment === 'elected') {
      nextLeaderId = nodeId;
      // Without grace, the new leader is cut off before any of its messages can arrive.
      if (graceMs === 0) nextRound(rounds - 1);
      else wait(graceMs, rounds - 1);
    } else if (moment === 'fragile' && nodeId === nextLeaderId) {
      nextRound(rounds - 1);
    }
  };
  world.faultPointListeners.add(listener);
  wait(6 * electionMs, 0);
}

/** The size of a rush: a burst of operations that reach one node at once. */
const rushMax = 10;

/** Election timeouts for which a fault waits for its moment. */
const momentElections = 8;

/** Calls `then` with the node that next reaches the moment, or with undefined after a timeout. */
export function atNextFaultPoint(
  world: World,
  awaited: { readonly faultPoint: FaultPoint; readonly partitionId: PartitionId },
  then: (nodeId: NodeId | undefined) => void,
): void {
  const end = (nodeId: NodeId | undefined): void => {
    world.faultPointListeners.delete(listener);
    timer.cancel();
    if (!world.isFinished) then(nodeId);
  };
  const listener: MomentListener = (moment, partitionId, nodeId) => {
    if (moment === awaited.faultPoint && partitionId === awaited.partitionId) end(nodeId);
  };
  world.faultPointListeners.add(listener);
  const timer = world.time.setTimer(momentElections * world.settings.electionMs, () =>
    end(undefined),
  );
}

/**
 * Figure 8 of the Raft paper. Two leaders in a row are cut off, each with entries that no other
 * node has. The first one comes back, leads again and brings its old entries to a quorum. Before it
 * can do so with a new entry, the second one takes its place (at the fault point `fragile`).
 */
export function duel(world: World, random: Random, partitionId: PartitionId): void {
  const first = leaderOf(world, partitionId)?.host.nodeId;
  if (first === undefined) return;
  setAllLinks(world, first, 'cut');
  world.startBurst({ random, partitionId, nodeId: first, isReading: false, countMax: rushMax });
  atNextFaultPoint(world, { faultPoint: 'elected', partitionId }, (second) => {
    if (second === undefined) {
      setAllLinks(world, first, 'up');
      return;
    }
    // The links change before any message of the second leader can arrive.
    forceElectionOf(world, first, second);
    atNextFaultPoint(world, { faultPoint: 'fragile', partitionId }, () => {
      forceElectionOf(world, second, first);
      atNextFaultPoint(world, { faultPoint: 'elected', partitionId }, () => {
        for (const nodeId of world.settings.nodeIds) setAllLinks(world, nodeId, 'up');
      });
    });
  });
}

/**
 * Isolates a bare majority with `nodeId` and without `rival`. In it, `nodeId` has the latest
 * entries and must win.
 */
function forceElectionOf(world: World, nodeId: NodeId, rival: NodeId): void {
  const { nodeIds } = world.settings;
  const others = nodeIds.filter((other) => other !== nodeId && other !== rival);
  const majority = [nodeId, ...others].slice(0, quorumSize(nodeIds.length));
  for (const other of nodeIds) setAllLinks(world, other, 'up');
  setLinks(world, pairsBetween(world, majority), 'cut');
}

/**
 * A leader is cut off with a minority and keeps accepting writes, while clients read from it. The
 * majority replaces it and compacts its logs. When the old leader is back, a snapshot replaces its
 * entries, and it is then asked to lead again.
 */
export function comeback(world: World, random: Random, partitionId: PartitionId): void {
  const { nodeIds, electionMs } = world.settings;
  const leader = leaderOf(world, partitionId);
  if (leader === undefined) return;
  const { nodeId } = leader.host;
  const others = nodeIds.filter((other) => other !== nodeId);
  const start = random.below(others.length);
  const companionCount = Math.floor((nodeIds.length - 1) / 2) - 1;
  const companions = [...others.slice(start), ...others].slice(0, companionCount);
  const pairs = pairsBetween(world, [nodeId, ...companions]);

  const transferDelayMs = random.below(2 * electionMs);
  const readMs = random.below(electionMs / 2);
  const knownIndex = raftOf(leader, partitionId)?.log.commitIndex ?? 0;
  const rush = { random, partitionId, countMax: rushMax };
  setLinks(world, pairs, 'cut');
  world.startBurst({ ...rush, nodeId, isReading: false });
  atNextFaultPoint(world, { faultPoint: 'elected', partitionId }, (successorId) => {
    const successor = leaderOf(world, partitionId);
    if (successor !== undefined) askForCheckpoint(world, successor, partitionId);
    if (successorId !== undefined)
      world.startBurst({ ...rush, nodeId: successorId, isReading: false });
    // The old leader may not know yet that it was replaced, and must not answer with stale data.
    world.time.setTimer(readMs, () => {
      if (!world.isFinished) world.startBurst({ ...rush, nodeId, isReading: true });
    });
    whenCompacted(world, { partitionId, index: knownIndex + 1 }, () => {
      setLinks(world, pairs, 'up');
      world.time.setTimer(transferDelayMs, () => {
        const currentLeader = leaderOf(world, partitionId);
        if (world.isFinished || currentLeader === undefined) return;
        transfer(world, currentLeader, { partitionId, to: nodeId });
      });
    });
  });
}

/** Calls `then` when the leader has compacted the entry at `index`, or after a timeout. */
function whenCompacted(
  world: World,
  { partitionId, index }: { readonly partitionId: PartitionId; readonly index: LogIndex },
  then: () => void,
): void {
  const tryAct = (isLast: boolean): boolean => {
    const compactedIndex = raftOf(leaderOf(world, partitionId), partitionId)?.log.compactedIndex;
    const isDue = isLast || (compactedIndex ?? 0) >= index;
    if (isDue) then();
    return isDue;
  };
  poll(world, tryAct, 201);
}

/**
 * Drops the one message that a leader waits for, without breaking the connection: the request to
 * take over leadership, or the answer of a replica that has installed a snapshot.
 */
export function lostWord(world: World, random: Random, partitionId: PartitionId): void {
  const { nodeIds, electionMs } = world.settings;
  const leader = leaderOf(world, partitionId);
  const others = nodeIds.filter((nodeId) => nodeId !== leader?.host.nodeId);
  if (leader === undefined) return;
  const other = oneOf(random, others);
  const faultPoint = oneOf(random, ['handingOver', 'restored'] as const);
  // The silence is too short for the connection to notice.
  const briefMs = 1 + random.below(Math.min(electionMs, 1_000));
  // A leader repeats its request to take over for an election timeout, so this silence is longer.
  const forMs = faultPoint === 'handingOver' ? Math.min(2 * briefMs, electionMs) : briefMs;
  atNextFaultPoint(world, { faultPoint, partitionId }, (nodeId) => {
    if (nodeId === undefined) return;
    const links = pairsBetween(world, [nodeId]).filter(([from]) => from === nodeId);
    disturbLinks(world, links, 'silent', forMs);
  });
  if (faultPoint === 'handingOver') transfer(world, leader, { partitionId, to: other });
  else leaveBehind(world, random, { partitionId, leader, nodeId: other });
}

/** Cuts a follower off until the leader has compacted the entries that the follower lacks. */
function leaveBehind(
  world: World,
  random: Random,
  {
    partitionId,
    leader,
    nodeId,
  }: { readonly partitionId: PartitionId; readonly leader: NodeProcess; readonly nodeId: NodeId },
): void {
  const lastIndex = raftOf(leader, partitionId)?.log.lastIndex ?? 0;
  const at = { random, partitionId, nodeId: leader.host.nodeId };
  setAllLinks(world, nodeId, 'cut');
  world.startBurst({ ...at, isReading: false, countMax: rushMax });
  askForCheckpoint(world, leader, partitionId);
  whenCompacted(world, { partitionId, index: lastIndex + 1 }, () =>
    setAllLinks(world, nodeId, 'up'),
  );
}

/**
 * Removes so many voters that the removed ones were a majority. As soon as the leader has committed
 * the change, the two sides are cut apart and the leader dies. The removed majority can elect a
 * leader by the old configuration, so the remaining voters must not elect one by the new
 * configuration.
 */
export function divide(world: World, random: Random, partitionId: PartitionId): void {
  const { nodeIds, electionMs } = world.settings;
  const leader = leaderOf(world, partitionId);
  const confState = raftOf(leader, partitionId)?.confState;
  if (leader === undefined || confState === undefined || isAnythingLost(world)) return;
  const others = nodeIds.filter((nodeId) => nodeId !== leader.host.nodeId);
  const remainingVoters = [leader.host.nodeId, ...others].slice(
    0,
    Math.floor((nodeIds.length - 1) / 2),
  );
  if (remainingVoters.length < votersMin || confState.voters.length < nodeIds.length) return;
  const pairs = pairsBetween(world, remainingVoters);
  const dieMs = random.below(20);
  const apartMs = (2 + random.below(4)) * electionMs;
  atNextFaultPoint(world, { faultPoint: 'changeCommitted', partitionId }, (nodeId) => {
    if (nodeId === undefined) return;
    disturbLinks(world, pairs, 'cut', apartMs);
    atNextFaultPoint(world, { faultPoint: 'joint', partitionId }, () => {
      world.time.setTimer(dieMs, () => {
        if (!world.isFinished) restartProcess(world, leader, 'kill', dieMs);
      });
    });
  });
  changeVoters(world, partitionId, remainingVoters);
  world.time.setTimer(apartMs + momentElections * electionMs, () => {
    if (!world.isFinished) changeVoters(world, partitionId, nodeIds);
  });
}
