// Injects faults into a simulated cluster; `plan/fault-kinds.ts` describes each kind in one line. A
// lasting fault ends by itself, or at the latest with the run. A fault that cannot happen now, for
// example because no node leads, does nothing.
//
// `world` is the simulated cluster. A host is a disk on which processes of one node start and end.
// A process ends by `kill`, or by a loss of `power`, which may also lose unsynced data.
// `clock.input` runs a callback inside a process: at once, after a pause of the process, or never
// if it is dead. `host.expectedLoss` tells the checks which data loss a fault has caused, and
// `world.coverage` counts the situations that the run has reached.

import type { Random } from '../../../base/random.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { ReplicaId } from '../../../raft/types.ts';
import type { FaultKind } from '../plan/fault-kinds.ts';
import { oneOf } from '../plan/options.ts';
import type { PlannedFault } from '../plan/schedule.ts';
import { type CrashKind, syncMsHealthy } from '../platform/disk.ts';
import { healthyLink, type LinkQuality } from '../platform/network.ts';
import { endProcess, restartProcess, startLater, wipeHost } from '../processes/node-processes.ts';
import {
  areFaultsSuppressed,
  checkIsKommanderError,
  type Host,
  hostOf,
  leaderOf,
  type NodeProcess,
  partitionIds,
  raftOf,
  type World,
} from '../world.ts';
import { desert } from './desertion.ts';
import { fleetChanges } from './fleet-changes.ts';
import { restoreWhenKnown, takeImage } from './images.ts';
import {
  askForCheckpoint,
  disturbLinks,
  drawDurationMs,
  drawLinkFault,
  fillDisk,
  pairsBetween,
  poll,
  separate,
  setAllLinks,
  somePartition,
  stallMachine,
  transfer,
} from './interventions.ts';
import { loseStores } from './lost-stores.ts';
import { changeMembers } from './membership.ts';
import { alternate, comeback, divide, duel, lostWord, tryTransferToCatchingUp } from './moments.ts';
import { ambush } from './range-ambush.ts';
import { createOrRemove, mergeRanges, moveReplicas, place, splitRange } from './range-changes.ts';
import { isExpendable, tryCorruptSnapshot, tryCorruptSnapshotInTransfer } from './rot.ts';
import { trials } from './trials/trials.ts';

/** Nodes lose power and their unsynced data, and restart while cut off from the others. */
export function powerLossBehindSplit(
  world: World,
  random: Random,
  nodeIds: readonly NodeId[],
): void {
  separate(world, random, nodeIds);
  for (const nodeId of nodeIds) {
    const { nodeProcess } = hostOf(world, nodeId);
    if (nodeProcess === undefined) continue;
    restartProcess(world, nodeProcess, 'power', random.below(50));
  }
}

/**
 * Starts a planned fault, unless a trial suppresses it. A trial is a long fault under which
 * progress is checked, and allows only the faults in `concurrentFaults`.
 */
export function injectFault(world: World, fault: PlannedFault): void {
  if (world.trial !== undefined && !world.trial.concurrentFaults.includes(fault.kind)) return;
  world.log.record('fault', {}, { number: fault.number, kind: fault.kind });
  faultActions[fault.kind](world, fault.random);
}

/**
 * What each kind of fault does. Those that are only named here are explained in their own files.
 */
