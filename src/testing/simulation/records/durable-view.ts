// Tracks what a node's disk must hold: the effect of every batch whose sync was acknowledged. The
// rules of durability are checked against this view, never against what a process believes.

import type { PartitionId, StoredPartition, Wal, WalBatch } from '../../../ports/wal.ts';
import type { LogIndex, Term } from '../../../raft/types.ts';
import { afterBatch } from '../../../wal/engine/stored-partition.ts';

export interface DurableView {
  readonly partitions: Map<PartitionId, StoredPartition>;
  /** Written and not synced yet. */
  unsynced: WalBatch[];
  /** The node's metadata, as its last start has found it. */
  metaAtStart?: ReadonlyMap<string, Uint8Array>;
}

export function newDurableView(): DurableView {
  return { partitions: new Map(), unsynced: [] };
}

/** Wraps a store, so that `view` follows its durable content. */
export function watchedWal(wal: Wal, view: DurableView): Wal {
  return {
    ...wal,
    async open(events) {
      const contents = await wal.open(events);
      // After a recovery, the store holds exactly what it reports.
      view.unsynced = [];
      view.metaAtStart = contents.meta;
      for (const stored of contents.partitions) {
        view.partitions.set(stored.partitionId, withoutData(stored));
      }
      return contents;
    },
    async write(batch) {
      await wal.write(batch);
      if (!batch.sync) {
        view.unsynced.push(batch);
        return;
      }
      const batches = [...view.unsynced, batch];
      view.unsynced = [];
      for (const one of batches) {
        for (const after of afterBatch((id) => view.partitions.get(id), one)) {
          view.partitions.set(after.partitionId, withoutData(after));
        }
      }
    },
  };
}

/** The term of the durable entry at `index`; undefined if the entry is missing or compacted. */
export function durableTerm(stored: StoredPartition, index: LogIndex): Term | undefined {
  if (index > stored.lastIndex || index < stored.compactedIndex) return undefined;
  if (index === stored.compactedIndex) return stored.compactedTerm;
  return stored.termRuns.findLast((run) => run.firstIndex <= index)?.term;
}

/**
 * Whether the disk has the entry, or a base (the snapshot at the start of the log) that covers it.
 */
export function holdsDurably(
  stored: StoredPartition | undefined,
  position: { readonly index: LogIndex; readonly term: Term },
): boolean {
  if (stored === undefined) return false;
  if (position.index <= stored.base.index) return true;
  return durableTerm(stored, position.index) === position.term;
}

/** What a replica would know to be committed after a power failure. */
export function storedCommitIndex(
  view: DurableView | undefined,
  partitionId: PartitionId,
): LogIndex {
  const stored = view?.partitions.get(partitionId);
  return stored === undefined ? 0 : Math.max(stored.hardState.commitIndex, stored.base.index);
}

function withoutData(stored: StoredPartition): StoredPartition {
  if (stored.base.data === undefined) return stored;
  return { ...stored, base: { ...stored.base, data: undefined } };
}
