// The key-value state machine: one per partition, the same on every replica. It applies commands in
// log order and answers reads from memory. Whether a read is linearizable is decided by the caller
// (`node.read` first), not here.
//
// A key's version, often named `index`, is the log index of its last write (but see
// `#versionFloor`); conditional writes compare it. The machine's version is something else: it says
// which kinds of command are in use (`#machineVersion`).
//
// The state is two tables, the keys and their expiry (`Lifetimes`). After a split or merge, a
// table's records are copied into a new table in the background, which is called a move
// (`table/move.ts`). Meanwhile a table's `state` serves reads, while its `table` is incomplete.

import { assert } from '../../../base/assert.ts';
import { decode, encode, encodeShared, flag } from '../../../base/codec.ts';
import { KommanderError } from '../../../base/errors.ts';
import type {
  CommittedEntry,
  KeyRange,
  LogIndex,
  MemoryUse,
  SnapshotBytes,
  SnapshotData,
  StateMachine,
} from '../../../index.ts';
import { type Agenda, serviceStepOf } from '../../../tools.ts';
import {
  commandEntryType,
  decodeCommand,
  type KeyValueCommand,
  type PutCommand,
} from './command.ts';
import { entriesIn } from './entry-listing.ts';
import {
  decodeExtended,
  type ExtendedCommand,
  entryChangesMax,
  extendedVersion,
  isExtended,
  isFreeing,
  keysOf,
  type LeaseCommand,
} from './extended-command.ts';
import { Lifetimes, recordRange } from './lifetimes.ts';
import { decodeQuery, encodeAnswer } from './query.ts';
import {
  answeredKeysMax,
  entriesCodec,
  type KeySelection,
  keysCodec,
  type ListedKey,
  leasesCodec,
  requestCodec,
  requestFormat,
  sizeCodec,
  valueCodec,
} from './requests.ts';
import { readState, type StateHead, stateSnapshot } from './snapshot.ts';
import type { FoundValue, LeaseState } from './stored-value.ts';
import { fieldsOf, KeyTable, storedOf, versionOf } from './table/key-table.ts';
import { MovingTable } from './table/moving-table.ts';
import { highestVersion, sampleKeys } from './table/surveys.ts';
import { digestOf } from './table/totals.ts';
import { planTransaction, type TransactionResult } from './transaction.ts';
import { type Change, watchFormat } from './watch-queries.ts';

/**
 * A state of more bytes is dropped before a restore begins, so that the old and the new state need
 * not fit into memory together.
 */
export const keptBytesMax = 1_048_576;

/** What `apply` returns for a command. */
export type KeyValueResult =
  /** It took effect; `index` is the command's version. */
  | { readonly outcome: 'applied'; readonly index: LogIndex }
  /**
   * The condition did not hold: `presentIndex` is the index of the key's last write, 0 when there
   * is no such key.
   */
  | { readonly outcome: 'conditionFailed'; readonly presentIndex: LogIndex }
  /** A delete of a key that does not exist. */
  | { readonly outcome: 'notFound' };

/** What `apply` returns for the delete of a range, or of the keys of a lease. */
export interface RangeDeleteResult {
  readonly outcome: 'deleted';
  readonly count: number;
  /** The last deleted key, if the range may have more. */
  readonly after?: string | undefined;
  /** The `endHash` of the `RangeDelete` command. */
  readonly endHash?: number;
}

/** What `apply` returns for the grant, renewal or revocation of a lease. */
export interface LeaseResult {
  readonly outcome: 'lease';
  /** Undefined if the lease has ended. */
  readonly state?: LeaseState | undefined;
}

type AnyResult = KeyValueResult | TransactionResult | RangeDeleteResult | LeaseResult | undefined;

/** A put if it has a value, and otherwise a delete. */
type KeyWrite = Partial<Pick<PutCommand, 'value' | 'lifetime'>> & Pick<Change, 'key' | 'isExpiry'>;

/** What watches need of a machine. */
interface WatchHooks {
  /**
   * Called once for every change. For an entry that changes nothing, `change` is undefined. The
   * changes of one entry have the same version. The value is a view of the entry.
   */
  recordChange(version: number, change: Change | undefined): void;
  answer(request: Uint8Array): Uint8Array;
}

/** A digest waits for a move with at most this many keys left, about a tenth of a second. */
export const awaitedKeysMax = 50_000;