const faultActions: Readonly<Record<FaultKind, (world: World, random: Random) => void>> = {
  ...fleetChanges,
  ...trials,
  splitRange,
  mergeRanges,
  createOrRemove,
  moveReplicas: (world, random) => moveReplicas(world, random, somePartition(world, random)),
  place: (world, random) => place(world, random, somePartition(world, random)),
  ambush,
  desert,
  loseStores,
  stall: (world, random) =>
    stallMachine(world, random, someHost(world, random), somePartition(world, random)),

  /** All clients pause, so that partitions become idle. */
  lull(world, random) {
    const nowMs = world.time.monotonicMs();
    if (nowMs > world.idleUntilMs) world.idleUntilMs = nowMs + 3 * drawDurationMs(world, random);
  },

  crash(world, random) {
    const nodeProcess = someProcess(world, random);
    if (nodeProcess === undefined) return;
    restartProcess(
      world,
      nodeProcess,
      random.below(2) === 0 ? 'kill' : 'power',
      downMs(world, random),
    );
  },

  crashInWrite(world, random) {
    const nodeProcess = someProcess(world, random);
    if (nodeProcess === undefined) return;
    const phase = oneOf(random, ['beforeWrite', 'beforeSync', 'beforeAnswer'] as const);
    const kind = random.below(3) === 0 ? 'kill' : 'power';
    const pauseMs = downMs(world, random);
    nodeProcess.host.disk.crashInWrite(phase, () =>
      dieSoon(world, nodeProcess, { kind, pauseMs }, () => {
        world.log.record('dies-in-write', { nodeId: nodeProcess.host.nodeId }, { phase });
        world.coverage[crashStates[phase]] += 1;
      }),
    );
  },

  restart(world, random) {
    const nodeProcess = someProcess(world, random);
    if (nodeProcess?.node === undefined) return;
    const { node, host } = nodeProcess;
    const pauseMs = downMs(world, random);
    const end = (): void => {
      if (host.nodeProcess === nodeProcess) restartProcess(world, nodeProcess, 'kill', pauseMs);
    };
    nodeProcess.clock.input(() => {
      node.close().then(end, (error: unknown) => {
        // The log store did not close in time, so the process is killed, as an administrator would
        // do.
        world.log.record('close-failed', { nodeId: host.nodeId }, { error: String(error) });
        end();
      });
    });
  },

  isolate(world, random) {
    const nodeId = oneOf(random, world.settings.nodeIds);
    const others = world.settings.nodeIds.filter((other) => other !== nodeId);
    const state = drawLinkFault(random);
    const direction = oneOf(random, ['both', 'both', 'in', 'out'] as const);
    const affectedPeers = random.below(3) === 0 ? [oneOf(random, others)] : others;
    const pairs = pairsBetween(world, [nodeId]).filter(([from, to]) =>
      from === nodeId
        ? direction !== 'in' && affectedPeers.includes(to)
        : direction !== 'out' && affectedPeers.includes(from),
    );
    disturbLinks(world, pairs, state, drawDurationMs(world, random));
  },

  split(world, random) {
    const left = world.settings.nodeIds.filter(() => random.below(2) === 0);
    separate(world, random, left);
  },

  alternate(world, random) {
    const partitionId = somePartition(world, random);
    const rounds = 2 + random.below(4);
    const state = drawLinkFault(random);
    alternate(world, { random, partitionId, rounds, state, cutOff: undefined });
  },

  slowLink(world, random) {
    const quality: LinkQuality = {
      ...healthyLink,
      delayMs: random.below(world.settings.electionMs),
      jitterMs: random.below(100),
      bytesPerMs: oneOf(random, [10, 100, 1_000]),
    };
    disturbQuality(world, random, quality);
  },

  noise(world, random) {
    const quality: LinkQuality = {
      ...healthyLink,
      loss: random.below(2_000),
      copies: random.below(2_000),
      overtaking: random.below(2_000),
      spikes: random.below(500),
      spikeMs: 3 * world.settings.electionMs,
      jitterMs: random.below(20),
    };
    disturbQuality(world, random, quality);
  },

  pause(world, random) {
    const nodeProcess = someProcess(world, random);
    if (nodeProcess === undefined) return;
    nodeProcess.clock.pause();
    world.time.setTimer(drawDurationMs(world, random), () => {
      world.activeProcesses.add(nodeProcess);
      nodeProcess.clock.resume();
    });
  },

  wallJump(world, random) {
    const nodeProcess = someProcess(world, random);
    if (nodeProcess === undefined) return;
    const byMs =
      (random.below(2) === 0 ? -1 : 1) * random.below(oneOf(random, [1_000, 40_000, 100_000]));
    nodeProcess.clock.jumpWall(byMs);
    world.coverage.clockJumped += 1;
  },

  slowDisk(world, random) {
    const { disk } = someHost(world, random);
    disk.syncMsMax = 1 + random.below(4 * world.settings.electionMs);
    world.time.setTimer(drawDurationMs(world, random), () => {
      disk.syncMsMax = syncMsHealthy;
    });
  },

  fullDisk: (world, random) => fillDisk(world, random, someHost(world, random)),

  failedSync(world, random) {
    someHost(world, random).disk.state = 'failing';
  },

  damage(world, random) {
    const host = hostToLose(world, random);
    if (host === undefined) return;
    if (host.nodeProcess !== undefined) endProcess(world, host.nodeProcess, 'kill');
    if (host.disk.tryDamage()) host.expectedLoss = 'damaged';
    startLater(world, host, downMs(world, random));
  },

  wipe(world, random) {
    const host = hostToLose(world, random);
    if (host === undefined) return;
    if (host.nodeProcess !== undefined) endProcess(world, host.nodeProcess, 'power');
    wipeHost(world, host, random);
    startLater(world, host, downMs(world, random));
  },

  /** Takes an image of a host's disk, lets the node run on, and later puts the image back. */
  rollBack(world, random) {
    const host = hostToLose(world, random);
    // An image from before the cluster was formed is an empty disk, as with `wipe`.
    if (host?.nodeProcess?.layers?.node.state !== 'running') return;
    endProcess(world, host.nodeProcess, random.below(2) === 0 ? 'kill' : 'power');
    const image = takeImage(host);
    startLater(world, host, downMs(world, random));
    const pauseMs = downMs(world, random);
    world.time.setTimer(drawDurationMs(world, random), () =>
      restoreWhenKnown(world, image, pauseMs),
    );
  },

  transfer(world, random) {
    const partitionId = somePartition(world, random);
    if (random.below(3) === 0) {
      poll(world, () => tryTransferToCatchingUp(world, partitionId));
      return;
    }
    const nodeProcess = leaderOrAny(world, random, partitionId);
    if (nodeProcess === undefined) return;
    const behind =
      random.below(2) === 0 ? furthestBehind(world, nodeProcess, partitionId) : undefined;
    transfer(world, nodeProcess, {
      partitionId,
      to: behind ?? oneOf(random, world.settings.nodeIds),
    });
  },

  forgetLeader(world, random) {
    const nodeProcess = someProcess(world, random);
    if (nodeProcess === undefined) return;
    const partitionId = somePartition(world, random);
    nodeProcess.clock.input(() => {
      if (
        nodeProcess.layers?.node.state !== 'running' ||
        !nodeProcess.layers.replicas.partitions.has(partitionId)
      )
        return;
      if (nodeProcess.node?.leaderOf(partitionId) === undefined) return;
      nodeProcess.node.forgetLeader(partitionId);
      world.coverage.leaderForgotten += 1;
    });
  },

  membership(world, random) {
    const partitionId = somePartition(world, random);
    const leader = leaderOf(world, partitionId);
    if (leader !== undefined) changeMembers(world, random, partitionId, leader);
  },

  checkpoint(world, random) {
    const partitionId = somePartition(world, random);
    const nodeProcess = leaderOrAny(world, random, partitionId);
    const retainingProcess = random.below(2) === 0 ? someProcess(world, random) : undefined;
    if (retainingProcess !== undefined)
      retainLogForAWhile(world, random, retainingProcess, partitionId);
    if (nodeProcess !== undefined) askForCheckpoint(world, nodeProcess, partitionId);
  },

  crashInMachine(world, random) {
    const work = oneOf(random, ['apply', 'restore', 'restore', 'snapshot'] as const);
    const stepsBefore = work === 'apply' ? random.below(20) : random.below(3);
    const kind = random.below(3) === 0 ? 'kill' : 'power';
    const pauseMs = downMs(world, random);
    const die = (nodeProcess: NodeProcess): void =>
      dieSoon(world, nodeProcess, { kind, pauseMs }, () => world.coverage[crashStates[work]]++);
    world.machineFaults.push({ work, fate: 'dies', stepsBefore, die });
  },

  machineFault(world, random) {
    const work = oneOf(random, ['apply', 'restore', 'snapshot', 'appliedIndex'] as const);
    const stepsBefore = random.below(work === 'apply' ? 20 : 3);
    world.machineFaults.push({ work, fate: 'fails', stepsBefore, die: () => {} });
  },

  /** One node is cut off and falls behind. When it is back, all hosts lose power at once. */
  blackout(world, random) {
    const { nodeIds } = world.settings;
    const isolatedId = oneOf(random, nodeIds);
    const others = nodeIds.filter((nodeId) => nodeId !== isolatedId);
    // The nodes that restart at once form a quorum only together with the node that was isolated.
    const lateCount = Math.floor((nodeIds.length - 1) / 2);
    const first = random.below(others.length);
    const late = Array.from({ length: lateCount }, (_, i) => others[(first + i) % others.length]);
    const isolatedMs = drawDurationMs(world, random);
    const lateMs = drawDurationMs(world, random);
    const partitionId = somePartition(world, random);
    setAllLinks(world, isolatedId, 'cut');
    world.time.setTimer(isolatedMs / 2, () => {
      const leader = leaderOf(world, partitionId);
      if (!world.isFinished && leader !== undefined) askForCheckpoint(world, leader, partitionId);
    });
    world.time.setTimer(isolatedMs, () => {
      setAllLinks(world, isolatedId, 'up');
      if (areFaultsSuppressed(world)) return;
      for (const host of world.hosts.values()) {
        const { nodeProcess, nodeId } = host;
        if (nodeProcess)
          restartProcess(
            world,
            nodeProcess,
            'power',
            late.includes(nodeId) ? lateMs : random.below(50),
          );
      }
    });
  },

  /** Flips a bit of a stored snapshot: while it is sent, while its node is down, or at any time. */
  rot(world, random) {
    const when = oneOf(random, ['sent', 'sent', 'down', 'any'] as const);
    if (when === 'sent') {
      poll(world, () => tryCorruptSnapshotInTransfer(world));
      return;
    }
    const host = hostToLose(world, random);
    if (host === undefined) return;
    if (when === 'down' && host.nodeProcess !== undefined)
      restartProcess(world, host.nodeProcess, 'kill', downMs(world, random));
    tryCorruptSnapshot(world, host);
  },

  duel: (world, random) => duel(world, random, oneOf(random, partitionIds(world))),
  comeback: (world, random) => comeback(world, random, oneOf(random, partitionIds(world))),
  divide: (world, random) => divide(world, random, oneOf(random, partitionIds(world))),
  lostWord: (world, random) => lostWord(world, random, oneOf(random, partitionIds(world))),
};

