// Deletes the keys of leases that have ended. The leader of each partition that has such keys
// periodically asks whether their leases still exist (a sweep). It remembers nothing between two
// sweeps, so an election, a split or a restore needs no handover, and a renewal is one entry
// however many keys the lease has.

import { setMaxListeners } from 'node:events';
import { decode, encode } from '../../../base/codec.ts';
import { isKommanderError } from '../../../base/errors.ts';
import { nextTurn } from '../../../base/sleep.ts';
import type { Clock, KommanderNode, Observer, PartitionId } from '../../../index.ts';
import type { KeyValueMachine } from '../store/machine.ts';
import { answeredKeysMax, leasesCodec, requestCodec } from '../store/requests.ts';
import { readLease, releaseKeys } from './calls.ts';

/** Milliseconds between two sweeps. */
export const sweepMs = 200;
/** The pause grows by this for each lease, so that sweeps take a small share of the time. */
const msPerLease = 0.05;
/**
 * The timeout of a sweep's calls. A partition that fails one is skipped for the rest of the sweep.
 */
export const answerMsMax = 1_000;

export interface SweepContext {
  readonly node: KommanderNode;
  readonly machines: Pick<ReadonlyMap<PartitionId, KeyValueMachine>, 'get'>;
  readonly clock: Pick<Clock, 'setTimer' | 'defer'>;
  readonly observer: Observer;
  /** Ends the sweeping. */
  readonly signal: AbortSignal;
}

interface Sweep extends SweepContext {
  /** These partitions have failed, and are left to the next sweep. */
  readonly failedPartitions: Set<PartitionId>;
  leaseCount: number;
}

/** A lease, and a partition that has keys of it. */
interface Attachment {
  readonly partitionId: PartitionId;
  readonly lease: string;
}

export function startSweeping(context: SweepContext): void {
  const { clock, signal } = context;
  // Each open call adds a listener to the signal, which Node.js would report as a leak.
  setMaxListeners(0, signal);
  const run = async (): Promise<void> => {
    const state: Sweep = { ...context, failedPartitions: new Set(), leaseCount: 0 };
    await sweep(state).catch((error: unknown) => noteFailure(state, undefined, error));
    if (!signal.aborted) timer = clock.setTimer(sweepMs + msPerLease * state.leaseCount, onTimer);
  };
  const onTimer = (): void => void run();
  let timer = clock.setTimer(sweepMs, onTimer);
  signal.addEventListener('abort', () => timer.cancel());
}

/**
 * Collects the leases of all partitions that this node leads into pages, so that they share
 * queries.
 */
async function sweep(state: Sweep): Promise<void> {
  const { node, machines, failedPartitions, signal } = state;
  const page: Attachment[] = [];
  for (const partitionId of node.partitionIds()) {
    const machine = machines.get(partitionId);
    if (!machine?.attachedLeases(undefined, 1).length || !node.isLeader(partitionId)) continue;
    for (let after: string | undefined; !failedPartitions.has(partitionId) && !signal.aborted;) {
      const leases = machine.attachedLeases(after, answeredKeysMax - page.length);
      for (const lease of leases) page.push({ partitionId, lease });
      if (page.length < answeredKeysMax) break;
      after = leases.at(-1);
      await sweepPage(state, page.splice(0));
    }
  }
  if (page.length > 0) await sweepPage(state, page);
}

async function sweepPage(state: Sweep, page: readonly Attachment[]): Promise<void> {
  const { node, clock, failedPartitions, signal } = state;
  state.leaseCount += page.length;
  // A lease's home is the partition that its id is routed to, which knows whether it has ended.
  const byHome = Map.groupBy(page, ({ lease }) => node.partitionOf(lease));
  const ask = async (homeId: PartitionId, attachments: readonly Attachment[]): Promise<void> => {
    const leases = attachments.map(({ lease }) => lease);
    const request = encode(requestCodec, { kind: 'leases', leases });
    const { answer } = await node.query(homeId, request, { signal, timeoutMs: answerMsMax });
    const states = decode(leasesCodec, answer);
    const missing = attachments.filter(
      (each, at) => !states[at] && !failedPartitions.has(each.partitionId),
    );
    await Promise.all(missing.map((each) => release(state, each)));
  };
  await Promise.all(
    [...byHome]
      .filter(([homeId]) => !failedPartitions.has(homeId))
      .map(([id, attachments]) =>
        ask(id, attachments).catch((error: unknown) => noteFailure(state, id, error)),
      ),
  );
  // Local answers never wait, and many pages of them would block the node.
  await nextTurn(clock);
}

/** Never rejects. */
async function release(state: Sweep, attachment: Attachment): Promise<void> {
  const { node, signal } = state;
  const options = { signal, timeoutMs: answerMsMax };
  try {
    // A split may have moved the lease away from the partition that was asked. This read follows
    // it.
    if ((await readLease(node, attachment.lease, options)) === undefined)
      await releaseKeys(node, attachment, options);
  } catch (error) {
    noteFailure(state, attachment.partitionId, error);
  }
}

function noteFailure(state: Sweep, partitionId: PartitionId | undefined, error: unknown): void {
  if (partitionId !== undefined) state.failedPartitions.add(partitionId);
  const level = isKommanderError(error) ? 'debug' : 'error';
  state.observer({ level, name: 'lease-sweep-failed', fields: { partitionId, error } });
}
