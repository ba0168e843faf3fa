// The node's only timer. It drives the ticks of all partitions and expires deadlines.

import type { Timer } from '../ports/clock.ts';
import { tickBalance, tickGossip, tickMap, tickOwnEntry, tickTime } from './control/index.ts';
import type { Host } from './host.ts';
import { expireCalls, isConnected } from './peers/index.ts';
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
import {
  expireGrouped,
  followProviders,
  tickBackup,
  tickHealing,
  tickHistory,
} from './services/index.ts';
import { noteDuration, nowMs, renewSamplers } from './shared/index.ts';

/** If the timer is late by this many ticks, waiting input is processed before the tick. */
const lateTicks = 2;
/** Election timeouts after which a cluster that has not formed is reported. */
const formingElections = 5;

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

/** For a test that moves the clocks of all nodes ahead: this node has not been blocked. */
export function excuseLateness(host: Host, ms: number): void {
  host.node.timerDueMs += ms;
}

function tickAll(host: Host, latenessMs: number): void {
  host.node.tickCount += 1;
  noteDuration(host, 'timerDelay', latenessMs);
  renewSamplers(host);
  followProviders(host.services);
  tickTime(host.control);
  reportMissingMembers(host);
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
  tickHealing(host.services);
  tickBackup(host.services);
  expireGrouped(host.services);
  sweepPartitions(host.replicas);
  tickHistory(host.services, latenessMs);
}

/**
 * A majority is not enough to form a cluster: this tells an operator who started two of three nodes
 * what is missing.
 */
function reportMissingMembers({ node, settings, cluster, peers, observe }: Host): void {
  if (node.state !== 'forming' || node.tickCount !== formingElections * settings.electionTicks)
    return;
  const missing = cluster.roster.members
    .map(({ nodeId }) => nodeId)
    .filter((nodeId) => nodeId !== settings.nodeId && !isConnected(peers, nodeId));
  observe({ level: 'warn', name: 'cluster-waits-for-first-members', fields: { missing } });
}
