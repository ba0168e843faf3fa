// Refuses a write that may add data, with MEMORY_FULL, while the node of any replica of its
// partition is short of memory. Every replica must apply a committed write, so the refusal has to
// come first: the caller's node decides, before the write is in any queue. It can do so because a
// full node sends all nodes a notice, which they keep in `shortages` (`notices.ts`). A write
// is also refused if the writes that already wait in the partition may fill this node's heap.
//
// Writes that add no data (`isFreeing`), such as deletes, always pass. The library's own entries
// never come this way. The writes that carry on workflows may add data, but a run must end before
// it can be dropped. So they pass as long as the full node has a reserve (`Shortage.hasReserve`).

import { utf8Bytes } from '../../../base/bytes.ts';
import { KommanderError } from '../../../base/errors.ts';
import { memoryShares } from '../../../base/thresholds.ts';
import { sizeText } from '../../../base/wording.ts';
import type { StateMachine } from '../../../ports/state-machine.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { MemoryLimit } from '../../shared/index.ts';
import { typeText } from '../../shared/index.ts';
import type { Write } from '../proposals/write.ts';
import type { Replicas } from '../state/context.ts';
import type { Shortage } from '../state/memory.ts';
import type { Partition } from '../state/partition.ts';
import { hasReceipt, keyPrefix } from '../state/sessions.ts';
import { freeMemoryBytesOf, measureMemory } from './memory-usage.ts';
import { holdsState, needsMemory } from './state-sizes.ts';

/**
 * A burst of writes may fill a small heap between two ticks, so memory is also measured after this
 * many bytes, or after `freeMemoryShare` of the memory that was still free, if that is more. A
 * measurement costs as much as a hundred small writes.
 */
const measureAfterBytes = 262_144;
const freeMemoryShare = 1 / 1_024;
/** The bytes that an entry is assumed to need besides its data. */
const entryBytes = 128;
/** Bytes of heap that a byte of a waiting write is expected to take once it is applied. */
const growthFactor = 2;

const limitTexts: Readonly<Record<MemoryLimit, string>> = {
  heap: 'has nearly filled its heap',
  resident: 'has nearly filled its memory',
  quota: 'has reached its quota',
};

/**
 * @param mayUseReserve by default, whether the write carries on work that was accepted before
 * @throws MEMORY_FULL
 */
export function checkRoom(
  replicas: Replicas,
  partition: Partition,
  write: Write,
  mayUseReserve: boolean = write.isUrgent === 'always',
): void {
  const { memoryWatch } = replicas;
  for (const { byteLength } of write.payloads) memoryWatch.admittedBytes += entryBytes + byteLength;
  const { admittedBytes, status } = memoryWatch;
  if (
    admittedBytes >= measureAfterBytes &&
    admittedBytes >= freeMemoryShare * freeMemoryBytesOf(status)
  )
    measureMemory(replicas);
  const mayBeShort =
    memoryWatch.shortages.size > 0 || partition.proposals.bytes >= measureAfterBytes;
  if (write.isFreeing || !mayBeShort) return;
  const refusal = memoryRefusalOf(replicas, partition, mayUseReserve);
  if (refusal === undefined || isDuplicate(partition, write)) return;
  if (!isFreeing(partition.machine, write)) throw refusal();
}

/**
 * Whether the write has taken effect already, so that its caller only wants to learn the outcome.
 */
function isDuplicate({ sessionTable }: Partition, { once }: Write): boolean {
  if (once?.idempotencyKey === undefined || once.replacedIndex !== undefined) return false;
  return hasReceipt(sessionTable, {
    session: keyPrefix + once.idempotencyKey,
    sequence: once.sequence ?? 0,
  });
}

/**
 * Makes the error for a write that adds data to the partition now; undefined if such a write is
 * allowed.
 */
