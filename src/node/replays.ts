// Avoids replaying the log at a restart. The node may restart under another runtime (see
// `ports/runtime.ts`), which may compute another state from the same commands. So a node that shuts
// down gracefully takes snapshots of its typed state machines (`storeMachines`). If a start must
// replay commands all the same, and the runtime has changed, it logs a warning (`restoreMachines`).
// Small states are also stored soon after their last writes (`storeIdleMachine`).
// Untyped machines can tell a replay from a restore and may rely on that, so they are always
// replayed.
//
// A replay rebuilds two things that are not in a snapshot: how much was logged since the last
// checkpoint, and the outcomes, a list of which recent commands the machine refused, which change
// feeds need. Both are saved beside each snapshot, in a `StopNote`.

import { utf8Bytes } from '../base/bytes.ts';
import { type Codec, decode, encode, flag, list, record, text, whole } from '../base/codec.ts';
import { isKommanderError } from '../base/errors.ts';
import { partitionIdMax } from '../cluster/hash-ranges.ts';
import { runtimeSlug } from '../ports/runtime.ts';
import type { LogIndex } from '../raft/types.ts';
import { type Outcomes, refusedCountMin } from '../services/commands/recent-outcomes.ts';
import type { DistantInstance, Instance } from '../services/instance.ts';
import { instanceOf } from '../services/machine.ts';
import type { FieldsRecord } from './added-fields.ts';
import type { CheckpointProgress, Partition, Replicas } from './replica/index.ts';
import {
  checkpointProgressOf,
  needsSnapshotAtStop,
  nextIdlePartition,
  restoreAll,
  resumeCheckpoints,
  snapshotAtStop,
  snapshotWhileIdle,
  storeMeta,
  storeMetaLazily,
  takeWantedSkip,
} from './replica/index.ts';
import {
  decodeMetadata,
  type EventHub,
  isWrite,
  metaKeys,
  type NodeSettings,
  storedRuntime,
} from './shared/index.ts';

/** The snapshots that a stopping node takes at a time. */
const snapshotsAtOnce = 4;
/**
 * The most indexes of refused commands that a stopping node stores, for all partitions together.
 * Further partitions are replayed.
 */
const refusedCountMax = 262_144;
/** The partitions that a warning names. */
const namedMax = 32;
/** A longer end of a log is assumed to have a command. */
const searchedBytesMax = 65_536;
/**
 * The stored name of a runtime is padded to this length, so that a simulation writes the same
 * number of bytes under every runtime.
 */
const runtimeChars = 96;

/**
 * What a replay would have rebuilt besides the state, for a snapshot that is no checkpoint.
 */
export interface StopNote {
  readonly snapshotName: string;
  readonly progress: CheckpointProgress;
  readonly outcomes: Omit<Outcomes, 'refused'> & { readonly refused: readonly LogIndex[] };
}

export const stopNotesCodec: Codec<readonly StopNote[]> = list(
  record<StopNote>({
    snapshotName: text,
    progress: record<CheckpointProgress>({
      index: whole,
      entries: whole,
      bytes: whole,
      isDue: flag,
    }),
    outcomes: record<StopNote['outcomes']>({
      fromIndex: whole,
      endIndex: whole,
      refused: list(whole, 2 * refusedCountMin),
    }),
  }),
  partitionIdMax,
);

export interface Replays {
  /**
   * The runtime of the last start, or of the cluster from which the store was restored. Undefined
   * for a new store, and for one whose metadata has no runtime.
   */
  readonly lastRuntime: string | undefined;
  /** By the names of their snapshots. */
  readonly stopNotes: Map<string, StopNote>;
  /** This start has replayed commands under another runtime. Killing the process undoes that. */
  isProvisional?: true;
}

interface ReplayContext {
  readonly replicas: Replicas;
  readonly replays: Replays;
}

/** @throws WAL_CORRUPT */
export function storedReplays(meta: ReadonlyMap<string, Uint8Array>): Replays {
  const notes = meta.get(metaKeys.stopNotes);
  return decodeMetadata('the notes of the last run', () => ({
    lastRuntime: storedRuntime(meta),
    stopNotes: new Map(
      notes && decode(stopNotesCodec, notes).map((each) => [each.snapshotName, each]),
    ),
  }));
}

/**
 * The metadata for the first write of a start. A stored runtime is not replaced here, but only
 * after `restoreMachines` has logged the change.
 */
export function runtimeMetadata(
  { lastRuntime }: Replays,
  settings: NodeSettings,
): [string, Uint8Array][] {
  return lastRuntime === undefined ? runtimeRecords(settings) : [];
}

