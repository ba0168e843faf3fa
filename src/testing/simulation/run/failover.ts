// Checks that a healthy, connected majority has a leader within a few configured election timeouts,
// whatever happened before. The history is the run's planned faults, and then periods in which the
// whole cluster is slow. After each period the leaders must be back in time, and also after one
// further fault, which strikes a leader before the nodes could forget the history. Last, such
// a fault strikes a candidate.

import type { Random } from '../../../base/random.ts';
import { Lane } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { isVoter } from '../../../raft/membership.ts';
import { Role } from '../../../raft/types.ts';
import {
  askForCheckpoint,
  pairsBetween,
  setAllLinks,
  setLinks,
  somePartition,
  transfer,
} from '../faults/interventions.ts';
import { atNextFaultPoint } from '../faults/moments.ts';
import { faultStarters, throttleClients } from '../faults/trials/degraded.ts';
import { hasQuorumAmong, stayingProcesses, steadyProcesses } from '../faults/trials/health.ts';
import { beginTrial } from '../faults/trials/trials.ts';
import type { FaultKind } from '../plan/fault-kinds.ts';
import { anyOf, oneOf, randomStreamOf } from '../plan/options.ts';
import { healthyLink } from '../platform/network.ts';
import { endProcess, restartProcess } from '../processes/node-processes.ts';
import type { Trial } from '../records/trial.ts';
import { ViolationError } from '../records/violation.ts';
import {
  leaderOf,
  type NodeProcess,
  openProcesses,
  partitionIds,
  raftOf,
  type World,
} from '../world.ts';
import { run } from './end-of-faults.ts';

/** Configured election timeouts for which a healthy majority may be without a leader. */
const failoverElections = 10;
/**
 * A node that falls silent within so many timeouts of a stall may be stalled itself, and may be
 * waited for.
 */
const afterStallElections = 3;
/** A partition that has had no healthy majority for so many timeouts is not judged. */
const patienceElections = 40;
/** Bounds of the time from a campaign to the loss of its candidate. A vote takes about the last. */
const strikeDelaysMs = [0, 0.5, 3];

/** A fault of one node that lasts. It is started again and again, so that nothing else ends it. */
interface Loss {
  /** The node's connections stay open, as those of a stalled node do. */
  readonly isSilent?: true;
  /** The node runs on without a quorum, and must notice that. */
  readonly isCutOff?: true;
  /** The node's heartbeats still arrive, so it must give way itself, to voters that it can ask. */
  readonly mustGiveWay?: true;
  start(world: World, victim: NodeProcess, trial: Trial): void;
}

const losses: Readonly<Record<string, Loss>> = {
  killed: { start: (world, victim) => endProcess(world, victim, 'kill') },
  withoutPower: { isSilent: true, start: (world, victim) => endProcess(world, victim, 'power') },
  paused: { isSilent: true, start: (_, { clock }) => clock.pause() },
  cut: { isCutOff: true, start: (world, { host }) => setAllLinks(world, host.nodeId, 'cut') },
  silent: {
    isSilent: true,
    isCutOff: true,
    start: (world, { host }) => setAllLinks(world, host.nodeId, 'silent'),
  },
  deaf: {
    isSilent: true,
    isCutOff: true,
    start(world, { host: { nodeId } }) {
      const inbound = pairsBetween(world, [nodeId]).filter(([, to]) => to === nodeId);
      setLinks(world, inbound, 'silent');
    },
  },
  diskHung: {
    isSilent: true,
    mustGiveWay: true,
    start: (_, { host }, trial) => trial.delays.set(host.nodeId, () => Infinity),
  },
  entriesLost: {
    isSilent: true,
    mustGiveWay: true,
    start(world, { host: { nodeId } }) {
      for (const to of world.hosts.keys())
        world.network.setLaneFault(nodeId, to, { kind: 'lost', lane: Lane.bulk });
    },
  },
};

/** @throws ViolationError */
export async function expectFailover(world: World): Promise<void> {
  const random = randomStreamOf(world.settings.seed, 'failover');
  world.baseQuality = healthyLink;
  for (let count = random.below(3); count > 0; count--) await slowDown(world, random);
  await loseNode(world, random, Role.leader);
  await loseNode(world, random, Role.candidate);
}

