// The key-value state machine: one per partition, the same on every replica. It applies commands in log order and
// answers reads from memory. The index of a key's last write is its version: conditions compare it. Whether a read is
// linearizable is decided by the caller (`node.read` first), not here.

import { setImmediate as nextTurn } from 'node:timers/promises';
import { assert, must } from '../base/assert.ts';
import { decode, encode } from '../base/codec.ts';
import { KommanderError } from '../base/errors.ts';
import type {
  CommittedEntry,
  KeyRange,
  SnapshotData,
  StateMachine,
} from '../ports/state-machine.ts';
import type { LogIndex } from '../raft/types.ts';
import { commandEntryType, decodeCommand, type KeyValueCommand } from './key-value-command.ts';
import { decodeQuery, encodeAnswer } from './key-value-query.ts';
import {
  answeredKeysMax,
  type KeySelection,
  keysCodec,
  type ListedKey,
  requestCodec,
  requestFormat,
  sizeCodec,
  valueCodec,
} from './key-value-requests.ts';
import { readState, type StateView, viewState } from './key-value-snapshot.ts';
import { type SortedKeys, sortedKeys } from './sorted-keys.ts';
import type { StoredValue } from './stored-value.ts';
import { type Change, watchFormat } from './watch/queries.ts';

/** What `apply` returns for a command. */
export type KeyValueResult =
  /** It took effect; `index` is the command's version. */
  | { readonly outcome: 'applied'; readonly index: LogIndex }
  /** The condition did not hold: `presentIndex` is the index of the key's last write, 0 when there is no such key. */
  | { readonly outcome: 'conditionFailed'; readonly presentIndex: LogIndex }
  /** A delete of a key that does not exist. */
  | { readonly outcome: 'notFound' };

/** What watches need of a machine. */
interface Watching {
  /** Called for every command; one without effect has no change. */
  note(version: number, change: Change | undefined): void;
  answer(request: Uint8Array): Uint8Array;
}

/** The state from which a range is taken. */
interface OtherState {
  /** Ascending. */
  readonly keys: Iterable<string>;
  readonly values: ReadonlyMap<string, StoredValue>;
  readonly versionFloor: number;
}

/** Bytes per key besides the key and its value, in a snapshot and roughly in memory. */
const recordOverheadBytes = 32;
/** Keys that a split or merge handles before the node may answer its peers again. */
export const keysPerTurn = 2_048;

export class KeyValueMachine implements StateMachine {
  readonly concurrentSnapshots = true;
  #values = new Map<string, StoredValue>();
  #keys: SortedKeys = sortedKeys();
  /** Snapshots that are being taken. */
  readonly #views = new Set<StateView>();
  /** Invariant: no stored version is higher, and every later one is. */
  #lastVersion = 0;
  /**
   * A merge brings keys from a log that may be longer. Until this log has caught up, versions count on from here instead of
   * being log indexes, so that those of a key never repeat. Otherwise 0. Part of the replicated state.
   */
  #versionFloor = 0;
  #stateBytes = 0;
  #writeCount = 0;
  #sample: { readonly keys: string[]; readonly count: number } | undefined;
  readonly #watching: Watching | undefined;

  constructor(watching?: Watching) {
    this.#watching = watching;
  }

  get versionFloor(): number {
    return this.#versionFloor;
  }

  /** Commands that this replica has applied since it was opened. */
  get writeCount(): number {
    return this.#writeCount;
  }

  get keyCount(): number {
    return this.#values.size;
  }

  /** Bytes of all keys and values with their overhead: about the size of a snapshot. */
  get stateBytes(): number {
    return this.#stateBytes;
  }

  /** @throws MALFORMED_COMMAND an entry is not a command; the replica stops */
  apply(entries: readonly CommittedEntry[]): readonly KeyValueResult[] {
    return entries.map((entry) => {
      const command = commandOf(entry);
      this.#noteWrite(command.key);
      const result = this.#applyCommand(command, entry);
      if (result.outcome !== 'applied') this.#watching?.note(entry.index, undefined);
      return result;
    });
  }

  /** @throws MALFORMED_COMMAND the data is not a command; the message says why */
  accepts(type: string, data: Uint8Array): boolean {
    if (type !== commandEntryType) return false;
    decodeCommand(data);
    return true;
  }