function runtimeRecords({ runtime, recordedRuntime }: NodeSettings): [string, Uint8Array][] {
  const records: [string, Uint8Array][] = [
    [metaKeys.runtime, utf8Bytes(runtime.shortName.padEnd(runtimeChars))],
  ];
  if (recordedRuntime !== undefined)
    records.push([metaKeys.fullRuntime, utf8Bytes(recordedRuntime)]);
  return records;
}

/** Brings the state machines of a starting node up to date. @throws as `restoreAll` */
export async function restoreMachines({
  replicas,
  replays,
  fields,
}: ReplayContext & { readonly fields: FieldsRecord }): Promise<void> {
  const restoredIndexes = new Map<Partition, LogIndex>();
  await restoreAll(replicas, async (partition) => {
    await fields.checkSnapshot(
      replicas,
      partition,
      async (names) => await typedSideOf(partition)?.fillFields?.(names),
    );
    // If the replica last stopped at an entry, an administrator may have asked to skip that entry.
    if (replicas.skips.failedEntries.has(partition.id)) await takeWantedSkip(replicas, partition);
    restoredIndexes.set(partition, partition.applyState.machineIndex);
    const note = noteOf(replays, partition);
    if (note === undefined) return;
    resumeCheckpoints(replicas, partition, note.progress);
    await setOrGetOutcomes(replicas, partition, {
      ...note.outcomes,
      refused: [...note.outcomes.refused],
    });
  });
  fields.store(replicas);
  const { runtime, recordedRuntime = runtime.shortName } = replicas.settings;
  const { lastRuntime: before = recordedRuntime } = replays;
  if (before === recordedRuntime) return;
  if (![runtime.name, runtime.shortName].map(runtimeSlug).includes(runtimeSlug(before)))
    await reportOtherRuntime({ replicas, replays }, before, restoredIndexes);
  for (const [key, bytes] of runtimeRecords(replicas.settings)) storeMeta(replicas, key, bytes);
}

async function reportOtherRuntime(
  { replicas, replays }: ReplayContext,
  before: string,
  restoredIndexes: ReadonlyMap<Partition, LogIndex>,
): Promise<void> {
  const partitionIds: number[] = [];
  for (const [partition, index] of restoredIndexes)
    if (await isReplayed(replicas, partition, index)) partitionIds.push(partition.id);
  const fields = { before, now: replicas.settings.runtime.name };
  if (partitionIds.length === 0)
    replicas.observe({ level: 'info', name: 'runtime-changed', fields });
  else {
    const advice =
      'this runtime may compute other numbers and strings from the same commands. Compare the replicas with verify(), and rebuild one that differs from a node that has not replayed. Without such a node, as after a restore, restore a backup under the former runtime. A state in memory also returns under that runtime if you kill this process now: a graceful shutdown or a checkpoint stores the new results';
    const replayed = { partitionIds: partitionIds.slice(0, namedMax), count: partitionIds.length };
    replays.isProvisional = true;
    const name = 'replayed-under-other-runtime';
    replicas.observe({ level: 'warn', name, fields: { ...fields, ...replayed, advice } });
  }
}

/**
 * Whether this start replays commands of the application. After a crash, acknowledged entries may
 * lie beyond the stored commit index, and are then replayed later.
 */
async function isReplayed(
  { wal }: Replicas,
  partition: Partition,
  restoredIndex: LogIndex,
): Promise<boolean> {
  const { id, machine, versionState, applyState, raft } = partition;
  if (id === 0 || machine === undefined || versionState?.facts.isBuiltIn) return false;
  if (applyState.machineIndex > restoredIndex) return true;
  const [fromIndex, endIndex] = [applyState.lastApplied + 1, raft.log.lastIndex + 1];
  if (fromIndex >= endIndex) return false;
  // A leader that has handed over often ends with its successor's empty entry. What cannot be read
  // counts as a command, and is reported when it is to be applied.
  const entries = await wal
    .read({ partitionId: id, fromIndex, endIndex, bytesMax: searchedBytesMax })
    .catch(() => []);
  return entries.length < endIndex - fromIndex || entries.some(isWrite);
}

/**
 * Takes the snapshots at shutdown, those of the busiest partitions first. The caller limits its
 * wait, and what is not stored by then is replayed.
 *
 * @param drained resolves when the node applies no more entries
 */
export async function storeMachines(context: ReplayContext, drained: Promise<void>): Promise<void> {
  const { replicas } = context;
  const pendingPartitions = [...replicas.partitions.values()]
    .filter(({ machine, versionState }) => instanceOf(machine) && !versionState?.facts.isBuiltIn)
    .filter((partition) => needsSnapshotAtStop(replicas, partition))
    .sort((one, other) => one.checkpoints.entries - other.checkpoints.entries);
  const notes = new NoteList(context);
  const storeNext = async (): Promise<void> => {
    for (
      let next = pendingPartitions.pop();
      next && !replicas.node.isDrained;
      next = pendingPartitions.pop()
    )
      if (await notes.tryReserve(next))
        await notes.add(next, await snapshotAtStop(replicas, next, drained));
  };
  void drained.then(() => notes.store());
  await Promise.all(Array.from({ length: snapshotsAtOnce }, storeNext));
}

