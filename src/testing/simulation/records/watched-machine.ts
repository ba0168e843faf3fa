// Wraps a user's state machine in a simulated replica. The node calls the wrapper, which adds
// delays and failures, and checks the user's invariant after every batch. The state is in memory or
// on a disk of its own (`platform/machine-on-disk.ts`).
//
// All replicas of a partition share `order`, the record of the entries that any of them has
// applied. The wrapper compares each entry, result and snapshot with that record. Its own
// `position` in it is an index and `chain`, a hash of all entries so far. Snapshots carry the
// position and a checksum, so that a restored state is checked too.
//
// Splits and merges change a state without an entry. So in runs that have them, a second wrapper,
// the `tally`, counts the writes of each key hash as part of the state, and those counts are
// checked.

import { crc32 } from 'node:zlib';
import { must } from '../../../base/assert.ts';
import { ByteReader, ByteWriter } from '../../../base/bytes.ts';
import { isKommanderError } from '../../../base/errors.ts';
import type { Random } from '../../../base/random.ts';
import { sleep } from '../../../base/sleep.ts';
import type {
  CommittedEntry,
  KeyRange,
  SnapshotBytes,
  SnapshotData,
  StateMachine,
} from '../../../ports/state-machine.ts';
import { asCaptured } from '../../../ports/state-machine.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { instanceOf } from '../../../services/machine.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../../snapshot-bytes.ts';
import { type MachineWork, machineOnDisk } from '../platform/machine-on-disk.ts';
import type { MachineStore } from '../platform/machine-store.ts';
import type { ProcessClock } from '../platform/process-clock.ts';
import {
  type AppliedOrder,
  type AppliedPosition,
  appliedNothing,
  lastAppliedPosition,
  noteApplied,
  noteRestored,
  noteResults,
  noteState,
} from './applied-order.ts';
import { watchOverlaps } from './overlaps.ts';
import type { Tally } from './ranges.ts';
import { callUserCode, ViolationError } from './violation.ts';

export interface WatchedMachine {
  /** The wrapper that the node gets. */
  readonly machine: StateMachine;
  /** The user's state machine. */
  readonly inner: StateMachine;
  /** Wraps the user's machine in a run whose partitions change. */
  readonly tally: Tally | undefined;
  /** The last entry that the machine was given. */
  readonly lastApplied: AppliedPosition;
}

/**
 * How a machine produces a snapshot: at once, or in chunks, with or without entries being applied
 * in between. After a capture (a quick copy of the state), entries may also be applied between the
 * chunks of its digest.
 */
export type Giving = 'whole' | 'inPieces' | 'concurrently' | 'captured';

/** The machine continues, its process dies, or its store fails. */
export type MachineFate = 'goesOn' | 'dies' | 'fails';

export interface WatchOptions {
  readonly inner: StateMachine;
  /** Wraps the user's machine in a run whose partitions change. */
  readonly tally: Tally | undefined;
  readonly order: AppliedOrder;
  readonly clock: ProcessClock;
  /** Milliseconds that `apply` and `snapshot` take. If infinite, they wait for `stallEnd`. */
  readonly delayMs: () => number;
  readonly stallEnd: () => Promise<void> | undefined;
  readonly snapshotMode: Giving;
  /** Finds the tally of another machine of this process. Absent: there is no `copyRange`. */
  readonly tallyOf: ((machine: StateMachine) => Tally | undefined) | undefined;
  /** The machine's own store; undefined for a machine in memory. */
  readonly store: MachineStore | undefined;
  /** Draws the write and sync behaviour of a machine with a store. */
  readonly random: Random;
  /** What becomes of the machine between two steps of its work. */
  readonly faultAt: (work: MachineWork) => MachineFate;
  /** Called when a machine with a store first reports its index. */
  readonly onOpened: (index: LogIndex) => void;
  /** Called when the machine takes a snapshot after this entry. */
  readonly onSnapshot: (index: LogIndex) => void;
  /** Whether a test has changed the state on purpose, so that it may differ from other replicas. */
  readonly isAltered: () => boolean;
  /** Whether no replica can apply the entry. Such an entry has no place in the sequence. */
  readonly stopsAll?: ((entry: Pick<CommittedEntry, 'type' | 'data'>) => boolean) | undefined;
  /** Called when the machine computes its digest. */
  readonly digests: () => void;
  /** Whether no replica can delete the range in a split, or take it in a merge. */
  readonly failsAt?: ((partitionId: PartitionId, range: KeyRange) => boolean) | undefined;
  /** Bytes by which snapshots are padded, so that they travel in several pieces. */
  readonly snapshotPadding: () => number;
  /** Returns what is wrong with the machine's state, or undefined. */
  readonly invariant: ((inner: StateMachine) => string | undefined) | undefined;
  readonly entriesRestored: (count: number) => void;
  /** The next logical time in the order of the clients' calls. */
  readonly nextLogicalTime: () => number;
}