  /**
   * Answers as `key-value-query.ts`, `key-value-requests.ts` and `watch/queries.ts` say.
   *
   * @throws MalformedBytesError
   */
  query(request: Uint8Array): Uint8Array {
    if (request[0] === watchFormat && this.#watching) return this.#watching.answer(request);
    if (request[0] !== requestFormat) return encodeAnswer(this.get(decodeQuery(request)));
    const asked = decode(requestCodec, request);
    if (asked.kind === 'value') return encode(valueCodec, this.get(asked.key));
    if (asked.kind === 'size') return encode(sizeCodec, this);
    const limit = Math.min(asked.limit, answeredKeysMax);
    return encode(keysCodec, this.list({ ...asked, limit }));
  }

  get(key: string): StoredValue | undefined {
    return this.#values.get(key);
  }

  /** The selected keys, ascending. */
  list({ prefix, after, before, limit }: KeySelection): readonly ListedKey[] {
    const listed: ListedKey[] = [];
    const from = after !== undefined && after > prefix ? after : prefix;
    for (const key of this.#keys.from(from)) {
      if (listed.length >= limit || !key.startsWith(prefix)) break;
      if (before !== undefined && key >= before) break;
      if (key === after) continue;
      const stored = this.#values.get(key);
      if (stored === undefined) continue;
      const { index, term, value } = stored;
      listed.push({ key, index, term, valueBytes: value.byteLength });
    }
    return listed;
  }

  /** About `count` keys, each of which stands for the same number of bytes: a large one appears several times. */
  sampleBytes(count: number): readonly string[] {
    const keys: string[] = [];
    let bytes = 0;
    for (const [key, stored] of this.#values) {
      bytes += recordBytes(key, stored);
      while ((keys.length + 0.5) * this.#stateBytes < bytes * count) keys.push(key);
    }
    return keys;
  }

  /** Notes the keys of the next `count` commands. @returns those that were noted since the previous call */
  sampleWrites(count: number): readonly string[] {
    const keys = this.#sample?.keys ?? [];
    this.#sample = count === 0 ? undefined : { keys: [], count };
    return keys;
  }

  /** The whole state as bytes, in pieces; deterministic for equal states. Writes may continue while the pieces are taken. */
  snapshot(): Iterable<Uint8Array> {
    return this.#view(this.#keys);
  }

  async snapshotRange(range: KeyRange): Promise<Iterable<Uint8Array>> {
    const keys: string[] = [];
    await visitInTurns(this.#keys.from(''), (key) => {
      if (range.has(key)) keys.push(key);
    });
    return this.#view(sortedKeys(keys));
  }

  /**
   * Replaces the whole state; on an error nothing is changed. The bytes are copied.
   *
   * @throws SNAPSHOT_CORRUPT the checksum or the version does not match
   */
  async restore(data: SnapshotData): Promise<void> {
    const restored = await readState(data);
    this.#values = restored;
    this.#keys = sortedKeys([...restored.keys()].sort());
    this.#views.clear();
    this.#versionFloor = restored.versionFloor;
    this.#stateBytes = 0;
    this.#lastVersion = 0;
    for (const [key, stored] of restored) this.#count(key, stored);
  }

  /** On an error nothing is changed. @throws SNAPSHOT_CORRUPT */
  async restoreRange(
    range: KeyRange,
    data: SnapshotData | undefined,
    sourceIndex = 0,
  ): Promise<void> {
    const taken = data && (await readState(data));
    const other = taken && { keys: taken.keys(), values: taken, versionFloor: taken.versionFloor };
    await this.#replace(range, other, sourceIndex);
  }

  /** Values never change, so both machines share them. */
  async copyRange(range: KeyRange, source: StateMachine, sourceIndex?: LogIndex): Promise<void> {
    assert(source instanceof KeyValueMachine, 'all partitions of a server hold keys');
    const { versionFloor } = source;
    const other = { keys: source.#keys.from(''), values: source.#values, versionFloor };
    await this.#replace(range, other, sourceIndex ?? 0);
    // The log of a split continues that of its source.
    if (sourceIndex === undefined) this.#versionFloor = versionFloor;
  }

  async #replace(
    range: KeyRange,
    other: OtherState | undefined,
    sourceIndex: LogIndex,
  ): Promise<void> {
    // Unfinished snapshots keep the former state.
    if (this.#views.size > 0) this.#values = new Map(this.#values);
    this.#views.clear();
    const keys: string[] = [];
    await visitInTurns(this.#keys.from(''), (key) => {
      if (range.has(key)) this.#forget(key);
      else keys.push(key);
    });
    const keptCount = keys.length;
    if (other !== undefined) {
      // Deleted keys have left no version, but none was above the source's index and floor.
      this.#versionFloor = Math.max(this.#versionFloor, other.versionFloor, sourceIndex);
      await visitInTurns(other.keys, (key) => {
        // In a merge too: a program that names partitions itself may have written a key to the wrong one.
        if (!range.has(key)) return;
        const stored = must(other.values.get(key), 'every key has a value');
        keys.push(key);
        this.#values.set(key, stored);
        this.#count(key, stored);
        this.#versionFloor = Math.max(this.#versionFloor, stored.index);
      });
      // Two ascending runs, which are sorted in one pass.
      if (keptCount > 0) keys.sort();
    }
    this.#keys = sortedKeys(keys);
  }

  #view(keys: SortedKeys): StateView {
    const state = {
      values: this.#values,
      keys,
      index: this.#lastVersion,
      versionFloor: this.#versionFloor,
    };
    const view = viewState(state, (ended) => this.#views.delete(ended));
    this.#views.add(view);
    return view;
  }

  #noteWrite(key: string): void {
    this.#writeCount += 1;
    const sample = this.#sample;
    if (sample !== undefined && sample.keys.length < sample.count) sample.keys.push(key);
  }