/** Stores the next small state that has had no write for a moment. Called at every tick. */
export function storeIdleMachine(context: ReplayContext): void {
  const { replicas, replays } = context;
  const partition = replays.isProvisional ? undefined : nextIdlePartition(replicas);
  if (partition === undefined) return;
  const notes = new NoteList(context);
  void snapshotWhileIdle(replicas, partition, () => notes.tryReserve(partition)).then(
    async (name) => {
      await notes.add(partition, name);
      notes.store();
      storeIdleMachine(context);
    },
  );
}

/** The notes of all partitions, while snapshots are added. */
class NoteList {
  readonly #context: ReplayContext;
  #refusedCount = 0;
  #isChanged = false;

  constructor(context: ReplayContext) {
    this.#context = context;
    for (const partition of context.replicas.partitions.values())
      this.#refusedCount += refusedIn(noteOf(context.replays, partition));
  }

  /** @returns false if the partition must be replayed, as when its note would be too large */
  async tryReserve(partition: Partition): Promise<boolean> {
    const { replicas, replays } = this.#context;
    const outcomes = await setOrGetOutcomes(replicas, partition);
    // The new note replaces the partition's earlier one.
    const addedCount = (outcomes?.refused.length ?? 0) - refusedIn(noteOf(replays, partition));
    if (outcomes === undefined || this.#refusedCount + addedCount > refusedCountMax) return false;
    this.#refusedCount += addedCount;
    return true;
  }

  async add(partition: Partition, snapshotName: string | undefined): Promise<void> {
    const { replicas, replays } = this.#context;
    // Read the outcomes again: more commands may have been applied meanwhile.
    const found = snapshotName && (await setOrGetOutcomes(replicas, partition));
    if (!snapshotName || !found) return;
    const outcomes = { ...found, refused: [...found.refused] };
    const progress = checkpointProgressOf(replicas, partition);
    replays.stopNotes.set(snapshotName, { snapshotName, progress, outcomes });
    this.#isChanged = true;
  }

  /** Drops the notes of snapshots that have been replaced. */
  store(): void {
    if (!this.#isChanged) return;
    const { replicas, replays } = this.#context;
    const names = new Set(
      [...replicas.partitions.values()].map(
        ({ storage }) => storage.baseNames.at(-1) ?? storage.durableBase?.stored?.name,
      ),
    );
    for (const name of replays.stopNotes.keys())
      if (!names.has(name)) replays.stopNotes.delete(name);
    const bytes = encode(stopNotesCodec, [...replays.stopNotes.values()]);
    storeMetaLazily(replicas, metaKeys.stopNotes, bytes);
  }
}

/** The note of the snapshot that is the base of the partition's log. */
function noteOf({ stopNotes }: Replays, { storage }: Partition): StopNote | undefined {
  return stopNotes.get(storage.durableBase?.stored?.name ?? '');
}

function refusedIn(note: StopNote | undefined): number {
  return note?.outcomes.refused.length ?? 0;
}

function typedSideOf({ machine }: Partition): Instance<unknown> | DistantInstance | undefined {
  return instanceOf(machine);
}

/** `exchangeOutcomes` for a partition's machine, which may run in another thread. */
async function setOrGetOutcomes(
  { events }: Replicas,
  partition: Partition,
  given?: Outcomes,
): Promise<Outcomes | undefined> {
  const instance = typedSideOf(partition);
  if (instance === undefined) return undefined;
  if ('outcomes' in instance) return exchangeOutcomes(instance, { events, given });
  return await instance.exchangeOutcomes(given).catch((error: unknown) => {
    // The application's thread has ended.
    if (isKommanderError(error)) return undefined;
    throw error;
  });
}

/**
 * Sets or gets a machine's outcomes (which recent commands were refused), which its feeds need.
 * They are set at the start from the note of the last shutdown, and read at the next shutdown.
 *
 * @returns undefined if the application listens to replays, so that the commands must be replayed
 */
export function exchangeOutcomes(
  instance: Instance<unknown>,
  { events, given }: { readonly events: EventHub; readonly given: Outcomes | undefined },
): Outcomes | undefined {
  if (given !== undefined) instance.outcomes = given;
  return events.has('entryRestored') ? undefined : instance.outcomes;
}