export function memoryRefusalOf(
  replicas: Replicas,
  partition: Partition,
  mayUseReserve = false,
): (() => KommanderError) | undefined {
  const { shortages, status } = replicas.memoryWatch;
  if (shortages.size > 0)
    for (const [nodeId, shortage] of shortages) {
      if (mayUseReserve && shortage.hasReserve) continue;
      if (needsMemoryAt(replicas, nodeId, shortage, partition))
        return () => memoryFull(nodeId, partition.id, shortage);
    }
  const { process } = status;
  const waitingBytes = partition.proposals.bytes;
  if (process === undefined || waitingBytes < measureAfterBytes) return undefined;
  const freeBytes = memoryShares.lastSafe * process.heapLimitBytes - process.heapBytes;
  if (growthFactor * waitingBytes < freeBytes) return undefined;
  if (!replicas.settings.memoryGuard || !holdsState(partition)) return undefined;
  return () => tooManyWaiting(replicas.settings.nodeId, partition.id, process.heapLimitBytes);
}

/** The lowest limit that a node with the partition's state has reached; undefined if none has. */
export function exceededLimitBytesOf(replicas: Replicas, partition: Partition): number | undefined {
  const limits = [...replicas.memoryWatch.shortages]
    .filter(([nodeId, shortage]) => needsMemoryAt(replicas, nodeId, shortage, partition))
    .map(([, { limitBytes }]) => limitBytes);
  return limits.length === 0 ? undefined : Math.min(...limits);
}

/**
 * Whether the node that is short of memory keeps the state of the partition. The node's notice
 * lists its partitions, but may lack those from `firstNewId` on. For these, the map's `origin`
 * decides: the target of a split is where its source is, and a created partition is on its initial
 * members.
 */
function needsMemoryAt(
  replicas: Replicas,
  nodeId: NodeId,
  { partitionIds, firstNewId }: Shortage,
  partition: Partition,
): boolean {
  for (let { id } = partition; !partitionIds.has(id);) {
    const origin = id < firstNewId ? undefined : replicas.cluster.map.entries.get(id)?.origin;
    if (origin?.kind === 'split' && origin.parentId < id) id = origin.parentId;
    else {
      if (origin?.kind !== 'created' || !needsMemory(partition)) return false;
      const replica = replicas.peers.replicaIds.get(nodeId);
      return [...origin.voters, ...origin.learners].some((first) => first === replica);
    }
  }
  return true;
}

function isFreeing(machine: StateMachine | undefined, { payloads }: Write): boolean {
  const entries = payloads.map(({ type, data }) => ({
    type: typeText(type, 0, type.byteLength),
    data,
  }));
  return areFreeing(machine, entries);
}

/** Whether the machine says of all these entries that they add no data. */
export function areFreeing(
  machine: StateMachine | undefined,
  entries: readonly { readonly type: string; readonly data: Uint8Array | string }[],
): boolean {
  try {
    // A worker thread asks with the arguments of `replicate`, before their strings are encoded.
    return entries.every(
      ({ type, data }) =>
        machine?.freesMemory?.(type, typeof data === 'string' ? utf8Bytes(data) : data) === true,
    );
  } catch {
    // By the contract of `freesMemory`, an error counts as false.
    return false;
  }
}

function memoryFull(
  nodeId: NodeId,
  partitionId: PartitionId,
  { limit, limitBytes }: Shortage,
): KommanderError {
  return new KommanderError(
    `node ${nodeId}, which has a replica of partition ${partitionId}, ${limitTexts[limit]} of ${sizeText(limitBytes)}; nothing was written. Reads and deletes go on: delete data, raise the limit, or split partitions and add nodes`,
    { code: 'MEMORY_FULL', details: { nodeId, partitionId, reason: limit, bytesMax: limitBytes } },
  );
}

function tooManyWaiting(
  nodeId: NodeId,
  partitionId: PartitionId,
  bytesMax: number,
): KommanderError {
  return new KommanderError(
    `the writes that wait in partition ${partitionId} may fill the rest of the heap of node ${nodeId}, which has ${sizeText(bytesMax)}; nothing was written. Write less at a time, or raise the limit`,
    { code: 'MEMORY_FULL', details: { nodeId, partitionId, reason: 'heap', bytesMax } },
  );
}