/** The coverage state that counts a crash in each phase of a write or a machine's work. */
const crashStates = {
  beforeWrite: 'crashBeforeWrite',
  beforeSync: 'crashBeforeSync',
  beforeAnswer: 'crashBeforeAnswer',
  apply: 'crashInApply',
  restore: 'crashInRestore',
  snapshot: 'crashInSnapshot',
} as const;

/**
 * Ends a process in the next step of the simulation, since the caller is still running inside that
 * process.
 */
function dieSoon(
  world: World,
  nodeProcess: NodeProcess,
  { kind, pauseMs }: { readonly kind: CrashKind; readonly pauseMs: number },
  onDeath: () => void,
): void {
  world.time.defer(() => {
    if (nodeProcess.host.nodeProcess !== nodeProcess) return;
    onDeath();
    restartProcess(world, nodeProcess, kind, world.isFinished ? 0 : pauseMs);
  });
}

/**
 * Acts as a reader of the log, which pins a part of it against compaction, then a smaller part, and
 * then nothing.
 */
function retainLogForAWhile(
  world: World,
  random: Random,
  nodeProcess: NodeProcess,
  partitionId: PartitionId,
): void {
  const forMs = drawDurationMs(world, random);
  const fraction = random.unit();
  const readCount = random.below(50);
  const attempt = (call: () => void): void => {
    if (nodeProcess.clock.isDead) return;
    nodeProcess.clock.input(() => {
      try {
        call();
      } catch (error) {
        checkIsKommanderError(world, error);
      }
    });
  };
  attempt(() => {
    const log = raftOf(nodeProcess, partitionId)?.log;
    if (nodeProcess.node === undefined || log === undefined) return;
    const length = log.lastIndex - log.compactedIndex;
    const fromIndex = log.compactedIndex + 1 + Math.floor(fraction * length);
    const hold = nodeProcess.node.retain(partitionId, fromIndex, 'a simulated reader');
    // A second reader is further ahead.
    const other = nodeProcess.node.retain(
      partitionId,
      fromIndex + readCount,
      'another simulated reader',
    );
    world.time.setTimer(forMs / 2, () => attempt(() => hold.moveTo(fromIndex + readCount)));
    world.time.setTimer(forMs, () => {
      attempt(() => other.release());
      attempt(() => hold.release());
    });
  });
}

