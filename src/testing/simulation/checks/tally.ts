// A tally wraps a user's state machine in a simulation, and counts the writes of each key hash. The
// counts are part of the state, so they travel in snapshots, splits and merges. With any state
// machine, they reveal a state that is lost, outdated or in the wrong partition.

import { must } from '../../../base/assert.ts';
import { block, decode, encode, list, record, whole } from '../../../base/codec.ts';
import { type Hashes, hashEnd, hashOfKey } from '../../../cluster/hash-ranges.ts';
import { messagesType, serviceStepType } from '../../../ports/service-steps.ts';
import type {
  CommittedEntry,
  SnapshotBytes,
  SnapshotData,
  StateMachine,
} from '../../../ports/state-machine.ts';
import { isConsumerStep } from '../../../services/service/calls.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../../snapshot-bytes.ts';
import { contentOf } from '../records/applied-order.ts';
import type { Counts, Tally } from '../records/ranges.ts';
import { rangesOf, type World } from '../world.ts';

export interface Count {
  readonly hash: number;
  readonly count: number;
}

export interface TallyListeners {
  readonly onCounted: (entry: CommittedEntry, count: Count) => void;
  /** Called when the machine deletes the range that it has just handed over in a split. */
  readonly onRangeDeleted: () => void;
}

const allHashes: Hashes = { fromHash: 0, endHash: hashEnd };

const stateCodec = record<{ readonly rows: readonly Count[]; readonly state: Uint8Array }>({
  rows: list(record<Count>({ hash: whole, count: whole }), hashEnd),
  state: block,
});

export function newTally(world: World, inner: StateMachine, listeners: TallyListeners): Tally {
  const ranges = rangesOf(world);
  const activeModel = world.activeModel?.hasMachine ? world.activeModel : undefined;
  const counts: Counts = new Map();
  let hasExportedRange = false;

  async function encodeWithCounts(range: Hashes, source: SnapshotSource): Promise<Uint8Array> {
    const rows = countsIn(counts, range);
    const state = await bytesOf(source);
    return encode(stateCodec, { rows, state });
  }

  /** Adopts the counts in a snapshot. @returns the part that belongs to the wrapped machine */
  async function adoptCounts(data: SnapshotData): Promise<SnapshotData> {
    const { rows, state } = decode(stateCodec, await data.bytes());
    for (const { hash, count } of rows) counts.set(hash, count);
    return snapshotDataOf(state);
  }

  return {
    counts,
    inner,
    apply(entries) {
      for (const entry of entries) {
        // A step of a service concerns all keys of its partition.
        if (entry.type === serviceStepType || isConsumerStep(entry)) continue;
        if (entry.type === messagesType) continue;
        const key = activeModel?.keyOf(entry);
        if (activeModel && key === undefined) continue;
        const hash =
          key !== undefined
            ? hashOfKey(key, ranges.map.keyRouting)
            : must(ranges.hashes.get(contentOf(entry.type, entry.data)), 'a client wrote it');
        const count = (counts.get(hash) ?? 0) + 1;
        counts.set(hash, count);
        listeners.onCounted(entry, { hash, count });
      }
      return inner.apply(entries);
    },
    snapshot: () => encodeWithCounts(allHashes, inner.snapshot?.()),
    ...(inner.stateDigest && {
      async stateDigest() {
        const digest = await inner.stateDigest?.();
        return digest && encodeWithCounts(allHashes, digest);
      },
    }),
    snapshotRange(range) {
      hasExportedRange = true;
      return encodeWithCounts(range, inner.snapshotRange?.(range));
    },
    async restore(data) {
      counts.clear();
      await inner.restore?.(await adoptCounts(data));
    },
    async restoreRange(range, data, sourceIndex) {
      if (hasExportedRange) listeners.onRangeDeleted();
      hasExportedRange = false;
      for (const { hash } of countsIn(counts, range)) counts.delete(hash);
      await inner.restoreRange?.(range, data && (await adoptCounts(data)), sourceIndex);
    },
    async copyRange(range, source, sourceIndex) {
      world.coverage[sourceIndex === undefined ? 'splitInMemory' : 'mergeInMemory'] += 1;
      for (const { hash } of countsIn(counts, range)) counts.delete(hash);
      for (const { hash, count } of countsIn(source.counts, range)) counts.set(hash, count);
      if (inner.copyRange !== undefined) return inner.copyRange(range, source.inner, sourceIndex);
      // `copyRange` is emulated, so that the node's side of it is exercised with every machine.
      if (sourceIndex === undefined)
        return inner.restore?.(snapshotDataOf(await bytesOf(source.inner.snapshotRange?.(range))));
      const state = snapshotDataOf(await bytesOf(source.inner.snapshot?.()));
      return inner.restoreRange?.(range, state, sourceIndex);
    },
    query(request) {
      if (activeModel)
        return must(inner.query?.(request), 'the machine of the model answers queries');
      const query = must(ranges.queries[decode(whole, request)], 'a client asked it');
      return encode(whole, ranges.answers.push(query(inner)) - 1);
    },
  };
}

type SnapshotSource = SnapshotBytes | Promise<SnapshotBytes> | undefined;

async function bytesOf(source: SnapshotSource): Promise<Uint8Array> {
  return bytesOfSnapshot(must(await source, 'the machine gives its state'));
}

/** Ascending by hash. */
export function countsIn(counts: Counts, { fromHash, endHash }: Hashes = allHashes): Count[] {
  return [...counts]
    .filter(([hash]) => fromHash <= hash && hash < endHash)
    .map(([hash, count]) => ({ hash, count }))
    .sort((a, b) => a.hash - b.hash);
}
