// Checks in the simulator that a cluster keeps working under gray failures: faults that never heal,
// but leave a quorum that can store and exchange entries. Such a check is a "trial": other faults
// are suppressed, so that progress can be judged.
//
// `degrade` waits until the cluster is healthy, and starts one of `faultStarters`. Then it writes
// to every partition in rounds, and each write must succeed within a bound. If the fault affects
// all nodes equally, a new leader would be no better, so the terms must not change either.

import { isKommanderError } from '../../../../base/errors.ts';
import { Lane } from '../../../../ports/transport.ts';
import type { PartitionId } from '../../../../ports/wal.ts';
import { pause } from '../../clients/clients.ts';
import type { degradedStates } from '../../plan/coverage.ts';
import { oneOf } from '../../plan/options.ts';
import { healthyLink, type LaneFault } from '../../platform/network.ts';
import type { Trial } from '../../records/trial.ts';
import { ViolationError } from '../../records/violation.ts';
import {
  leaderOf,
  type NodeProcess,
  openProcesses,
  partitionIds,
  raftOf,
  type World,
} from '../../world.ts';
import { steadyProcesses, type TrialContext, waitUntil } from './health.ts';

/** What may still be expected of the cluster under a fault. */
interface Degradation {
  /** The time that the fault may add to a write, and to the recovery from its onset. */
  readonly delayMs: number;
  /** The node through which writes need not succeed. */
  readonly victim?: NodeProcess;
  /** A write that has gone to a leader may stay unanswered, so it is repeated early. */
  readonly swallowsWrites?: boolean;
  /** The fault affects all nodes about equally, so no leader may change: the terms must stay. */
  readonly isUniform?: boolean;
}

/** Starts a fault. @param slowMs how slow things become: 1.5 to 8 election timeouts */
type FaultStarter = (world: World, context: TrialContext, slowMs: number) => Degradation;

/** Election timeouts that a write may take beyond the delay of the fault. */
const writeElections = 12;
/** Entries that a replica may lack before the clients pause. */
const backlogMax = 8;
/** Rounds of writes after which the trial counts as passed. */
const roundsMin = 4;

export async function degrade(world: World, context: TrialContext): Promise<void> {
  const { trial, random } = context;
  const { electionMs } = world.settings;
  world.network.heal(healthyLink);
  // Keeps the simulation running past its duration, until `roundsMin` rounds have passed.
  trial.isVerdictPending = true;
  throttleClients(world, trial);
  if (!(await waitUntil(world, { trial, elections: 60 }, () => isSettled(world)))) return;
  const fault = oneOf(random, Object.keys(faultStarters) as (keyof typeof faultStarters)[]);
  const slowMs = (1.5 + random.unit() * oneOf(random, [1, 6.5])) * electionMs;
  const termsBefore = termsOf(world);
  world.log.record('degraded', {}, { state: fault, slowMs });
  const degradation = faultStarters[fault](world, context, slowMs);
  // State machines that take a random, long time for a batch make one replica lag behind another,
  // which may justify a new leader. So the terms are checked only if batches are applied quickly.
  const mustKeepTerms =
    degradation.isUniform === true && 4 * world.settings.applyMsMax < electionMs;
  for (let round = 1; world.trial === trial; round++) {
    const ids = [0, ...partitionIds(world)];
    await Promise.all(
      ids.map((id) => expectWrite(world, context, { id, state: fault, ...degradation })),
    );
    if (mustKeepTerms && world.trial === trial && termsOf(world) !== termsBefore)
      throw new ViolationError(
        'Liveness: a leader gives way only to a node that is doing better',
        `under ${fault}, the terms went from ${termsBefore} to ${termsOf(world)}`,
      );
    if (round === roundsMin && world.trial === trial) {
      world.coverage[fault] += 1;
      trial.isVerdictPending = false;
    }
    await pause(world, random.below(4 * electionMs));
  }
}

/** Until the trial ends, pauses the clients whenever there is a backlog. */
export function throttleClients(world: World, trial: Trial): void {
  // The condition is never true, so `waitUntil` keeps polling.
  void waitUntil(world, { trial, elections: Number.POSITIVE_INFINITY }, () => {
    if (hasBacklog(world)) world.idleUntilMs = world.time.monotonicMs() + world.settings.electionMs;
    return false;
  });
}

