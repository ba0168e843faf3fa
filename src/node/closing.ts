// Closes a node: it accepts no new work, transfers its leaderships, finishes accepted writes within a time limit,
// answers the remaining callers, and releases its resources.

import { KommanderError } from '../base/errors.ts';
import type { Timer } from '../ports/clock.ts';
import { successors, transferLeadership } from '../raft/raft.ts';
import { Role } from '../raft/types.ts';
import { type Host, isCrowded, nowMs } from './host.ts';
import { failCalls } from './peers/calls.ts';
import { failCallers } from './replica/loop/failure.ts';
import { endSnapshotReceives } from './replica/snapshots/receiving.ts';
import { endSnapshotSends } from './replica/snapshots/sending.ts';
import { endSnapshotServes } from './replica/snapshots/serving.ts';
import type { Partition } from './replica/state/partition.ts';
import { flushLazyHardStates, writerIdle } from './replica/storage/writer.ts';
import { guard, markDirty } from './replica/turns.ts';
import { leaveProviders } from './services/metrics/open-telemetry.ts';

const pollMs = 5;
/** Transfers at a time. Thousands of elections at once would block the peers until they lose their own leaderships. */
export const transfersMax = 256;
/**
 * Time limit of each step: accepted writes, running state machines, the disk, and closing the store.
 */
const drainMsMax = 2_000;

/** Idempotent: further calls wait for the first one. */
export function closeHost(host: Host): Promise<void> {
  host.closing ??= close(host).finally(() => host.processHold?.cancel());
  return host.closing;
}

async function close(host: Host): Promise<void> {
  // Splits may add some meanwhile.
  const partitions = (): Partition[] => [...host.partitions.values()];
  if (host.state !== 'failed') {
    host.state = 'closing';
    // Transfer leadership first: other nodes keep forwarding writes to a leader, so the queue would never become
    // empty.
    await handLeadershipOver(host, partitions());
    await until(
      host,
      drainMsMax,
      () =>
        host.failure !== undefined ||
        ([...host.peerCalls.values()].every(({ wait }) => !wait.mayTakeEffect) &&
          partitions().every((p) => p.proposals.entries === 0)),
    );
  }
  // After this, the caller may close what the state machines use, so no more entries are applied.
  host.isDrained = true;
  await until(host, drainMsMax, () => !partitions().some((partition) => partition.applying.isBusy));
  await within(host, endSnapshots(host));
  await within(host, writeTheRest(host));
  host.stopTimer();
  leaveProviders(host);
  const closed = new KommanderError('the node was closed; a write may still commit elsewhere', {
    code: 'NODE_CLOSED',
    details: { nodeId: host.settings.nodeId },
  });
  const unwritten = new KommanderError('the node was closed; the call had no effect', {
    code: 'NODE_CLOSED',
    details: { nodeId: host.settings.nodeId },
    mayHaveCommitted: false,
  });
  // A node that has stopped stays silent, although calls of its peers have been answered since.
  if (host.failure !== undefined) host.outbox.clear();
  for (const partition of partitions()) failCallers(host, partition, closed, unwritten);
  failCalls(host);
  for (const wake of host.mapWork.sleepers) wake();
  host.state = 'closed';
  // Requests that a blocked disk has not stored were never acknowledged.
  host.writer.queue = [];
  await release(host);
}

/**
 * Ends transfers, which resume after the next start, and abandons snapshots that are being written.
 */
async function endSnapshots(host: Host): Promise<void> {
  endSnapshotSends(host);
  endSnapshotServes(host);
  const receiving = [...host.snapshots.receives.values()].map(
    ({ snapshots }) => snapshots.receiving,
  );
  endSnapshotReceives(host);
  await Promise.allSettled([...host.snapshots.work, ...receiving]);
}

async function writeTheRest(host: Host): Promise<void> {
  await writerIdle(host);
  if (host.state === 'closing') await flushLazyHardStates(host);
}

/** Closes all three, even if one fails. @throws the first error */
async function release(host: Host): Promise<void> {
  const outcomes = await Promise.allSettled([
    closeOf(host.discovery),
    closeOf(host.transport),
    closeStore(host),
  ]);
  for (const outcome of outcomes) if (outcome.status === 'rejected') throw outcome.reason;
}

/** Turns an exception of an adapter's `close` into a rejection. */
async function closeOf(closable: { close(): Promise<void> }): Promise<void> {
  await closable.close();
}

async function closeStore(host: Host): Promise<void> {
  if (await within(host, closeOf(host.wal))) return;
  throw new KommanderError(
    `the store did not close within ${drainMsMax} ms because its disk does not respond; end the process to release the store`,
    { code: 'WAL_FAILED', details: { timeoutMs: drainMsMax } },
  );
}

/** Resolves when other nodes lead these partitions, or after two election timeouts. */
export async function handLeadershipOver(
  host: Host,
  partitions: readonly Partition[],
): Promise<void> {
  const { tickMs, electionTicks } = host.settings;
  const led = (): Partition[] =>
    partitions.filter(
      (partition) =>
        partition.stopped === undefined &&
        partition.raft.role === Role.leader &&
        isVoterReachable(host, partition),
    );
  await until(host, 2 * tickMs * electionTicks, () => {
    const rest = led();
    let transferCount = rest.filter(({ raft }) => raft.transferee !== undefined).length;
    for (const partition of rest) {
      if (transferCount >= transfersMax) break;
      const [successor] = successors(partition.raft);
      if (successor === undefined || partition.raft.transferee !== undefined) continue;
      guard(host, partition, () => transferLeadership(partition.raft, successor));
      transferCount += 1;
      markDirty(host, partition);
    }
    return rest.length === 0 || host.failure !== undefined;
  });
}

/** Whether any voter could take over. The next heartbeat responses show which one is suitable. */
function isVoterReachable(host: Host, { raft }: Partition): boolean {
  return raft.confState.voters.some((id) => {
    const nodeId = host.nodeIds.get(id);
    return id !== raft.id && nodeId !== undefined && host.reachable.has(nodeId);
  });
}

/** Resolves when `isDone` returns true, or after `timeoutMs`. */
async function until(host: Host, timeoutMs: number, isDone: () => boolean): Promise<void> {
  const deadlineMs = nowMs(host) + timeoutMs;
  while (!isDone() && nowMs(host) < deadlineMs) {
    await new Promise<void>((resolve) => {
      // Each look goes over all partitions.
      host.settings.clock.setTimer(isCrowded(host) ? 5 * pollMs : pollMs, resolve);
    });
  }
}

/**
 * Waits for `work`, at most `drainMsMax`. @returns whether it finished in time. @throws the error of `work`
 */
async function within(host: Host, work: Promise<void>): Promise<boolean> {
  let timer: Timer | undefined;
  const isOver = new Promise<boolean>((resolve) => {
    timer = host.settings.clock.setTimer(drainMsMax, () => resolve(false));
  });
  try {
    return await Promise.race([work.then(() => true), isOver]);
  } finally {
    timer?.cancel();
  }
}
