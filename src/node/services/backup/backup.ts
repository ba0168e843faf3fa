// Backs up a running cluster as one stream: the partition map, and a copy of each of its partitions
// at some committed entry. The backup contains everything that was acknowledged before it began.
// `cut.ts` chooses the copies.

import { createHash } from 'node:crypto';
import { utf8Bytes } from '../../../base/bytes.ts';
import { KommanderError, withoutEffect } from '../../../base/errors.ts';
import { nextTurn } from '../../../base/sleep.ts';
import { encodeSystemState } from '../../../cluster/system-state.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { BackupPartition } from '../../shared/index.ts';
import {
  backupFileName,
  clusterIdOf,
  encodeManifest,
  FrameKind,
  frameOf,
  gapsOf,
  isHostStopped,
  machinePart,
} from '../../shared/index.ts';
import type { HeldCopy } from '../state/backup.ts';
import type { Services } from '../state/context.ts';
import { beginCut, type Cut, copyIn, dropSource, holdStates } from './cut.ts';

type Copy = Omit<HeldCopy, 'free'>;

/**
 * Bytes after which the backup yields to the event loop. A store and a receiver that work in memory
 * would never yield.
 */
export const turnBytesMax = 1_048_576;

/**
 * Produces the stream of a backup (`shared/formats/backup.ts`).
 *
 * @throws QUEUE_FULL another backup is in progress
 * @throws PARTITION_BUSY, PEER_UNAVAILABLE, errors of reads: a partition cannot be copied now
 * @throws NODE_CLOSED, REPLICA_STOPPED, APPLY_FAILED, DISK_FULL, WAL_FAILED, WAL_CORRUPT, ABORTED
 */
export async function* backUp(
  services: Services,
  signal: AbortSignal | undefined,
): AsyncGenerator<Uint8Array, undefined> {
  if (services.backups.isRunning) {
    throw new KommanderError(
      'a backup of this node is already running; try again when it has finished',
      {
        code: 'QUEUE_FULL',
        details: { nodeId: services.settings.nodeId },
      },
    );
  }
  services.backups.isRunning = true;
  try {
    yield* streamOf(await beginCut({ services, signal }));
  } finally {
    services.backups.isRunning = false;
  }
}

async function* streamOf(cut: Cut): AsyncGenerator<Uint8Array, undefined> {
  const { services } = cut;
  // Every leader has answered, so this timestamp is not below the timestamp of any acknowledged
  // entry.
  const timestamp = services.time.hybrid.now();
  try {
    // The receiver learns that the backup has begun before the snapshots are taken, which may take
    // long.
    yield* frameOf(FrameKind.file, utf8Bytes(backupFileName(0, 'state')));
    await holdStates(cut);
    const partitions = [yield* contentOf(cut, 0, systemCopy(cut))];
    for (const partitionId of cut.map.entries.keys()) {
      const copy = await copyIn(cut, partitionId);
      yield* frameOf(FrameKind.file, utf8Bytes(backupFileName(partitionId, copy.facts.kind)));
      partitions.push(yield* contentOf(cut, partitionId, copy));
      dropSource(cut, partitionId);
    }
    const clusterId = clusterIdOf(services.cluster.genesis);
    const manifest = { clusterId, nodeId: services.settings.nodeId, timestamp, partitions };
    yield* frameOf(FrameKind.manifest, encodeManifest(manifest));
  } finally {
    for (const partitionId of cut.sources.keys()) dropSource(cut, partitionId);
  }
}

/** A snapshot of partition 0 could have a later map than the one that the copies fit. */
function systemCopy({ services, map, system: { index, term } }: Cut): Copy {
  const bytes = encodeSystemState({ ...services.cluster.roster, map });
  const parts = [{ name: machinePart, byteLength: bytes.byteLength }];
  const timestamp = services.time.hybrid.now();
  return {
    facts: { kind: 'state', index, term, timestamp, machineIndex: 0, parts },
    async *pieces() {
      yield { bytes, end: bytes.byteLength };
    },
  };
}

async function* contentOf(
  { services, signal }: Cut,
  partition: PartitionId,
  copy: Copy,
): AsyncGenerator<Uint8Array, BackupPartition> {
  const hash = createHash('sha256');
  let byteLength = 0;
  let turnBytes = 0;
  checkNotEnded(services, signal);
  for await (const { bytes } of copy.pieces(0)) {
    hash.update(bytes);
    byteLength += bytes.byteLength;
    yield* frameOf(FrameKind.bytes, bytes);
    turnBytes += bytes.byteLength;
    if (turnBytes >= turnBytesMax) {
      turnBytes = 0;
      await nextTurn(services.replicas.settings.clock);
    }
    checkNotEnded(services, signal);
  }
  const { kind } = copy.facts;
  const file = backupFileName(partition, kind);
  const head = { kind, partition, file, byteLength, sha256: hash.digest('hex') };
  const gaps = gapsOf(services.cluster.genesis.gaps, partition);
  return { ...head, ...copy.facts, ...(gaps.length > 0 && { gaps }) };
}

function checkNotEnded(services: Services, signal: AbortSignal | undefined): void {
  if (services.node.failure !== undefined) throw withoutEffect(services.node.failure);
  if (isHostStopped(services)) {
    throw new KommanderError('the node was closed during the backup', {
      code: 'NODE_CLOSED',
      details: { nodeId: services.settings.nodeId },
      mayHaveCommitted: false,
    });
  }
  if (signal?.aborted !== true) return;
  throw new KommanderError('the backup was aborted by its caller', {
    code: 'ABORTED',
    cause: signal.reason,
    mayHaveCommitted: false,
  });
}