/** The size of a chunk of a streamed snapshot. */
const chunkBytes = 100_000;
/** The checksum follows the snapshot. */
const checksumBytes = 4;

export function watchedMachine(options: WatchOptions): WatchedMachine {
  const { tally, order, clock } = options;
  const inner = tally ?? options.inner;
  let position: AppliedPosition = appliedNothing;
  let isSnapshotting = false;
  let hasCapture = false;
  let isOpened = false;
  const onDisk =
    options.store === undefined
      ? undefined
      : machineOnDisk({
          inner,
          store: options.store,
          random: options.random,
          isDead: () => clock.isDead,
          faultPoint: passFaultPoint,
          onWritten: ({ index, bytes }) => {
            if (bytes !== undefined) compareState(index, bytes);
          },
        });

  /**
   * Checks that all replicas have the same snapshot at this index. That does not hold with splits
   * and merges, where the tally checks instead. Nor does it for equal databases, whose files may
   * differ; they are compared by their digests at the end.
   */
  function compareState(index: LogIndex, state: Uint8Array): void {
    const isDatabase = instanceOf(options.inner)?.store !== undefined;
    if (tally === undefined && !isDatabase && !options.isAltered()) noteState(order, index, state);
  }

  /** A point between two steps of the work, at which the process may die or the store may fail. */
  async function passFaultPoint(work: MachineWork): Promise<void> {
    const fate = options.faultAt(work);
    if (fate === 'dies') await new Promise<never>(() => {});
    if (fate === 'fails') throw new Error('the simulated store of the state machine failed');
    const delayMs = onDisk === undefined ? 0 : options.delayMs();
    if (delayMs > 0) await pause(delayMs);
  }

  async function pause(ms: number): Promise<void> {
    if (ms === Infinity) await options.stallEnd();
    await sleep(clock, ms === Infinity ? 0 : ms);
  }

  function checkInvariant(): void {
    checkService(options.inner, order.partitionId);
    const broken = callUserCode('the invariant', () => options.invariant?.(options.inner));
    if (broken === undefined) return;
    throw new ViolationError(
      "The state machine's own invariant holds after every batch",
      `${broken} (after entry ${position.index})`,
      order.partitionId,
    );
  }

  function apply(entries: readonly CommittedEntry[]): ReturnType<StateMachine['apply']> {
    if (isSnapshotting) {
      throw new ViolationError(
        'Nothing is applied while a state machine gives its state',
        `entry ${entries[0]?.index} was, while it gave that of entry ${position.index}`,
        order.partitionId,
      );
    }
    for (const entry of entries)
      if (!options.stopsAll?.(entry))
        position = noteApplied(order, position, entry, options.nextLogicalTime());
    const restoredCount = entries.filter(({ restored }) => restored).length;
    if (restoredCount > 0) options.entriesRestored(restoredCount);
    const outcome = (onDisk ?? inner).apply(entries);
    const delayMs = options.delayMs();
    if (delayMs === 0 && !(outcome instanceof Promise)) {
      if (!options.isAltered()) noteResults(order, entries, outcome);
      checkInvariant();
      return outcome;
    }
    return (async () => {
      const results = await outcome;
      if (!options.isAltered()) noteResults(order, entries, results);
      checkInvariant();
      if (delayMs > 0) await pause(delayMs);
      return results;
    })();
  }

  async function appliedIndex(): Promise<LogIndex> {
    const index = await must(onDisk, 'a machine in memory is not asked').appliedIndex();
    // A partition that is added to a running node may get entries before it is first asked.
    if (!isOpened && position === appliedNothing) {
      isOpened = true;
      position = lastAppliedPosition(order, index);
      options.onOpened(index);
    }
    return index;
  }

  /** Simulates a capture (see `Giving`). One in four fails, as if memory were short. */
  async function* captureWithin(): AsyncGenerator<number> {
    const delayMs = options.delayMs();
    isSnapshotting = true;
    if (delayMs > 0) await pause(delayMs);
    isSnapshotting = false;
    hasCapture = options.random.below(4) > 0;
    yield hasCapture ? 1 : 0;
  }

  async function snapshot(): Promise<SnapshotBytes> {
    const { index, chain } = position;
    options.onSnapshot(index);
    const state = await bytesOfSnapshot((await inner.snapshot?.()) ?? new Uint8Array(0));
    compareState(index, state);
    return encodeSnapshot({ index, chain }, state);
  }

  /** Reads the state after a delay, so that an entry applied meanwhile raises an alarm. */
  async function stateDigest(): Promise<SnapshotBytes | undefined> {
    const delayMs = options.delayMs();
    if (delayMs > 0) await pause(delayMs);
    options.digests();
    const digest = await inner.stateDigest?.();
    hasCapture &&= digest !== undefined;
    return digest && hasCapture ? streamed(await bytesOfSnapshot(digest)) : digest;
  }

  async function snapshotRange(range: KeyRange): Promise<SnapshotBytes> {
    const source = must(await inner.snapshotRange?.(range), 'a tally gives ranges');
    return encodeSnapshot(appliedNothing, await bytesOfSnapshot(source));
  }

  async function encodeSnapshot(
    { index, chain }: AppliedPosition,
    state: Uint8Array,
  ): Promise<SnapshotBytes> {
    await passFaultPoint('snapshot');
    const delayMs = options.delayMs();
    if (delayMs > 0) await pause(delayMs);
    const padding = options.snapshotPadding();
    const writer = new ByteWriter(32 + state.byteLength + padding);
    writer.uint53(index);
    writer.uint32(chain);
    writer.varint(state.byteLength);
    writer.raw(state);
    writer.raw(new Uint8Array(padding));
    const bytes = checksummed(writer.finish());
    return options.snapshotMode === 'whole' ? bytes : streamed(bytes, 'snapshot');
  }

  function streamed(bytes: Uint8Array, work?: MachineWork): SnapshotBytes {
    const source = chunksOf(bytes, {
      work,
      isExclusive: !hasCapture && options.snapshotMode !== 'concurrently',
    });
    if (hasCapture) asCaptured(source);
    hasCapture = false;
    return source;
  }

  /** @param isExclusive no entry may be applied while the chunks are read */
  async function* chunksOf(
    bytes: Uint8Array,
    {
      work,
      isExclusive,
    }: { readonly work: MachineWork | undefined; readonly isExclusive: boolean },
  ): AsyncGenerator<Uint8Array> {
    if (isExclusive) isSnapshotting = true;
    try {
      for (let at = 0; at < bytes.byteLength; at += chunkBytes) {
        const delayMs = options.delayMs();
        if (delayMs > 0) await pause(delayMs);
        if (work !== undefined) await passFaultPoint(work);
        yield bytes.subarray(at, at + chunkBytes);
      }
    } finally {
      if (isExclusive) isSnapshotting = false;
    }
  }

  async function restore(data: SnapshotData): Promise<void> {
    let restored = appliedNothing;
    const read = async (): Promise<{ readonly index: LogIndex; readonly bytes: Uint8Array }> => {
      const bytes = await data.bytes();
      await passFaultPoint('restore');
      const state = stateIn(bytes, order.partitionId);
      restored = state.place;
      noteRestored(order, restored);
      return { index: restored.index, bytes: state.bytes };
    };
    if (onDisk === undefined) await inner.restore?.(snapshotDataOf((await read()).bytes));
    else await onDisk.restore(read);
    position = restored;
    checkInvariant();
  }

  function checkRange(range: KeyRange): void {
    if (options.failsAt?.(order.partitionId, range)) throw new Error('the range cannot be moved');
  }

  /** Deletes the range and then restores it, so that a fault can strike between the steps. */
  async function restoreRange(
    range: KeyRange,
    data: SnapshotData | undefined,
    sourceIndex?: LogIndex,
  ): Promise<void> {
    checkRange(range);
    await (onDisk ?? inner).restoreRange?.(range, undefined);
    await passFaultPoint('restore');
    if (data !== undefined) {
      const { bytes } = stateIn(await data.bytes(), order.partitionId);
      await (onDisk ?? inner).restoreRange?.(range, snapshotDataOf(bytes), sourceIndex);
    }
    checkInvariant();
  }

  async function copyRange(
    range: KeyRange,
    source: StateMachine,
    sourceIndex?: LogIndex,
  ): Promise<void> {
    if (sourceIndex !== undefined) checkRange(range);
    await passFaultPoint('restore');
    const delayMs = options.delayMs();
    if (delayMs > 0) await pause(delayMs);
    const sourceTally = must(options.tallyOf?.(source), 'the source is a machine of this process');
    await tally?.copyRange(range, sourceTally, sourceIndex);
    checkInvariant();
  }

  const watched: WatchedMachine = {
    // The wrapper lacks `snapshot` or `restore` if the user's machine does, so that the node can
    // refuse it.
    machine: {
      ...forwardedMembers(options.inner),
      apply,
      ...(inner.snapshot === undefined ? {} : { snapshot }),
      concurrentSnapshots: options.snapshotMode === 'concurrently',
      ...(options.snapshotMode === 'captured' && { captureWithin }),
      ...(inner.restore === undefined ? {} : { restore }),
      ...(onDisk === undefined ? {} : { appliedIndex }),
      ...(inner.stateDigest === undefined ? {} : { stateDigest }),
      ...(tally === undefined ? {} : { snapshotRange, restoreRange }),
      ...(tally && options.tallyOf && { copyRange }),
      // Do not bind the `query` of a service: the node uses its direct path for queries only if it
      // finds the original function.
      ...(inner.query && {
        query: instanceOf(inner) ? Reflect.get(inner, 'query') : inner.query.bind(inner),
      }),
    },
    inner: options.inner,
    tally,
    get lastApplied() {
      return position;
    },
  };
  if (onDisk !== undefined) watchOverlaps(watched.machine, options);
  return watched;
}

