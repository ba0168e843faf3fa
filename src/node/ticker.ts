// The node's only timer. It drives the ticks of all partitions and expires deadlines.

import type { Timer } from '../ports/clock.ts';
import { tickBalance, tickGossip, tickMap, tickOwnEntry, tickTime } from './control/index.ts';
import type { Host } from './host.ts';
import { expireCalls } from './peers/index.ts';
import {
  askForSizes,
  checkVoters,
  retryWrite,
  sweepPartitions,
  tickCores,
  tickLedgers,
  tickMemory,
  tickUpkeep,
} from './replica/index.ts';
import { followProviders, tickHistory } from './services/index.ts';
import { noteDuration, nowMs, renewSamplers } from './shared/index.ts';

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
    // While this process was blocked, messages from peers have accumulated in its sockets. Let the
    // event loop read them first, which takes two turns: otherwise an election could start although
    // the leader is alive.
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
