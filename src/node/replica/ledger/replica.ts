// Keeps a replica's ledger in step with its state machine: through applied entries, snapshots,
// splits and merges.

import { MalformedBytesError } from '../../../base/bytes.ts';
import { KommanderError } from '../../../base/errors.ts';
import { nextTurn } from '../../../base/sleep.ts';
import type { Hashes } from '../../../cluster/hash-ranges.ts';
import type { SnapshotData } from '../../../ports/state-machine.ts';
import type { Entry, LogIndex } from '../../../raft/types.ts';
import { noteLedgerUsed } from '../../peers/index.ts';
import type { LedgerEntry, SnapshotDescriptor } from '../../shared/index.ts';
import {
  keptResult,
  ledgerPart,
  partOf,
  payloadTimestamp,
  skipped,
  storedData,
} from '../../shared/index.ts';
import { damagedBase, openStored } from '../snapshots/stored.ts';
import type { Replicas } from '../state/context.ts';
import {
  type EntryPlace,
  type IndexRun,
  isInUse,
  type Ledger,
  type Outcome,
} from '../state/ledger.ts';
import type { Partition } from '../state/partition.ts';
import { absorb, enter, enterPlaceholders, halfOf } from './bookkeeping.ts';
import { sightingOf } from './deadlines.ts';
import { endClaim, ledgerOf } from './judging.ts';
import { decodeLedger, encodeLedger } from './ledger-format.ts';

interface AppliedEntry {
  readonly entry: Entry;
  readonly content: LedgerEntry;
  /** Undefined if the machine's own store had some of the commands already. */
  readonly ownResults: readonly unknown[] | undefined;
}

interface LedgerSplit {
  readonly entry: Entry;
  /** Its `range` goes to the target. */
  readonly step: { readonly range: Hashes };
}

/** Applies an entry whose commands the state machine has had. */
export function applyToLedger(
  replicas: Replicas,
  partition: Partition,
  { entry, content, ownResults }: AppliedEntry,
): Outcome {
  const ledger = ledgerOf(partition);
  const results = ownResults?.map((result) => keptResult(partition.machine, result));
  const receipt = enter(ledger, content, { place: placeOf(partition, entry), results });
  endClaim(ledger, content);
  const opened = content.kind === 'prepare' ? ledger.open.get(receipt?.ticket ?? '') : undefined;
  if (opened !== undefined) sightingOf(replicas, opened);
  noteLedgerUsed(replicas.peers);
  replicas.ledgerWork.expiring.add(partition.id);
  const isRecalled = content.kind === 'recallWrite' || content.kind === 'recallDecision';
  return {
    receipt,
    isRecalled,
    forgottenStamp: ledger.forgottenStamp,
    // The receipt turns a skipped command into an error.
    ownResults: isRecalled || ownResults?.includes(skipped) ? undefined : ownResults,
  };
}

/** As `applyToLedger`, without outcomes, for which nobody waits. */
export function applyPlaceholders(replicas: Replicas, partition: Partition, run: IndexRun): void {
  enterPlaceholders(ledgerOf(partition), run);
  noteLedgerUsed(replicas.peers);
}

function placeOf({ id: partitionId }: Partition, entry: Entry): EntryPlace {
  return { partitionId, index: entry.index, term: entry.term, timestamp: payloadTimestamp(entry) };
}

/** The ledger as a part of a snapshot; undefined if the ledger is not in use. */
export function ledgerBytes(ledger: Ledger | undefined): Iterable<Uint8Array> | undefined {
  return isInUse(ledger) ? encodeLedger(ledger) : undefined;
}

/** Replaces the ledger by that of a snapshot. @throws WAL_CORRUPT */
export async function restoreLedger(
  replicas: Replicas,
  partition: Partition,
  descriptor: SnapshotDescriptor | undefined,
): Promise<void> {
  // The old receipts go first, so that memory need not hold both sets. Nothing is judged or stored
  // by them before the restore has ended.
  partition.ledger?.writes.clear();
  partition.ledger?.decided.clear();
  partition.ledger = await storedLedger(replicas, partition, descriptor);
  if (partition.ledger === undefined) return;
  noteLedgerUsed(replicas.peers);
  replicas.ledgerWork.expiring.add(partition.id);
}

/** The ledger that one half has after a split. */
export function ledgerAfterSplit(
  source: Partition,
  half: 'source' | 'target',
  { entry, step }: LedgerSplit,
): Ledger | undefined {
  if (!isInUse(source.ledger)) return undefined;
  return halfOf(source.ledger, half, { place: placeOf(source, entry), range: step.range });
}

/** Gives `heir`, which is the source of a split or its target, its half of the source's ledger. */
export function splitLedger(
  replicas: Replicas,
  source: Partition,
  heir: Partition,
  split: LedgerSplit,
): void {
  heir.ledger = ledgerAfterSplit(source, heir === source ? 'source' : 'target', split);
  if (heir.ledger !== undefined) replicas.ledgerWork.expiring.add(heir.id);
}

export function dropLedger(partition: Partition): void {
  partition.ledger = undefined;
}

/** Adds the ledger of a merge's source to the target's. */
export function mergeLedger(
  replicas: Replicas,
  target: Partition,
  { ledger, index }: { readonly ledger: Ledger; readonly index: LogIndex },
): void {
  absorb(ledgerOf(target), ledger, index);
  replicas.ledgerWork.expiring.add(target.id);
}

/** @throws WAL_CORRUPT */
export async function storedLedger(
  replicas: Replicas,
  partition: Partition,
  descriptor: SnapshotDescriptor | undefined,
): Promise<Ledger | undefined> {
  const part = partOf(descriptor, ledgerPart);
  if (descriptor?.stored === undefined || part === undefined) return undefined;
  const partitionId = partition.id;
  const index = partition.storage.baseIndex;
  try {
    const reader = await openStored(replicas, partition, descriptor.stored);
    try {
      return await ledgerIn(replicas, storedData(reader, part));
    } finally {
      await reader.close();
    }
  } catch (cause) {
    if (!(cause instanceof MalformedBytesError)) throw damagedBase(partitionId, index, cause);
    throw new KommanderError(
      `the sessions and tickets in the snapshot of partition ${partitionId} cannot be read: ${cause.message}; use the version that wrote it, or replace the node`,
      { code: 'WAL_CORRUPT', details: { partitionId, index }, cause },
    );
  }
}

/** @throws MalformedBytesError, errors of the store */
async function ledgerIn(replicas: Replicas, data: SnapshotData): Promise<Ledger | undefined> {
  const pieces = data[Symbol.asyncIterator]() as AsyncIterator<Uint8Array, undefined>;
  const { value: first = new Uint8Array() } = await pieces.next();
  // The piece is copied, because the state machine will get views of it while the store may still
  // own it.
  const decoding = decodeLedger(new Uint8Array(first), data.byteLength);
  let ledger: Ledger | undefined;
  for (let step = decoding.next(); step.done !== true; ) {
    if (ledger !== undefined) await nextTurn(replicas.settings.clock);
    ledger = step.value;
    step = decoding.next((await pieces.next()).value);
  }
  return ledger;
}
