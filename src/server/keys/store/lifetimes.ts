// Expiry in the key-value store, as in etcd: a key may have a time to live, or be attached to a
// lease and end with it. This class has the deadlines of a partition's keys, and the leases whose
// ids hash to the partition. A key and its lease may thus be in different partitions.
//
// All of it is stored as records in a second sorted table beside the keys, so it is split, merged
// and included in snapshots and digests as they are. A key that never expires takes no space here.
// After a split or merge, that table is rebuilt in the background, which is called a move
// (`table/move.ts`). docs/internals/stored-formats.md#the-servers-machine lists the records.
//
// All replicas must expire a key at the same entry, so deadlines are in log time (`LogTime`), which
// follows the timestamps of the entries but never goes back. If the clocks are set back, log time
// stands still. If they are set back by more than `standstillMsMax`, it keeps running, ahead of the
// timestamps (`leadMs`).

import { setImmediate as nextTurn } from 'node:timers/promises';
import { utf8Bytes, utf8Text } from '../../../base/bytes.ts';
import {
  advanceTime,
  correctedBeforeMs,
  type LogTime,
  mergedTime,
  mergeJumpMs,
  stampMsFor,
  standstillMsMax,
} from '../../../base/log-time.ts';
import { leaseIdLength } from '../../../client/protocol/lifetimes.ts';
import { type KeyRange, type Timestamp, timestampWallMs } from '../../../index.ts';
import type { Agenda } from '../../../tools.ts';
import type { Lifetime } from './command.ts';
import type { Expiry, LeaseState, StoredValue } from './stored-value.ts';
import { KeyTable, storedOf } from './table/key-table.ts';
import { stepsPerTurn } from './table/move.ts';
import { MovingTable } from './table/moving-table.ts';
import { digestOf } from './table/totals.ts';

/**
 * The first letter of a record's name. The names are:
 *
 * - `k` + key, and `l` + lease id: something that can expire, called a subject.
 * - `a` + lease id + key: an index of the keys by their lease.
 * - `t` + deadline + the subject's name: a timer, that is, an index of the subjects by deadline.
 *
 * Records reuse the fields of a stored value: a subject has its deadline in `index` and its time to
 * live in `term`. A leased key has the lease's id in `value` instead.
 */
const kinds = { attachment: 'a', key: 'k', lease: 'l', timer: 't' } as const;
/**
 * Digits of the deadline in a timer's name, in base 36. The fixed width makes names sort by time.
 */
const timeLength = 9;
/** Sorts after the name of every timer. */
const timersEnd = 'u';
const noTime: Readonly<LogTime> = { timeMs: 0, leadMs: 0 };
const noBytes = new Uint8Array(0);
const indexRecord: StoredValue = { value: noBytes, index: 1, term: 0 };

export class Lifetimes {
  readonly records = new MovingTable();
  #time: LogTime = { ...noTime };
  /**
   * A lower bound of the timers' names, where searches begin. During a move, deleted records remain
   * as tombstones, so a search from the start would pass over all timers that have fired.
   */
  #firstTimer: string = kinds.timer;

  /**
   * The partition's log time, derived from the timestamps of entries. Only timers need it, so it is
   * reset when there are none, which discards the effect of a wrong clock.
   */
  get time(): LogTime {
    return this.#firstDueMs() === undefined ? { ...noTime } : { ...this.#time };
  }

  /** Tells the node when the next timer is due. */
  agenda(): Pick<Agenda, 'dueMs' | 'correctedBeforeMs'> {
    const dueMs = this.#firstDueMs();
    if (dueMs === undefined) return { dueMs, correctedBeforeMs: 0 };
    const time = this.#time;
    return { dueMs: stampMsFor(time, dueMs), correctedBeforeMs: correctedBeforeMs(time) };
  }