/** A database that has failed, or is being replaced, has nothing to check. */
function checkService(machine: StateMachine, partitionId: PartitionId): void {
  const instance = instanceOf(machine);
  try {
    if (instance?.restoring === undefined) instance?.checkInvariants?.();
  } catch (error) {
    if (isKommanderError(error, 'APPLY_FAILED')) return;
    const rule = 'The invariants of a service hold';
    throw new ViolationError(rule, String(error), partitionId, error);
  }
}

/**
 * The members that the wrapper passes on unchanged: the codec of results, the methods that only
 * describe the state, and the symbols of a typed machine.
 */
function forwardedMembers(machine: StateMachine): Partial<StateMachine> {
  const keys = ['resultCodec', ...Object.getOwnPropertySymbols(machine)];
  return {
    ...Object.fromEntries(keys.map((key) => [key, Reflect.get(machine, key)])),
    ...(machine.recallsResults && { recallsResults: true }),
    ...(machine.stateOutline && { stateOutline: machine.stateOutline.bind(machine) }),
    ...(machine.agenda && { agenda: machine.agenda.bind(machine) }),
    ...(machine.tryVersion && { tryVersion: machine.tryVersion.bind(machine) }),
    ...(machine._foreignEntries && { _foreignEntries: machine._foreignEntries.bind(machine) }),
    ...(machine._strandedRows && { _strandedRows: machine._strandedRows.bind(machine) }),
    ...(machine.memoryUse && { memoryUse: machine.memoryUse.bind(machine) }),
    ...(machine.freesMemory && { freesMemory: machine.freesMemory.bind(machine) }),
  };
}

function checksummed(content: Uint8Array): Uint8Array {
  const writer = new ByteWriter(content.byteLength + checksumBytes);
  writer.raw(content);
  writer.uint32(crc32(content));
  return writer.finish();
}

function stateIn(
  snapshot: Uint8Array,
  partitionId: PartitionId,
): { readonly place: AppliedPosition; readonly bytes: Uint8Array } {
  const end = snapshot.byteLength - checksumBytes;
  const isIntact =
    end >= 0 &&
    new ByteReader(snapshot.subarray(end)).uint32() === crc32(snapshot.subarray(0, end));
  if (!isIntact) {
    throw new ViolationError(
      'A state machine is given the bytes that one gave, whatever became of them on a disk or on the way',
      `${snapshot.byteLength} bytes are not those of a snapshot`,
      partitionId,
    );
  }
  const reader = new ByteReader(snapshot);
  const position = { index: reader.uint53(), chain: reader.uint32() };
  return { place: position, bytes: reader.view(reader.varint()) };
}
