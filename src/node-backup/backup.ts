// Backs up a running cluster as one stream of bytes: a file for each partition, and then a
// manifest. The backup contains everything that was acknowledged before it began.
//
// The partitions cannot all be copied at the same moment. So a copy of each is made first, which is
// a snapshot, or the log if its state machine takes no snapshots (`sources.ts`). Then a consistent
// cut is taken: a committed index for each partition, all as of one moment (`cut.ts`). A
// partition's file is its copy, followed by the log entries from there up to the cut.

import { createHash } from 'node:crypto';
import type { Cut } from '../backup/memory.ts';
import { assert } from '../base/assert.ts';
import { utf8Bytes } from '../base/bytes.ts';
import { KommanderError, withoutEffect } from '../base/errors.ts';
import { nextTurn } from '../base/sleep.ts';
import { encodeSystemState } from '../cluster/system-state.ts';
import type { Api, HeldCopy } from '../node/api/index.ts';
import { notCopiedError } from '../node/api/index.ts';
import type { BackupPartition } from '../node/shared/index.ts';
import {
  backupFileName,
  clusterIdOf,
  encodeManifest,
  entriesPart,
  FrameKind,
  frameOf,
  gapsOf,
  isNodeStopped,
  machinePart,
} from '../node/shared/index.ts';
import { encodeRuns } from '../ports/run.ts';
import type { PartitionId } from '../ports/wal.ts';
import type { Entry } from '../raft/types.ts';
import { ownCodeTag } from './code-changes.ts';
import { indexIn } from './cut.ts';
import { entriesIn } from './entries.ts';
import { beginCopying, type Copying, copyIn, dropSource, holdCopies } from './sources.ts';
import { backupsOf } from './state.ts';

/** A partition's copy: `chunks` gives its bytes, and `facts` its kind and log position. */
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
  api: Api,
  signal: AbortSignal | undefined,
): AsyncGenerator<Uint8Array, undefined> {
  if (backupsOf(api).isRunning) {
    throw new KommanderError(
      'a backup of this node is already running; try again when it has finished',
      {
        code: 'QUEUE_FULL',
        details: { nodeId: api.settings.nodeId },
      },
    );
  }
  backupsOf(api).isRunning = true;
  try {
    yield* streamOf(await beginCopying({ api, signal }));
  } finally {
    backupsOf(api).isRunning = false;
  }
}

async function* streamOf(copying: Copying): AsyncGenerator<Uint8Array, undefined> {
  const { api } = copying;
  try {
    // The receiver learns that the backup has begun before the snapshots are taken, which may take
    // long.
    yield* frameOf(FrameKind.file, utf8Bytes(backupFileName(0, 'state')));
    const cut = await holdCopies(copying);
    const partitions = [yield* contentOf(copying, 0, systemCopy(copying), undefined)];
    for (const partitionId of copying.map.entries.keys()) {
      const copy = copyIn(copying, partitionId);
      yield* frameOf(FrameKind.file, utf8Bytes(backupFileName(partitionId, copy.facts.kind)));
      partitions.push(yield* contentOf(copying, partitionId, copy, cut));
      dropSource(copying, partitionId);
    }
    const { recordedRuntime: runtime } = api.settings;
    const manifest = {
      clusterId: clusterIdOf(api.cluster.genesis),
      nodeId: api.settings.nodeId,
      timestamp: cut.timestamp,
      consistent: true as const,
      ...(runtime !== undefined && { runtime }),
      partitions,
    };
    yield* frameOf(FrameKind.manifest, encodeManifest(manifest));
  } finally {
    for (const partitionId of copying.sources.keys()) dropSource(copying, partitionId);
  }
}

/**
 * Builds the copy of partition 0 from the membership (`roster`) and the backup's map. A snapshot
 * could have a later map than the one that the other copies fit.
 */
function systemCopy({ api, map, system: { index, term } }: Copying): Copy {
  const bytes = encodeSystemState({ ...api.cluster.roster, map });
  const parts = [{ name: machinePart, byteLength: bytes.byteLength }];
  const timestamp = api.time.hybridClock.now();
  return {
    facts: { kind: 'state', index, term, timestamp, machineIndex: 0, parts },
    async *chunks() {
      yield { bytes, end: bytes.byteLength };
    },
  };
}

/** Produces the file of a partition: its copy, and the entries from there to the cut. */
async function* contentOf(
  copying: Copying,
  partition: PartitionId,
  copy: Copy,
  cut: Cut | undefined,
): AsyncGenerator<Uint8Array, BackupPartition> {
  const { api, signal } = copying;
  const hash = createHash('sha256');
  let byteLength = 0;
  let turnBytes = 0;
  async function* framed(bytes: Uint8Array): AsyncGenerator<Uint8Array, undefined> {
    hash.update(bytes);
    byteLength += bytes.byteLength;
    yield* frameOf(FrameKind.bytes, bytes);
    turnBytes += bytes.byteLength;
    if (turnBytes >= turnBytesMax) {
      turnBytes = 0;
      await nextTurn(api.replicas.settings.clock);
    }
    checkNotEnded(api, signal);
  }
  checkNotEnded(api, signal);
  for await (const { bytes } of copy.chunks(0)) yield* framed(bytes);
  const { facts: copyInfo } = copy;
  const copiedBytes = byteLength;
  const index = cut === undefined ? copyInfo.index : indexIn(cut, partition);
  assert(copyInfo.index <= index, 'a cut has all that was applied before it');
  let last: Pick<Entry, 'index' | 'term'> = copyInfo;
  const range = { partitionId: partition, afterIndex: copyInfo.index, throughIndex: index };
  for await (const entries of entriesIn(copying, range)) {
    last = entries.at(-1) ?? last;
    yield* framed(Buffer.concat(encodeRuns(entries)));
  }
  if (last.index < index)
    throw notCopiedError(partition, 'its log was removed or replaced meanwhile');
  const { kind } = copyInfo;
  const file = backupFileName(partition, kind);
  const head = { kind, partition, file, byteLength, sha256: hash.digest('hex') };
  // The log indexes that an earlier restore of this cluster has skipped.
  const gaps = gapsOf(api.cluster.genesis.gaps, partition);
  const manifestEntry = { ...head, ...copyInfo, ...(gaps.length > 0 && { gaps }) };
  // If entries follow the copy, the manifest gives the position of the last one as the file's, and
  // the position of a snapshot as its base.
  if (index === copyInfo.index) return manifestEntry;
  const end = {
    index,
    term: last.term,
    timestamp: Math.max(copyInfo.timestamp, cut?.timestamp ?? 0),
  };
  if (manifestEntry.kind === 'log') return { ...manifestEntry, ...end };
  const parts = [
    ...manifestEntry.parts,
    { name: entriesPart, byteLength: byteLength - copiedBytes },
  ];
  const version = api.replicas.partitions.get(partition)?.versionState?.facts.version ?? 0;
  const code = ownCodeTag(api, partition, version);
  const base = { baseIndex: copyInfo.index, baseTerm: copyInfo.term };
  return { ...manifestEntry, ...end, parts, ...base, ...(code !== undefined && { code }) };
}

function checkNotEnded(api: Api, signal: AbortSignal | undefined): void {
  if (api.node.failure !== undefined) throw withoutEffect(api.node.failure);
  if (isNodeStopped(api)) {
    throw new KommanderError('the node was closed during the backup', {
      code: 'NODE_CLOSED',
      details: { nodeId: api.settings.nodeId },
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