  /** Undefined for a key that lives until it is deleted. */
  expiryOf(key: string): Expiry | undefined {
    const record = this.#find(kinds.key, key);
    if (record === undefined) return undefined;
    return record.value.byteLength > 0 ? { leased: true } : { expiresAt: this.#wallMs(record) };
  }

  /** Undefined if the lease has ended. */
  leaseOf(lease: string): LeaseState | undefined {
    const record = this.#find(kinds.lease, lease);
    return record && { ttlMs: record.term, expiresAt: this.#wallMs(record) };
  }

  /** Gives a key that is written or deleted this lifetime in place of its former one. */
  setKey(key: string, lifetime: Lifetime | undefined, timestamp: Timestamp): void {
    this.#remove(kinds.key, key);
    if (lifetime === undefined) return;
    if (lifetime.kind === 'ttl') return this.#setTimed(kinds.key + key, lifetime.ttlMs, timestamp);
    const records = this.records.writable();
    records.put(kinds.key + key, { ...indexRecord, value: utf8Bytes(lifetime.lease) });
    records.put(kinds.attachment + lifetime.lease + key, indexRecord);
  }

  grant(lease: string, ttlMs: number, timestamp: Timestamp): void {
    this.#remove(kinds.lease, lease);
    this.#setTimed(kinds.lease + lease, ttlMs, timestamp);
  }

  /** A renewal that comes too late ends the lease, as its timer is about to. */
  renew(lease: string, timestamp: Timestamp): void {
    const record = this.#find(kinds.lease, lease);
    if (record === undefined) return;
    if (record.index <= this.#advanceLogTime(timestamp)) this.revoke(lease);
    else this.grant(lease, record.term, timestamp);
  }

  revoke(lease: string): void {
    this.#remove(kinds.lease, lease);
  }

  /**
   * Takes the first `countMax` timers that are due, and ends the leases among them.
   * @returns the keys among them, which the caller deletes
   */
  takeDue(timestamp: Timestamp, countMax: number): string[] {
    const end = timerName(this.#advanceLogTime(timestamp) + 1, '');
    return this.#namesBetween(this.#firstTimer, end, countMax).flatMap((name) => {
      const subject = routingKeyOf(name);
      if (name[1 + timeLength] === kinds.key) return [subject];
      this.revoke(subject);
      return [];
    });
  }

  /** The first keys of this partition that are attached to a lease. */
  keysOf(lease: string, countMax: number): string[] {
    const from = kinds.attachment + lease;
    return this.#namesBetween(from, afterLease(lease), countMax).map(routingKeyOf);
  }

  /** The first leases after `after` that have keys in this partition; none during a move. */
  attachedLeases(after: string | undefined, countMax: number): string[] {
    const leases: string[] = [];
    const { state } = this.records;
    if (this.#hasNoRecords || !(state instanceof KeyTable)) return leases;
    for (let last = after; leases.length < countMax; leases.push(last)) {
      const { key } = state.cursor(last === undefined ? kinds.attachment : afterLease(last));
      if (key?.[0] !== kinds.attachment) break;
      last = key.slice(1, 1 + leaseIdLength);
    }
    return leases;
  }

  /** Empty if there are no records, so that such a partition has the digest of version 1. */
  digest(): Uint8Array | Promise<Uint8Array> {
    const { timeMs, leadMs } = this.time;
    return this.records.whenComplete(({ totals }) =>
      totals.keyCount === 0
        ? noBytes
        : Buffer.concat([digestOf(totals), utf8Bytes(`${timeMs} ${leadMs}`)]),
    );
  }

  adopt(table: KeyTable, time: LogTime): void {
    this.records.adopt(table);
    this.#time = { ...time };
    this.#firstTimer = kinds.timer;
  }

  /**
   * Takes the records of the keys and leases in `range` from another partition. No move may be
   * under way, and `table` must not change meanwhile.
   */
  async replace(range: KeyRange, table: KeyTable, time: LogTime = noTime): Promise<void> {
    const localTime = this.time;
    const inside = await withPostponedTimers(table, time, localTime);
    const outside = await withPostponedTimers(this.records.table, localTime, time);
    if (outside !== undefined) this.records.adopt(outside);
    this.records.replace(recordRange(range), inside ?? table);
    inside?.abandon();
    this.#time = joinedTime(localTime, time);
    this.#firstTimer = kinds.timer;
  }

  /** Advances the log time to an entry's timestamp, and returns it. */
  #advanceLogTime(timestamp: Timestamp): number {
    const stampMs = timestampWallMs(timestamp);
    // The timestamps have gone back. If there are no timers, `this.time` resets the log time.
    if (stampMs < this.#time.timeMs) this.#time = this.time;
    return advanceTime(this.#time, stampMs);
  }

  #wallMs({ index: dueMs }: StoredValue): number {
    return stampMsFor({ ...this.#time, timeMs: 0 }, dueMs);
  }

  #setTimed(subject: string, ttlMs: number, timestamp: Timestamp): void {
    const dueMs = this.#advanceLogTime(timestamp) + ttlMs;
    const name = putTimed(this.records.writable(), subject, dueMs, ttlMs);
    if (name < this.#firstTimer) this.#firstTimer = name;
  }

  /** Most partitions have no records, and must not pay for a search. */
  get #hasNoRecords(): boolean {
    const { state } = this.records;
    return state instanceof KeyTable && state.totals.keyCount === 0;
  }

  #find(kind: string, id: string): StoredValue | undefined {
    const place = this.#hasNoRecords ? undefined : this.records.state.find(kind + id);
    return place && storedOf(place);
  }

  #remove(kind: string, id: string): void {
    const record = this.#find(kind, id);
    if (record === undefined) return;
    const { value: lease, index: dueMs } = record;
    const records = this.records.writable();
    records.remove(kind + id);
    records.remove(
      lease.byteLength > 0 ? kinds.attachment + utf8Text(lease) + id : timerName(dueMs, kind + id),
    );
  }

  #firstDueMs(): number | undefined {
    const [first] = this.#namesBetween(this.#firstTimer, timersEnd, 1);
    this.#firstTimer = first ?? timersEnd;
    return first === undefined ? undefined : Number.parseInt(first.slice(1, 1 + timeLength), 36);
  }

  #namesBetween(from: string, end: string, countMax: number): string[] {
    const names: string[] = [];
    if (this.#hasNoRecords) return names;
    this.records.state.scan(from, (name) => name < end && names.push(name) < countMax);
    return names;
  }
}

/** The records of the keys and leases in a range. */
export function recordRange(range: Pick<KeyRange, 'has'>): Pick<KeyRange, 'has'> {
  return { has: (name) => range.has(routingKeyOf(name as string)) };
}

/**
 * The log time after a merge. The later of the two times may be ahead of the clocks, if they were
 * set back, and would then expire the other partition's keys early. So the earlier time is used,
 * but at most `standstillMsMax` before the later one. If it is merely out of date, the next entry
 * advances it. The later time is used as it is if one side has no time, or runs with a lead.
 */
function joinedTime(one: LogTime, other: LogTime): LogTime {
  const merged = mergedTime(one, other);
  const earlierMs = Math.min(one.timeMs, other.timeMs);
  if (earlierMs === 0 || merged.leadMs > 0) return merged;
  return { ...merged, timeMs: Math.max(earlierMs, merged.timeMs - standstillMsMax) };
}

/**
 * The other side of a merge may have a log time far in the future, from a clock that was wrong long
 * ago. Taking that time would fire all of this table's timers at once. So this returns a copy whose
 * timers are postponed by as much as the time jumps; undefined if it does not jump.
 */
async function withPostponedTimers(
  table: KeyTable,
  time: LogTime,
  other: LogTime,
): Promise<KeyTable | undefined> {
  const jumpMs = time.timeMs === 0 ? 0 : mergeJumpMs(time, other);
  if (jumpMs === 0) return undefined;
  const copy = new KeyTable();
  const cursor = table.cursor('');
  for (let name = cursor.key, count = 1; name !== undefined; name = cursor.key, count++) {
    const record = storedOf(cursor);
    const isTimed = name[0] !== kinds.attachment && record.value.byteLength === 0;
    if (!isTimed) copy.put(name, record);
    else if (name[0] !== kinds.timer) putTimed(copy, name, record.index + jumpMs, record.term);
    cursor.skip(1);
    if (count % stepsPerTurn === 0) await nextTurn();
  }
  return copy;
}

/** @returns the name of the subject's timer */
function putTimed(
  records: Pick<KeyTable, 'put'>,
  subject: string,
  dueMs: number,
  ttlMs: number,
): string {
  const name = timerName(dueMs, subject);
  records.put(subject, { value: noBytes, index: dueMs, term: ttlMs });
  records.put(name, indexRecord);
  return name;
}

/** The key or the id of a lease, by which a record belongs to a partition. */
function routingKeyOf(name: string): string {
  if (name[0] === kinds.attachment) return name.slice(1 + leaseIdLength);
  return name.slice(name[0] === kinds.timer ? 2 + timeLength : 1);
}

/** Layout: `t`, the deadline in `timeLength` digits, then the name of the subject's record. */
function timerName(dueMs: number, subject: string): string {
  return kinds.timer + dueMs.toString(36).padStart(timeLength, '0') + subject;
}

/** The exclusive upper bound of the names of this lease's `attachment` records. */
function afterLease(lease: string): string {
  return (
    kinds.attachment +
    lease.slice(0, -1) +
    String.fromCharCode(lease.charCodeAt(lease.length - 1) + 1)
  );
}
