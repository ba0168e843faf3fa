// The node's only timer. It drives the ticks of all partitions and expires deadlines.

import type { Timer } from '../ports/clock.ts';
import { tickBalance } from './control/balance/balancer.ts';
import { repeatGenesis, tellSynced } from './control/gossip/sending.ts';
import { tickRoster } from './control/gossip/upkeep.ts';
import { tickMap } from './control/partitions/upkeep.ts';
import { tickTime } from './control/time/agreement.ts';
import type { Host } from './host.ts';
import { expireCalls } from './peers/calls.ts';
import { tickComparisons } from './replica/comparison/schedule.ts';
import { tickSurveys } from './replica/lag/surveys.ts';
import { transferWhileFull, yieldIfStalled } from './replica/leadership/giving-up.ts';
import { tickLedgers } from './replica/ledger/expiry.ts';
import { sweepPartitions, tickPartitions } from './replica/loop/partition-ticks.ts';
import { sumUpMassEvents } from './replica/mass-events.ts';
import { checkVoters } from './replica/membership/two-voters.ts';
import { tickMemory } from './replica/memory/measuring.ts';
import { proposeDueCheckpoints } from './replica/snapshots/checkpoints.ts';
import { askForSizes } from './replica/snapshots/quota.ts';
import { tickSnapshotReceives } from './replica/snapshots/receiving.ts';
import { compactBehindFollowers } from './replica/snapshots/retention.ts';
import { tickSnapshotSends } from './replica/snapshots/sending.ts';
import { tickSnapshotServes } from './replica/snapshots/serving.ts';
import { flushLazyHardStates, retryWrite } from './replica/storage/writer.ts';
import { releaseOverdue } from './replica/ticks/pacing.ts';
import { reviewExchanges, sendPulses } from './replica/ticks/pulses.ts';
import { tickHistory } from './services/diagnosis/history.ts';
import { followProviders } from './services/metrics/open-telemetry.ts';
import { nowMs } from './shared/context.ts';
import { noteDuration, renewSamplers } from './shared/telemetry/probes.ts';

/** Ticks between two writes of commit indexes that wait for an idle disk. */
const lazyFlushTicks = 20;
/** From this lateness on, in ticks, waiting input is processed before the tick. */
const lateTicks = 2;

/** Starts the timer, which runs until `host.stopTimer` is called. */
export function startTimer(host: Host): void {
  const { clock, tickMs } = host.settings;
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
    tickAll(host, latenessMs);
    if (!isStopped) arm();
  };
  host.stopTimer = () => {
    isStopped = true;
    timer?.cancel();
  };
  arm();
}

function tickAll(host: Host, latenessMs: number): void {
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
    reviewExchanges(host.replicas);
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
    yieldIfStalled(host.replicas, latenessMs);
    transferWhileFull(host.replicas);
    if (host.node.tickCount % lazyFlushTicks === 0) void flushLazyHardStates(host.replicas);
  }
  sweepPartitions(host.replicas);
  tickHistory(host.services, latenessMs);
}
