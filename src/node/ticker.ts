// The node's only timer. It drives the ticks of all partitions and expires deadlines. It also detects three
// conditions in which a leader makes no progress although it still sends heartbeats: a blocked event loop, a disk
// that does not respond, and a full disk.

import type { Timer } from '../ports/clock.ts';
import { stepDown, successors, transferLeadership } from '../raft/raft.ts';
import { Role } from '../raft/types.ts';
import { tickBalance } from './control/balance/balancer.ts';
import { repeatGenesis, tellSynced } from './control/formation/genesis-message.ts';
import { tickMap } from './control/map/upkeep.ts';
import { tickRoster } from './control/roster/upkeep.ts';
import { tickTime } from './control/time/agreement.ts';
import type { Host } from './host.ts';
import { expireCalls } from './peers/calls.ts';
import { tickComparisons } from './replica/comparison/schedule.ts';
import { tickSurveys } from './replica/lag/surveys.ts';
import { tickLedgers } from './replica/ledger/expiry.ts';
import { sweepPartitions, tickPartitions } from './replica/loop/partition-ticks.ts';
import { observeMassEvent, sumUpMassEvents } from './replica/mass-events.ts';
import { checkVoters } from './replica/membership/two-voters.ts';
import { tickMemory } from './replica/memory/measuring.ts';
import { proposeDueCheckpoints } from './replica/snapshots/checkpoints.ts';
import { askForSizes } from './replica/snapshots/quota.ts';
import { tickSnapshotReceives } from './replica/snapshots/receiving.ts';
import { compactBehindFollowers } from './replica/snapshots/retention.ts';
import { tickSnapshotSends } from './replica/snapshots/sending.ts';
import { tickSnapshotServes } from './replica/snapshots/serving.ts';
import type { Partition } from './replica/state/partition.ts';
import { flushLazyHardStates, retryWrite } from './replica/storage/writer.ts';
import { releaseOverdue } from './replica/ticks/pacing.ts';
import { reviewLinks, sendPulses } from './replica/ticks/pulses.ts';
import { guard, markDirty } from './replica/turns.ts';
import { tickHistory } from './services/diagnosis/history.ts';
import { followProviders } from './services/metrics/open-telemetry.ts';
import { nowMs } from './shared/context.ts';
import { noteDuration, renewSamplers } from './shared/telemetry/probes.ts';

/** Ticks between two writes of commit indexes that wait for an idle disk. */
const lazyFlushTicks = 20;
/** From this lateness on, in ticks, waiting input is processed before the tick. */
const lateTicks = 2;

/** A disk stall, and the partitions whose leadership transfer was already logged during it. */
interface DiskStall {
  /** When the pending write started, on the monotonic clock. */
  sinceMs: number | undefined;
  readonly reported: Set<Partition>;
  /** Transfer attempts of each partition since the disk became full. */
  readonly offers: Map<Partition, number>;
}

/** Starts the timer, which runs until `host.stopTimer` is called. */
export function startTimer(host: Host): void {
  const { clock, tickMs } = host.settings;
  const stall: DiskStall = { sinceMs: undefined, reported: new Set(), offers: new Map() };
  let timer: Timer | undefined;
  let isStopped = false;
  const arm = (): void => {
    host.node.timerDueMs = nowMs(host) + tickMs;
    timer = clock.setTimer(tickMs, fire);
  };
  const fire = (): void => {
    const latenessMs = nowMs(host) - host.node.timerDueMs;
    host.node.timerLatenessMsMax = Math.max(host.node.timerLatenessMsMax, latenessMs);
    if (latenessMs < lateTicks * tickMs) {
      beat(Math.max(0, latenessMs));
      return;
    }
    // While this process was blocked, messages from peers have accumulated in its sockets. Let the event loop read
    // them first, which takes two turns: otherwise an election could start although the leader is alive.
    host.observe({ level: 'warn', name: 'timer-late', fields: { latenessMs } });
    clock.defer(() => clock.defer(() => beat(latenessMs)));
  };
  const beat = (latenessMs: number): void => {
    if (isStopped) return;
    tickAll(host, stall, latenessMs);
    if (!isStopped) arm();
  };
  host.stopTimer = () => {
    isStopped = true;
    timer?.cancel();
  };
  arm();
}