/**
 * The most timers that one `fire` entry fires, in a few milliseconds. Replay of existing logs
 * depends on this number.
 */
export const firedMax = 512;

export class KeyValueMachine implements StateMachine {
  readonly concurrentSnapshots = true;
  readonly #keys = new MovingTable();
  readonly #lifetimes = new Lifetimes();
  /**
   * Set while a restore has given up the old state. If that restore fails, the promise rejects and
   * stays set.
   */
  #restoring: Promise<void> | undefined;
  /**
   * A key's version must never repeat. It is normally a log index, but a merge brings keys from
   * another log, whose indexes may be higher. If a key arrives with version 900 while this log is
   * at 500, the next writes get 901, 902 and so on. This is the last such version, and 0 once the
   * log has caught up. Part of the replicated state.
   */
  #versionFloor = 0;
  /**
   * 1, or 2 once extended commands (transactions, leases, range deletes) are in use. Part of the
   * replicated state. It never goes back: a merge takes the later of two versions.
   */
  #machineVersion = 1;
  #writeCount = 0;
  #sample: { readonly keys: string[]; readonly count: number } | undefined;
  readonly #watchHooks: WatchHooks | undefined;

  constructor(watching?: WatchHooks) {
    this.#watchHooks = watching;
  }

  get versionFloor(): number {
    return this.#versionFloor;
  }

  /** Commands that this replica has applied since it was opened. */
  get writeCount(): number {
    return this.#writeCount;
  }

  /**
   * Too low for a moment after a split or merge, as is `stateBytes`. A query waits for the exact
   * size.
   */
  get keyCount(): number {
    return this.#keys.table.totals.keyCount;
  }

  /** Bytes of all keys and values with their overhead: about the size of a snapshot. */
  get stateBytes(): number {
    return this.#keys.table.totals.bytes + this.#lifetimes.records.table.totals.bytes;
  }

  /** @throws MALFORMED_COMMAND an entry is not a command; the replica stops */
  apply(entries: readonly CommittedEntry[]): readonly AnyResult[] {
    return entries.map((entry) => {
      if (entry.type !== commandEntryType) return this.#applyServiceStep(entry);
      if (isExtended(entry.data)) return this.#applyExtended(decodeExtended(entry.data), entry);
      return this.#applyCommand(decodeCommand(entry.data), entry);
    });
  }

  /**
   * Tells the node the machine's versions and its next timer. `isOnDemand`: a partition moves to
   * version 2 only when a caller asks for it. A cluster that uses no extended command stays at
   * version 1.
   */
  agenda(): Agenda {
    const version = this.#machineVersion;
    return {
      version,
      oldestVersion: 1,
      newestVersion: extendedVersion,
      isPlain: version === 1,
      isOnDemand: true,
      isBuiltIn: true,
      canSplit: true,
      ...this.#lifetimes.agenda(),
    };
  }

  /**
   * Extended commands are left to the HTTP API, which knows whether their keys belong here.
   * @throws MALFORMED_COMMAND the data is not a command; the message says why
   */
  accepts(type: string, data: Uint8Array): boolean {
    if (type !== commandEntryType) return false;
    decodeCommand(data);
    return true;
  }

  /** @throws MALFORMED_COMMAND */
  freesMemory(type: string, data: Uint8Array): boolean {
    if (type !== commandEntryType) return false;
    if (isExtended(data)) return isFreeing(decodeExtended(data));
    return decodeCommand(data).operation === 'delete';
  }