  #applyCommand(command: KeyValueCommand, entry: CommittedEntry): KeyValueResult {
    const { key, ifIndex } = command;
    const presentIndex = this.#values.get(key)?.index ?? 0;
    if (ifIndex !== undefined && ifIndex !== presentIndex) {
      return { outcome: 'conditionFailed', presentIndex };
    }
    if (command.operation === 'delete' && presentIndex === 0) return { outcome: 'notFound' };
    const index = Math.max(entry.index, this.#versionFloor + 1);
    this.#versionFloor = index > entry.index ? index : 0;
    const value = command.operation === 'put' ? copyOf(command.value) : undefined;
    this.#watching?.note(index, { key, version: index, value });
    if (value !== undefined) {
      this.#put(key, { value, index, term: entry.term });
    } else {
      this.#forget(key);
      this.#keys.remove(key);
    }
    return { outcome: 'applied', index };
  }

  #put(key: string, stored: StoredValue): void {
    const replaced = this.#values.get(key);
    if (replaced === undefined) {
      this.#keys.add(key);
    } else {
      this.#noteChange(key, replaced, false);
      this.#stateBytes -= recordBytes(key, replaced);
    }
    this.#values.set(key, stored);
    this.#count(key, stored);
  }

  #count(key: string, stored: StoredValue): void {
    this.#stateBytes += recordBytes(key, stored);
    this.#lastVersion = Math.max(this.#lastVersion, stored.index);
  }

  /** The caller takes the key out of the sorted ones. */
  #forget(key: string): void {
    const removed = must(this.#values.get(key), 'only a stored key is removed');
    this.#noteChange(key, removed, true);
    this.#values.delete(key);
    this.#stateBytes -= recordBytes(key, removed);
  }

  #noteChange(key: string, present: StoredValue, isRemoved: boolean): void {
    for (const view of this.#views) view.noteChange(key, present, isRemoved);
  }
}

async function visitInTurns<Item>(
  items: Iterable<Item>,
  visit: (item: Item) => void,
): Promise<void> {
  let count = 0;
  for (const item of items) {
    visit(item);
    count += 1;
    if (count % keysPerTurn === 0) await nextTurn();
  }
}

function recordBytes(key: string, { value }: StoredValue): number {
  return Buffer.byteLength(key) + recordOverheadBytes + value.byteLength;
}

/** A copy that shares nothing; `slice` of a Node.js buffer would be a view. */
function copyOf(view: Uint8Array): Uint8Array {
  return new Uint8Array(view);
}

function commandOf(entry: CommittedEntry): KeyValueCommand {
  if (entry.type === commandEntryType) return decodeCommand(entry.data);
  throw new KommanderError(
    `entry ${entry.index} of partition ${entry.partitionId} has type "${entry.type}", not "${commandEntryType}"`,
    {
      code: 'MALFORMED_COMMAND',
      details: { partitionId: entry.partitionId, index: entry.index, type: entry.type },
    },
  );
}