function tickAll(host: Host, stall: DiskStall, latenessMs: number): void {
  host.node.tickCount += 1;
  noteDuration(host, 'timerDelay', latenessMs);
  renewSamplers(host);
  followProviders(host.services);
  tickTime(host.control);
  repeatGenesis(host.control);
  tickRoster(host.control);
  tickMap(host.control);
  checkVoters(host.replicas);
  tickBalance(host.control, latenessMs);
  tickLedgers(host.replicas);
  if (tickMemory(host.replicas)) askForSizes(host.replicas);
  expireCalls(host.peers);
  retryWrite(host.replicas);
  if (host.node.state === 'running' || host.node.state === 'closing') {
    reviewLinks(host.replicas);
    releaseOverdue(host.replicas);
    tickSurveys(host.replicas);
    tickPartitions(host.replicas);
    sendPulses(host.replicas);
    if (host.node.tickCount % host.settings.electionTicks === 0) {
      tellSynced(host.control);
      sumUpMassEvents(host.replicas);
      compactBehindFollowers(host.replicas);
    }
    tickSnapshotSends(host.replicas);
    tickSnapshotServes(host.replicas);
    tickSnapshotReceives(host.replicas);
    proposeDueCheckpoints(host.replicas);
    tickComparisons(host.replicas);
    yieldIfStalled(host, stall, latenessMs);
    transferWhileFull(host, stall.offers);
    if (host.node.tickCount % lazyFlushTicks === 0) void flushLazyHardStates(host.replicas);
  }
  sweepPartitions(host.replicas);
  tickHistory(host.services, latenessMs);
}

/**
 * Gives up the leadership when this node makes no progress, even though its heartbeats still arrive (hazards 14 and
 * 26).
 */
function yieldIfStalled(host: Host, stall: DiskStall, latenessMs: number): void {
  const { electionMs } = host.settings;
  const { busySinceMs } = host.replicas.writer;
  const stalledMs = busySinceMs === undefined ? 0 : nowMs(host) - busySinceMs;
  if (latenessMs < electionMs && stalledMs < electionMs) return;
  if (stall.sinceMs !== busySinceMs) {
    stall.sinceMs = busySinceMs;
    stall.reported.clear();
  }
  for (const partition of host.replicas.partitions.values()) {
    if (partition.stopped !== undefined) continue;
    if (partition.raft.role !== Role.leader || isAlone(partition)) continue;
    const isLost = latenessMs >= electionMs || stalledMs >= 2 * electionMs;
    // A stall of the disk is seen at every tick but logged once. Every late timer is a new stall.
    if (latenessMs >= electionMs || !stall.reported.has(partition)) {
      stall.reported.add(partition);
      observeMassEvent(host.replicas, {
        level: 'warn',
        name: 'leadership-given-away',
        fields: { partitionId: partition.id, latenessMs, stalledMs },
      });
    }
    guard(host.replicas, partition, () => {
      const [successor] = successors(partition.raft);
      if (isLost || successor === undefined) stepDown(partition.raft);
      else if (partition.raft.transferee === undefined) {
        transferLeadership(partition.raft, successor);
      }
    });
    markDirty(host.replicas, partition);
  }
}

/**
 * A leader with a full disk still serves reads, so it stays until another node takes over. It does not know which of
 * them have room, so it tries one after the other; a node whose disk is full too does not respond.
 */
function transferWhileFull(host: Host, offers: Map<Partition, number>): void {
  const { full } = host.replicas.writer;
  if (full === undefined) {
    offers.clear();
    return;
  }
  const fullMs = nowMs(host) - full.sinceMs;
  if (fullMs < host.settings.electionMs) return;
  for (const partition of host.replicas.partitions.values()) {
    if (partition.stopped !== undefined || partition.raft.role !== Role.leader) continue;
    if (partition.raft.transferee !== undefined) continue;
    const candidates = successors(partition.raft);
    const offerCount = offers.get(partition) ?? 0;
    const successor = candidates[offerCount % candidates.length];
    if (successor === undefined) continue;
    if (offerCount === 0) {
      observeMassEvent(host.replicas, {
        level: 'warn',
        name: 'leadership-given-away',
        fields: { partitionId: partition.id, fullMs },
      });
    }
    offers.set(partition, offerCount + 1);
    guard(host.replicas, partition, () => transferLeadership(partition.raft, successor));
    markDirty(host.replicas, partition);
  }
}

/** Without other voters, stepping down would only add an election to the interruption. */
function isAlone({ raft }: Partition): boolean {
  const { voters, votersOutgoing } = raft.confState;
  return voters.length === 1 && votersOutgoing.length === 0;
}