  memoryUse(): MemoryUse {
    return { stateBytes: this.#keys.expectedBytes + this.#lifetimes.records.expectedBytes };
  }

  /**
   * A digest of the keys, values, versions, terms and lifetimes at the time of the call, whatever
   * is applied later. Usually it is returned at once. During a short move it waits for the end of
   * the move, and during a long move there is no digest. The version floor is left out: if it
   * differs, so does the next version.
   */
  stateDigest(): Uint8Array | Promise<Uint8Array> | undefined {
    // Writes are blocked until the digest is ready, so do not wait for a long move.
    if (this.#tables.some(({ move }) => (move?.restKeyCount ?? 0) > awaitedKeysMax))
      return undefined;
    const keys = this.#keys.whenComplete(({ totals }) => digestOf(totals));
    const lifetimes = this.#lifetimes.digest();
    if (keys instanceof Uint8Array && lifetimes instanceof Uint8Array)
      return Buffer.concat([keys, lifetimes]);
    return Promise.all([keys, lifetimes]).then((parts) => Buffer.concat(parts));
  }

  /**
   * Answers as `query.ts`, `requests.ts` and `watch-queries.ts` say.
   *
   * @throws MalformedBytesError
   */
  query(request: Uint8Array): Uint8Array | Promise<Uint8Array> {
    if (this.#restoring !== undefined) return this.#restoring.then(() => this.query(request));
    if (request[0] === watchFormat && this.#watchHooks) return this.#watchHooks.answer(request);
    if (request[0] !== requestFormat) return encodeAnswer(this.get(decodeQuery(request)));
    const parsed = decode(requestCodec, request);
    if (parsed.kind === 'value') return encodeShared(valueCodec, this.get(parsed.key));
    if (parsed.kind === 'entries') return encode(entriesCodec, entriesIn(this, parsed));
    if (parsed.kind === 'size') return this.#size();
    if (parsed.kind === 'switched') return encode(flag, this.#machineVersion === extendedVersion);
    if (parsed.kind === 'leases')
      return encode(
        leasesCodec,
        parsed.leases.map((lease) => this.#lifetimes.leaseOf(lease)),
      );
    if (parsed.kind === 'attached')
      return encode(flag, this.#lifetimes.keysOf(parsed.lease, 1).length > 0);
    const limit = Math.min(parsed.limit, answeredKeysMax);
    return encode(keysCodec, this.list({ ...parsed, limit }));
  }

  get(key: string): FoundValue | undefined {
    assert(this.#restoring === undefined, 'reads wait for a restore');
    const place = this.#keys.state.find(key);
    if (place === undefined) return undefined;
    const expiry = this.#lifetimes.expiryOf(key);
    return expiry === undefined ? storedOf(place) : { ...storedOf(place), expiry };
  }

  /** The first leases after `after` that have keys in this partition; none during a move. */
  attachedLeases(after: string | undefined, countMax: number): readonly string[] {
    return this.#lifetimes.attachedLeases(after, countMax);
  }

  /** 0 if there is no such key. */
  versionOf(key: string): number {
    const place = this.#keys.state.find(key);
    return place === undefined ? 0 : versionOf(place);
  }

  /** The selected keys, ascending. */
  list({ prefix, after = '', from = '', before, limit }: KeySelection): readonly ListedKey[] {
    const listed: ListedKey[] = [];
    const [, , first = ''] = [prefix, after, from].sort();
    this.#keys.state.scan(first, (key, place) => {
      if (listed.length >= limit || !key.startsWith(prefix)) return false;
      if (before !== undefined && key >= before) return false;
      const { index, term, valueStart, end } = fieldsOf(place);
      if (key !== after) listed.push({ key, index, term, valueBytes: end - valueStart });
      return true;
    });
    return listed;
  }

  /**
   * About `count` keys, each of which stands for the same number of bytes: a large one appears
   * several times.
   */
  sampleBytes(count: number): readonly string[] {
    return sampleKeys(this.#keys.table, count);
  }

  /**
   * Notes the keys of the next `count` commands.
   * @returns those that were noted since the previous call
   */
  sampleWrites(count: number): readonly string[] {
    const keys = this.#sample?.keys ?? [];
    this.#sample = count === 0 ? undefined : { keys: [], count };
    return keys;
  }

  /**
   * The whole state as bytes, in chunks; deterministic for equal states. Writes may continue while
   * the chunks are read.
   */
  snapshot(): SnapshotBytes {
    return stateSnapshot(
      this.#tables.map(({ state }) => state),
      this.#snapshotHeader,
    );
  }

  async snapshotRange(range: KeyRange): Promise<SnapshotBytes> {
    await this.#awaitMoves();
    const tables = [
      await this.#keys.partIn(range),
      await this.#lifetimes.records.partIn(recordRange(range)),
    ];
    const snapshot = stateSnapshot(tables, this.#snapshotHeader);
    for (const table of tables) table.abandon();
    return snapshot;
  }

  /**
   * Replaces the whole state. The bytes are copied. On an error a state of up to `keptBytesMax` is
   * unchanged; a larger one is gone, and queries fail until a restore succeeds.
   *
   * @throws SNAPSHOT_CORRUPT the checksum or the version does not match
   */
  async restore(data: SnapshotData): Promise<void> {
    await this.#awaitMoves();
    const keepsOldState = this.stateBytes <= keptBytesMax && this.#restoring === undefined;
    if (!keepsOldState) for (const each of this.#tables) each.adopt(new KeyTable());
    const restoring = readState(data).then(
      ({ table, lifetimes, time, versionFloor, machineVersion }) => {
        this.#keys.adopt(table);
        this.#lifetimes.adopt(lifetimes, time);
        this.#versionFloor = versionFloor;
        this.#machineVersion = machineVersion;
        this.#restoring = undefined;
      },
    );
    if (!keepsOldState) this.#restoring = restoring;
    await restoring;
  }

  /** On an error nothing is changed. @throws SNAPSHOT_CORRUPT */
  async restoreRange(
    range: KeyRange,
    data: SnapshotData | undefined,
    sourceIndex = 0,
  ): Promise<void> {
    const incoming = data && (await readState(data));
    await this.#awaitMoves();
    const inside = incoming?.table ?? new KeyTable();
    if (incoming !== undefined)
      await this.#raiseFloor(range, inside, Math.max(incoming.versionFloor, sourceIndex));
    this.#machineVersion = Math.max(this.#machineVersion, incoming?.machineVersion ?? 1);
    this.#keys.replace(range, inside);
    inside.abandon();
    const lifetimes = incoming?.lifetimes ?? new KeyTable();
    await this.#lifetimes.replace(range, lifetimes, incoming?.time);
    lifetimes.abandon();
  }

  /**
   * Takes the keys in `range` from another machine in memory, for a split, or with `sourceIndex`
   * for a merge. The time does not depend on the number of keys: the source only shares its table,
   * from which a move then copies them.
   */
  async copyRange(range: KeyRange, source: StateMachine, sourceIndex?: LogIndex): Promise<void> {
    assert(source instanceof KeyValueMachine, 'all partitions of a server hold keys');
    await this.#awaitMoves();
    await source.#awaitMoves();
    // After a split, the new log continues the indexes of the source's, so the same floor holds.
    if (sourceIndex === undefined) this.#versionFloor = source.versionFloor;
    else
      await this.#raiseFloor(range, source.#keys.table, Math.max(source.versionFloor, sourceIndex));
    this.#machineVersion = Math.max(this.#machineVersion, source.#machineVersion);
    this.#keys.replace(range, source.#keys.share());
    await this.#lifetimes.replace(range, source.#lifetimes.records.share(), source.#lifetimes.time);
  }

  /** In the order of a snapshot. */
  get #tables(): readonly MovingTable[] {
    return [this.#keys, this.#lifetimes.records];
  }

  /** Waits for the moves that are under way. */
  async #awaitMoves(): Promise<void> {
    for (const each of this.#tables) await each.move?.done;
  }

  get #snapshotHeader(): StateHead {
    return {
      versionFloor: this.#versionFloor,
      machineVersion: this.#machineVersion,
      time: this.#lifetimes.time,
    };
  }

  /**
   * Raises the version floor above every version that a merge brings in.
   *
   * @param sourceFloor no version of the source was higher, not even that of a deleted key; 0 if
   *   that is not known
   */
  async #raiseFloor(range: KeyRange, incoming: KeyTable, sourceFloor: number): Promise<void> {
    const floor = Math.max(this.#versionFloor, sourceFloor);
    const highest = incoming.lastVersion <= floor ? floor : await highestVersion(incoming, range);
    this.#versionFloor = Math.max(floor, highest);
  }

  async #size(): Promise<Uint8Array> {
    await this.#awaitMoves();
    return encode(sizeCodec, this);
  }

  #noteWrite(key: string): void {
    this.#writeCount += 1;
    const sample = this.#sample;
    if (sample !== undefined && sample.keys.length < sample.count) sample.keys.push(key);
  }

  #applyCommand(command: KeyValueCommand, entry: CommittedEntry): KeyValueResult {
    const { key, ifIndex } = command;
    this.#noteWrite(key);
    const isPlainPut = ifIndex === undefined && command.operation === 'put';
    const presentIndex = isPlainPut ? 0 : this.versionOf(key);
    const isFailed = ifIndex !== undefined && ifIndex !== presentIndex;
    if (isFailed || (command.operation === 'delete' && presentIndex === 0)) {
      this.#applyWrites(entry, []);
      return isFailed ? { outcome: 'conditionFailed', presentIndex } : { outcome: 'notFound' };
    }
    const index = this.#takeVersion(entry);
    this.#change(entry, index, command);
    return { outcome: 'applied', index };
  }

  #applyExtended(command: ExtendedCommand, entry: CommittedEntry): AnyResult {
    // An extended command itself switches the machine to version 2. The caller may have switched
    // only another partition, which then handed the key over to this one in a split or merge.
    this.#machineVersion = extendedVersion;
    if (command.kind === 'transaction') {
      this.#noteWrite(keysOf(command)[0] ?? '');
      const { writes, result } = planTransaction(this, command, this.#nextVersion(entry));
      this.#applyWrites(entry, writes);
      return result;
    }
    if (command.kind === 'put') return this.#applyCommand({ ...command, operation: 'put' }, entry);
    // A release deletes the next keys of a lease that has ended.
    if (command.kind === 'release') {
      const keys = this.#lifetimes.keysOf(command.lease, entryChangesMax);
      this.#expire(entry, keys);
      return { outcome: 'deleted', count: keys.length, after: keys[entryChangesMax - 1] };
    }
    if (command.kind !== 'deleteRange') return this.#applyLease(command, entry);
    const listed = this.list({ ...command, after: undefined, limit: entryChangesMax });
    this.#applyWrites(
      entry,
      listed.map(({ key }) => ({ kind: 'delete', key })),
    );
    const after = listed[entryChangesMax - 1]?.key;
    return { outcome: 'deleted', count: listed.length, after, endHash: command.endHash };
  }

  #applyLease(command: LeaseCommand, entry: CommittedEntry): LeaseResult {
    const { lease } = command;
    this.#noteWrite(lease);
    if (command.kind === 'grant') this.#lifetimes.grant(lease, command.ttlMs, entry.timestamp);
    else if (command.kind === 'renew') this.#lifetimes.renew(lease, entry.timestamp);
    else this.#lifetimes.revoke(lease);
    this.#applyWrites(entry, []);
    return { outcome: 'lease', state: this.#lifetimes.leaseOf(lease) };
  }

  /** Applies an entry of the leader that switches to version 2, or fires the due expiry timers. */
  #applyServiceStep(entry: CommittedEntry): undefined {
    const step = serviceStepOf(entry);
    if (step === undefined) throw foreignEntry(entry);
    if (step.kind === 'switch') this.#machineVersion = extendedVersion;
    this.#expire(
      entry,
      step.kind === 'fire' ? this.#lifetimes.takeDue(entry.timestamp, firedMax) : [],
    );
  }

  #expire(entry: CommittedEntry, keys: readonly string[]): void {
    this.#applyWrites(
      entry,
      keys.map((key) => ({ key, isExpiry: true })),
    );
  }

