// The node's only timer. It drives the ticks of all partitions and expires deadlines.

import type { Timer } from '../ports/clock.ts';
import { tickBalance } from './control/balance/balancer.ts';
import { tickGossip } from './control/gossip/upkeep.ts';
import { tickOwnEntry } from './control/joining/own-entry.ts';
import { tickMap } from './control/partitions/upkeep.ts';
import { tickTime } from './control/time/agreement.ts';
import type { Host } from './host.ts';
import { expireCalls } from './peers/calls.ts';
import { tickLedgers } from './replica/ledger/expiry.ts';
import { sweepPartitions } from './replica/loop/partition-ticks.ts';
import { tickCores, tickUpkeep } from './replica/loop/tick.ts';
import { checkVoters } from './replica/membership/two-voters.ts';
import { tickMemory } from './replica/memory/measuring.ts';
import { askForSizes } from './replica/snapshots/quota.ts';
import { retryWrite } from './replica/storage/writer.ts';
import { tickHistory } from './services/diagnosis/history.ts';
import { followProviders } from './services/metrics/open-telemetry.ts';
import { nowMs } from './shared/context.ts';
import { noteDuration, renewSamplers } from './shared/telemetry/probes.ts';

/** If the timer is late by this many ticks, waiting input is processed before the tick. */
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
  tickGossip(host.control);
  tickOwnEntry(host.control);
  tickMap(host.control);
  checkVoters(host.replicas);
  tickBalance(host.control, latenessMs);
  tickLedgers(host.replicas);
  if (tickMemory(host.replicas)) askForSizes(host.replicas);
  expireCalls(host.peers);
  retryWrite(host.replicas);
  if (host.node.state === 'running' || host.node.state === 'closing') {
    tickCores(host.replicas);
    tickUpkeep(host.replicas, latenessMs);
  }
  sweepPartitions(host.replicas);
  tickHistory(host.services, latenessMs);
}
