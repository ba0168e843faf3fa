// Closes a node: it accepts no new work, transfers its leaderships, finishes accepted writes within
// a time limit, stores the states of its typed machines, answers the remaining callers, and closes
// its adapters.

import { KommanderError } from '../base/errors.ts';
import type { Timer } from '../ports/clock.ts';
import type { Host } from './host.ts';
import { closeStores } from './own-stores.ts';
import { endPauses, failCalls } from './peers/index.ts';
import { storeMachines } from './replays.ts';
import type { Partition } from './replica/index.ts';
import {
  drainWriter,
  dropQueuedRequests,
  endSnapshots,
  enqueueCommit,
  exchangeLastOutcomes,
  failCallers,
  handLeadershipOver,
  isApplierBusy,
  partitionOf,
  until,
} from './replica/index.ts';
import { flushBackup, leaveProviders, sendAllGathered, stopShipper } from './services/index.ts';
import { enterState } from './shared/index.ts';

/** The time limit of each step: accepted writes, snapshots, state machines, the disk, the store. */
const drainMsMax = 2_000;

/** Idempotent: further calls wait for the first one. */
export function closeHost(host: Host): Promise<void> {
  host.closing ??= close(host).finally(() => host.processHold?.cancel());
  return host.closing;
}

async function close(host: Host): Promise<void> {
  // Splits may add partitions while the node closes.
  const partitions = (): Partition[] => [...host.replicas.partitions.values()];
  const flushing = flushBackup(host.services);
  if (flushing !== undefined) await within(host, flushing);
  stopShipper(host.services);
  sendAllGathered(host.services);
  if (host.node.state !== 'failed') {
    const exchanging = exchangeLastOutcomes(host.replicas);
    enterState(host.node, 'closing');
    // Transfer leadership first: other nodes keep forwarding writes to a leader, so the queue would
    // never become empty.
    await handLeadershipOver(host.replicas, partitions());
    await until(
      host.replicas,
      drainMsMax,
      () =>
        host.node.failure !== undefined ||
        ([...host.peers.calls.values()].every(({ wait }) => !wait.mayTakeEffect) &&
          partitions().every((p) => p.proposals.entries === 0)),
    );
    if (exchanging !== undefined) await exchanging;
  }
  const drained = Promise.withResolvers<void>();
  if (host.node.state === 'closing') await within(host, storeMachines(host, drained.promise));
  // After this, the caller may close what the state machines use, so no more entries are applied.
  host.node.isDrained = true;
  drained.resolve();
  await until(
    host.replicas,
    drainMsMax,
    () => !partitions().some((partition) => isApplierBusy(partition.applying)),
  );
  await within(host, endSnapshots(host.replicas));
  await within(host, drainWriter(host.replicas));
  host.stopTimer();
  leaveProviders(host.services);
  const closed = new KommanderError('the node was closed; a write may still commit elsewhere', {
    code: 'NODE_CLOSED',
    details: { nodeId: host.settings.nodeId },
  });
  const unwritten = new KommanderError('the node was closed; the call had no effect', {
    code: 'NODE_CLOSED',
    details: { nodeId: host.settings.nodeId },
    mayHaveCommitted: false,
  });
  // A failed node stays silent, although it has answered calls of its peers since the failure.
  if (host.node.failure !== undefined) host.peers.outbox.clear();
  for (const partition of partitions()) failCallers(host.replicas, partition, closed, unwritten);
  failCalls(host.peers);
  endPauses(host.peers);
  enterState(host.node, 'closed');
  dropQueuedRequests(host.replicas);
  await closeAdapters(host);
}

/** Lets the operator's tool find the entry at which a start has failed. */
export async function storeStops(host: Host): Promise<void> {
  const { replicas } = host;
  if (replicas.skips.stops.size === 0) return;
  host.node.isDrained = true;
  await within(host, enqueueCommit(replicas, partitionOf(replicas, 0)));
}

/** Closes discovery, transport and store, even if one of them fails. @throws the first error */
async function closeAdapters(host: Host): Promise<void> {
  const outcomes = await Promise.allSettled([
    closeOf(host.discovery),
    closeOf(host.peers.transport),
    closeStore(host),
    within(host, closeStores(host.settings.storeHome)),
  ]);
  for (const outcome of outcomes) if (outcome.status === 'rejected') throw outcome.reason;
}

/** Turns an exception of an adapter's `close` into a rejection. */
async function closeOf(closable: { close(): Promise<void> }): Promise<void> {
  await closable.close();
}

async function closeStore(host: Host): Promise<void> {
  if (await within(host, closeOf(host.replicas.wal))) return;
  throw new KommanderError(
    `the store did not close within ${drainMsMax} ms because its disk does not respond; end the process to release the store`,
    { code: 'WAL_FAILED', details: { timeoutMs: drainMsMax } },
  );
}

/** Waits at most `drainMsMax` for `work`, and throws its error. @returns whether it finished */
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