/** Ends all faults, and then gives a lasting one to a node that has `role` in some partition. */
async function loseNode(world: World, random: Random, role: Role): Promise<void> {
  const { electionMs } = world.settings;
  const trial = beginQuietTrial(world);
  await expectLeaders(world, 'the end of all faults');
  const name = oneOf(random, Object.keys(losses));
  const loss = losses[name] as Loss;
  // Partitions fall asleep in some runs.
  if (random.below(2) === 0) world.idleUntilMs = world.time.monotonicMs() + 6 * electionMs;
  if (!(await becomesHealthy(world))) return;
  await run(world, (random.unit() + (loss.isSilent ? afterStallElections : 0)) * electionMs);
  const partitionId = somePartition(world, random);
  const leader = leaderOf(world, partitionId);
  if (leader === undefined) return;
  const strike = (victim: NodeProcess): NodeProcess => {
    // A candidate may just have won or lost.
    const lostRole = raftOf(victim, partitionId)?.role ?? role;
    world.log.record(`${lostRole}-lost`, { nodeId: victim.host.nodeId }, { how: name });
    loss.start(world, victim, trial);
    // Only a write shows a leader that its disk hangs, or that its entries are lost.
    if (loss.mustGiveWay) {
      for (const id of [0, ...partitionIds(world)]) askForCheckpoint(world, victim, id);
    }
    return victim;
  };
  if (role === Role.candidate) causeElection(world, random, { leader, partitionId });
  const victim =
    role === Role.leader
      ? strike(leader)
      : await strikeCandidate(world, random, { partitionId, strike });
  if (victim === undefined) return;
  const renew = (): void => loss.start(world, victim, trial);
  const history = `the ${role} ${victim.host.nodeId} was lost (${name})`;
  await expectLeaders(world, history, { ...loss, victim, renew });
}

/** By a transfer, which has no pre-vote, or by a restart of the leader. */
function causeElection(
  world: World,
  random: Random,
  { leader, partitionId }: { readonly leader: NodeProcess; readonly partitionId: PartitionId },
): void {
  const others = openProcesses(world).filter(
    (each) => each !== leader && canLead(each, partitionId),
  );
  const to = anyOf(random, others)?.host.nodeId;
  if (to !== undefined && random.below(2) === 0) transfer(world, leader, { partitionId, to });
  else restartProcess(world, leader, 'kill', 0);
}

/** Strikes the partition's next candidate, before or after its requests have left. */
async function strikeCandidate(
  world: World,
  random: Random,
  {
    partitionId,
    strike,
  }: { readonly partitionId: PartitionId; readonly strike: (victim: NodeProcess) => NodeProcess },
): Promise<NodeProcess | undefined> {
  const { electionMs } = world.settings;
  let victim: NodeProcess | undefined;
  atNextFaultPoint(world, { faultPoint: 'campaigning', partitionId }, (nodeId) => {
    if (nodeId === undefined) return;
    world.time.setTimer(random.unit() * oneOf(random, strikeDelaysMs), () => {
      const candidate = world.hosts.get(nodeId)?.nodeProcess;
      victim = candidate && strike(candidate);
    });
  });
  for (let count = 0; count < 4 * failoverElections && victim === undefined; count++)
    await run(world, electionMs / 4);
  // Until the requests have arrived, the former leader would count as the new one.
  await run(world, electionMs / 4);
  return victim;
}

/** Ends all faults but `allowed`, and keeps the clients from overloading the cluster. */
export function beginQuietTrial(world: World, allowed: readonly FaultKind[] = []): Trial {
  const trial = beginTrial(world, allowed);
  throttleClients(world, trial);
  return trial;
}

/** A period in which all disks, processes or links are slow, often with an election in it. */
async function slowDown(world: World, random: Random): Promise<void> {
  const trial = beginQuietTrial(world);
  const nodeProcess = anyOf(random, openProcesses(world));
  if (nodeProcess === undefined) return;
  const fault = oneOf(random, Object.keys(faultStarters) as (keyof typeof faultStarters)[]);
  const slowMs = (1 + random.unit() * oneOf(random, [3, 11])) * world.settings.electionMs;
  world.log.record('degraded', {}, { state: fault, slowMs });
  faultStarters[fault](world, { trial, random, nodeProcess }, slowMs);
  await run(world, random.unit() * 2 * slowMs);
  const leader = leaderOf(world, somePartition(world, random));
  if (leader !== undefined && random.below(2) === 0)
    restartProcess(world, leader, 'kill', random.unit() * slowMs);
  await run(world, random.unit() * 3 * slowMs);
  if (fault !== 'linksLong') return;
  // A link is not quick before the frames that are under way have arrived.
  beginQuietTrial(world);
  await run(world, slowMs / 2);
}