/** Picks a random process, whose node may still be opening. */
function someProcess(world: World, random: Random): NodeProcess | undefined {
  const processes = [...world.hosts.values()].flatMap(({ nodeProcess }) => nodeProcess ?? []);
  if (processes.length === 0) return undefined;
  // Leaders are hit more often, because most rules concern them.
  if (random.below(2) === 0) return oneOf(random, processes);
  return leaderOf(world, somePartition(world, random)) ?? oneOf(random, processes);
}

function someHost(world: World, random: Random): Host {
  return hostOf(world, oneOf(random, world.settings.nodeIds));
}

/** The voter with the shortest matching log, which must catch up before it can take over. */
function furthestBehind(
  world: World,
  leader: NodeProcess,
  partitionId: PartitionId,
): NodeId | undefined {
  const raft = raftOf(leader, partitionId);
  if (raft === undefined) return undefined;
  const matchOf = (id: ReplicaId): number => raft.progress.get(id)?.matchIndex ?? 0;
  const others = raft.confState.voters.filter((id) => id !== raft.id);
  const [first] = others.sort((a, b) => matchOf(a) - matchOf(b));
  return first === undefined ? undefined : world.safety.nodeIdOf(first);
}

function leaderOrAny(
  world: World,
  random: Random,
  partitionId: PartitionId,
): NodeProcess | undefined {
  const leader = random.below(3) > 0 ? leaderOf(world, partitionId) : undefined;
  return leader ?? someProcess(world, random);
}

function downMs(world: World, random: Random): number {
  return random.below(oneOf(random, [20, 500, 4 * world.settings.electionMs]));
}

/** Draws a node; undefined if some partition would lose its quorum with that node's data. */
function hostToLose(world: World, random: Random): Host | undefined {
  const host = someHost(world, random);
  return isExpendable(world, host) ? host : undefined;
}

function disturbQuality(world: World, random: Random, quality: LinkQuality): void {
  const { nodeIds } = world.settings;
  const one = oneOf(random, nodeIds);
  const isOneOnly = random.below(2) === 0;
  const pairs = nodeIds.flatMap((from) =>
    nodeIds
      .filter((to) => from !== to && (!isOneOnly || from === one || to === one))
      .map((to) => [from, to] as const),
  );
  for (const [from, to] of pairs) world.network.setQuality(from, to, quality);
  world.time.setTimer(drawDurationMs(world, random), () => {
    for (const [from, to] of pairs) world.network.setQuality(from, to, world.baseQuality);
  });
}