  /** Applies an entry's writes with one version. Each must change a different key. */
  #applyWrites(entry: CommittedEntry, writes: readonly KeyWrite[]): void {
    assert(writes.length <= entryChangesMax, 'a page of a watch holds the changes of an entry');
    if (writes.length === 0) return this.#watchHooks?.recordChange(entry.index, undefined);
    const index = this.#takeVersion(entry);
    for (const write of writes) this.#change(entry, index, write);
  }

  #nextVersion(entry: CommittedEntry): number {
    return Math.max(entry.index, this.#versionFloor + 1);
  }

  #takeVersion(entry: CommittedEntry): number {
    const index = this.#nextVersion(entry);
    this.#versionFloor = index > entry.index ? index : 0;
    return index;
  }

  #change({ term, timestamp }: CommittedEntry, index: number, write: KeyWrite): void {
    const { key, value, lifetime, isExpiry } = write;
    this.#watchHooks?.recordChange(index, {
      key,
      version: index,
      value,
      ...(isExpiry && { isExpiry }),
    });
    this.#lifetimes.setKey(key, lifetime, timestamp);
    if (value === undefined) this.#keys.writable().remove(key);
    else this.#keys.writable().put(key, { value, index, term });
  }
}

function foreignEntry(entry: CommittedEntry): KommanderError {
  return new KommanderError(
    `entry ${entry.index} of partition ${entry.partitionId} has type "${entry.type}", not "${commandEntryType}"`,
    {
      code: 'MALFORMED_COMMAND',
      details: { partitionId: entry.partitionId, index: entry.index, type: entry.type },
    },
  );
}