/**
 * Whether a replica lags so far that the clients must pause. Otherwise their timeouts and retries
 * would overload a slow cluster permanently.
 */
function hasBacklog(world: World): boolean {
  return partitionIds(world).some((id) => {
    const lastIndex = raftOf(leaderOf(world, id), id)?.log.lastIndex ?? 0;
    const applied = openProcesses(world).map(
      (nodeProcess) => raftOf(nodeProcess, id)?.log.appliedIndex ?? 0,
    );
    return lastIndex - Math.min(...applied) > backlogMax;
  });
}

/**
 * Whether all nodes run without a backlog, and agree on a leader for each partition. No leadership
 * transfer may be under way, and no election timeout may still be lengthened (`electionScale`).
 */
function isSettled(world: World): boolean {
  const processes = steadyProcesses(world);
  if (processes.length < world.hosts.size || hasBacklog(world)) return false;
  return [0, ...partitionIds(world)].every((id) => {
    const leader = raftOf(leaderOf(world, id), id);
    if (leader === undefined || leader.transferee !== undefined) return false;
    return processes.every((nodeProcess) => {
      const raft = raftOf(nodeProcess, id);
      return raft?.leader === leader.id && raft.electionScale === 1;
    });
  });
}

function termsOf(world: World): string {
  return [0, ...partitionIds(world)]
    .map((id) =>
      Math.max(
        ...openProcesses(world).map((nodeProcess) => raftOf(nodeProcess, id)?.currentTerm ?? 0),
      ),
    )
    .join();
}

/**
 * Reports a violation unless a write to partition `id` succeeds within the bound. The write is a
 * checkpoint, which works with every state machine, and is retried if it fails. `state` is the
 * name of the fault.
 */
async function expectWrite(
  world: World,
  { trial, random }: TrialContext,
  { id, state, delayMs, victim, swallowsWrites }: Degradation & { id: PartitionId; state: string },
): Promise<void> {
  const { time, settings } = world;
  const nodeProcess = oneOf(
    random,
    openProcesses(world).filter((each) => each !== victim),
  );
  const applyMs = (backlogMax + 4 * settings.clients) * settings.applyMsMax;
  const boundMs = delayMs + applyMs + writeElections * settings.electionMs;
  const endMs = time.monotonicMs() + boundMs;
  let problem = 'no answer';
  let isWritten = false;
  const attempt = (): Promise<void> =>
    new Promise((resolve) =>
      nodeProcess.clock.input(() => {
        const written = nodeProcess.node?.checkpoint(id, { timeoutMs: Math.ceil(boundMs) });
        void written
          ?.then(
            () => (isWritten ||= time.monotonicMs() <= endMs),
            (error: unknown) => (problem = isKommanderError(error) ? error.message : problem),
          )
          .then(() => resolve());
      }),
    );
  while (time.monotonicMs() < endMs) {
    // An attempt that a leader has swallowed goes on beside the next one.
    await Promise.race([
      attempt(),
      ...(swallowsWrites ? [pause(world, 2 * settings.electionMs)] : []),
    ]);
    if (isWritten || world.trial !== trial) return;
    await pause(world, settings.electionMs / 4);
    if (isWritten) return;
  }
  if (world.trial !== trial) return;
  throw new ViolationError(
    'Liveness: while a quorum can store and exchange entries, however slowly, writes go on',
    `under ${state}, ${nodeProcess.host.nodeId} wrote nothing within ${Math.round(boundMs)} ms: ${problem}`,
    id,
  );
}

