// A node that founds its cluster alone cannot tell a first start from a lost disk. If others have
// joined it, they still connect to its address, and their gossip stops it (`gossip/roster.ts`). So
// it listens for them before its first election. That is no guarantee, because they may be down or
// cut off: only the option `join` is sound.

import { sleep } from '../../../base/sleep.ts';
import type { Observer } from '../../../ports/observer.ts';
import type { Transport } from '../../../ports/transport.ts';
import { partitionOf, skipElectionTimeouts } from '../../replica/index.ts';
import type { NodeSettings } from '../../shared/index.ts';
import type { Control } from '../state/context.ts';

/** For the handshake and the first gossip, once a peer has connected. */
const greetingMs = 500;
/** The wait is counted in short pauses, so that a blocked event loop does not use it up. */
const pauseMs = 50;
/** A longer wait looks like a hang, so it is a warning. */
const quietMsMax = 5_000;

/** How long a former cluster may take to reach this node; 0 if the node does not wait for one. */
export function formerClusterMs(
  { mayHaveFormerCluster }: NodeSettings,
  transport: Transport,
): number {
  const reconnectMs = transport._reconnectMs;
  return reconnectMs === undefined || !mayHaveFormerCluster ? 0 : reconnectMs + greetingMs;
}

/** Says that the node waits, and why. */
export function logListening(observe: Observer, waitMs: number): void {
  const reason =
    "this node is alone with an empty log, so it waits in case it has lost its data and its former cluster calls; the wait follows from the transport's connectTimeoutMs and backoffMsMax";
  const level = waitMs > quietMsMax ? 'warn' : 'info';
  observe({ level, name: 'listening-for-former-cluster', fields: { waitMs, reason } });
}

/**
 * Resolves when this node may hold its first election, or has failed. It is part of the start, so
 * that the wait counts against no timeout of the program's calls.
 */
export async function listenForFormerCluster(control: Control): Promise<void> {
  const { settings, cluster, replicas, node } = control;
  const waitMs = formerClusterMs(settings, control.peers.transport);
  // A directory is new until its first election, however often the node was started or refused.
  const isNew = partitionOf(replicas, 0).raft.currentTerm === 0;
  if (waitMs === 0 || !isNew || cluster.roster.members.length > 1) return;
  logListening(control.observe, waitMs);
  for (let waitedMs = 0; waitedMs < waitMs && node.state === 'forming'; waitedMs += pauseMs)
    await sleep(settings.clock, pauseMs);
  skipElectionTimeouts(replicas);
}