/** Waits for the slow writes that are still running, and for lost connections. */
export async function becomesHealthy(world: World): Promise<boolean> {
  // A slow write that has only just begun looks like a quick one.
  await run(world, world.settings.electionMs / 2);
  for (let count = 0; count < 4 * patienceElections; count++) {
    if (healthyProcesses(world, undefined).length > 0) return true;
    await run(world, world.settings.electionMs / 4);
  }
  return false;
}

/**
 * Lets time pass until every partition with a healthy majority has a leader other than the victim.
 * @throws ViolationError
 */
async function expectLeaders(
  world: World,
  history: string,
  loss?: Loss & { readonly victim: NodeProcess; renew(): void },
): Promise<void> {
  const { electionMs } = world.settings;
  const waitedPolls = new Map<PartitionId, number>();
  const ledIds = new Set<PartitionId>();
  for (let count = 0; count < 4 * patienceElections; count++) {
    loss?.renew();
    // The victim may still have a dead connection to a node that has lost its power before.
    const isInReach = (each: NodeProcess): boolean =>
      !loss?.mustGiveWay || hears(loss.victim, each) || steadyProcesses(world).includes(each);
    const healthy = healthyProcesses(world, loss?.victim).filter(isInReach);
    const waitingIds = [0, ...partitionIds(world)].filter((id) => !ledIds.has(id));
    if (waitingIds.length === 0) return;
    for (const id of waitingIds) {
      const problem = leaderProblem(world, id, loss);
      if (problem === undefined) ledIds.add(id);
      const ableProcesses = healthy.filter((each) => canLead(each, id));
      const isDue = problem !== undefined && hasQuorumAmong(world, ableProcesses, id);
      const polls = isDue ? (waitedPolls.get(id) ?? 0) + 1 : 0;
      waitedPolls.set(id, polls);
      if (polls <= 4 * failoverElections) continue;
      throw new ViolationError(
        'Liveness: a healthy majority has a leader within a few election timeouts',
        `after ${history}, ${problem} for ${failoverElections} timeouts of ${electionMs} ms`,
        id,
      );
    }
    await run(world, electionMs / 4);
  }
}

function leaderProblem(
  world: World,
  partitionId: PartitionId,
  loss: (Loss & { readonly victim: NodeProcess }) | undefined,
): string | undefined {
  const leader = leaderOf(world, partitionId);
  if (leader === undefined) return 'there was no leader';
  const isVictimLeading = raftOf(loss?.victim, partitionId)?.role === Role.leader;
  if (leader === loss?.victim || (loss?.isCutOff && isVictimLeading))
    return 'it was still a leader';
  return undefined;
}

/** The members other than the victim, provided that they are well and all hear each other. */
export function healthyProcesses(world: World, victim: NodeProcess | undefined): NodeProcess[] {
  const running = stayingProcesses(world).filter((each) => each !== victim);
  // A member that waits for its readmission is heard by nobody.
  const heard = running.filter((each) => running.some((other) => hears(other, each)));
  const isHealthy = (each: NodeProcess): boolean =>
    isWell(world, each) && heard.every((other) => other === each || hears(each, other));
  return heard.every(isHealthy) ? heard : [];
}

function hears({ layers }: NodeProcess, { host }: NodeProcess): boolean {
  return layers?.replicas.quiescence.pulseExchanges.get(host.replicaId)?.state === 'up';
}

/** Whether the process runs, and its disk is neither full nor busy with a slow write. */
function isWell({ settings }: World, { layers, clock }: NodeProcess): boolean {
  if (layers === undefined || clock.isPaused) return false;
  const { busySinceMs = Number.POSITIVE_INFINITY, fullSinceMs } = layers.replicas.writer;
  return fullSinceMs === undefined && clock.monotonicMs() - busySinceMs < settings.electionMs / 2;
}

/** A replica must know that it is a voter, and have applied all changes of the members. */
function canLead({ layers }: NodeProcess, partitionId: PartitionId): boolean {
  const partition = layers?.replicas.partitions.get(partitionId);
  if (partition === undefined || partition.stopError !== undefined) return false;
  const { confState, id, log } = partition.raft;
  return isVoter(confState, id) && log.appliedIndex === log.commitIndex;
}