/** The faults. Each returns what may still be expected of the cluster under it. */
export const faultStarters: Readonly<Record<keyof typeof degradedStates, FaultStarter>> = {
  allDisksSlow(world, { trial, random }, slowMs) {
    // Each sync takes from `1 - spread` to 1 times `slowMs`. With a spread of 0.3, no disk is ever
    // twice as fast as another, so the fault still counts as affecting all nodes equally.
    const spread = oneOf(random, [0, 0.3, 1]);
    for (const nodeId of world.hosts.keys())
      trial.delays.set(nodeId, ({ sync }) => (sync ? slowMs * (1 - spread * random.unit()) : 0));
    return { delayMs: (16 + 2 * backlogRounds(world)) * slowMs, isUniform: spread < 1 };
  },

  pausedInTurn(world, context, slowMs) {
    const processes = openProcesses(world);
    for (const [at, nodeProcess] of processes.entries()) {
      const runMs = (processes.length - 1) * slowMs;
      keepPausing(world, context, nodeProcess, {
        firstMs: at * slowMs,
        next: () => [slowMs, runMs],
      });
    }
    return { delayMs: 6 * slowMs, swallowsWrites: true };
  },

  pausedTogether(world, context, slowMs) {
    const runMs = world.settings.electionMs / 2;
    // The pauses begin together but differ in length, as when hosts of different speeds run one
    // slow command.
    for (const nodeProcess of openProcesses(world)) {
      const savedMs = (context.random.unit() * slowMs) / 3;
      keepPausing(world, context, nodeProcess, {
        firstMs: 0,
        next: () => [slowMs - savedMs, runMs + savedMs],
      });
    }
    return { delayMs: 30 * slowMs, isUniform: true };
  },

  starved(world, context, slowMs) {
    const { random } = context;
    const { electionMs } = world.settings;
    const next = () => [random.unit() * slowMs, random.unit() * electionMs] as const;
    for (const nodeProcess of openProcesses(world))
      keepPausing(world, context, nodeProcess, { firstMs: 0, next });
    return { delayMs: 40 * slowMs };
  },

  /** The leader's frames vanish on one lane: `bulk` carries appends, and `control` heartbeats. */
  laneDead(world, { random, nodeProcess }) {
    const lane = oneOf(random, [Lane.bulk, Lane.bulk, Lane.control]);
    return breakLeaderLinks(world, nodeProcess, { kind: 'lost', lane });
  },

  largePacketsLost: (world, { nodeProcess }) =>
    breakLeaderLinks(world, nodeProcess, { kind: 'blocked' }),

  linksNarrow(world, _, slowMs) {
    const fault = {
      kind: 'narrow',
      frameMs: slowMs,
      partMs: world.settings.electionMs / 2,
    } as const;
    for (const [from, to] of allPairs(world)) world.network.setLaneFault(from, to, fault);
    return {
      delayMs: 4 * (backlogMax * world.settings.partitions + world.settings.clients) * slowMs,
      isUniform: true,
    };
  },

  linksLong(world, _, slowMs) {
    const quality = { ...healthyLink, delayMs: slowMs / 2 };
    for (const [from, to] of allPairs(world)) world.network.setQuality(from, to, quality);
    return { delayMs: (40 + 2 * backlogRounds(world)) * slowMs };
  },
};

/**
 * The rounds of replication that clear a backlog. With a small window of in-flight appends, the
 * waiting entries of all clients may need a round trip and a sync each.
 */
function backlogRounds({ settings: { clients, nodeSettings } }: World): number {
  return (backlogMax + 2 * clients) / (nodeSettings.inflightMessagesMax ?? 1);
}

/** @param next gives the length of each pause, and of the run that follows it */
function keepPausing(
  world: World,
  { trial }: TrialContext,
  nodeProcess: NodeProcess,
  { firstMs, next }: { firstMs: number; next: () => readonly [number, number] },
): void {
  const stop = (): void => {
    if (world.trial !== trial) return;
    const [pauseMs, runMs] = next();
    nodeProcess.clock.pause();
    world.time.setTimer(pauseMs, () => {
      world.activeProcesses.add(nodeProcess);
      nodeProcess.clock.resume();
      world.time.setTimer(runMs, stop);
    });
  };
  world.time.setTimer(firstMs, stop);
}

/** Gives a fault to all links from the leader of the first partition, or else from `other`. */
function breakLeaderLinks(world: World, other: NodeProcess, fault: LaneFault): Degradation {
  const nodeProcess = leaderOf(world, partitionIds(world)[0] ?? 0) ?? other;
  for (const [from, to] of allPairs(world))
    if (from === nodeProcess.host.nodeId) world.network.setLaneFault(from, to, fault);
  return { delayMs: 0, victim: nodeProcess, swallowsWrites: true };
}

function allPairs({ settings: { nodeIds } }: World): (readonly [string, string])[] {
  return nodeIds.flatMap((from) =>
    nodeIds.flatMap((to) => (to === from ? [] : [[from, to] as const])),
  );
}
