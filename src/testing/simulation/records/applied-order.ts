// Checks that the state machines of one partition, over all replicas and processes, get the same
// sequence of entries, with none twice and none left out (state machine safety, Figure 3 of the
// Raft paper). Snapshots carry a hash chain over the sequence, so restored states are checked too.

import { inspect, isDeepStrictEqual } from 'node:util';
import { crc32 } from 'node:zlib';
import { utf8Bytes } from '../../../base/bytes.ts';
import { checksumAfter } from '../../../ports/checksum.ts';
import type { CommittedEntry } from '../../../ports/state-machine.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { ViolationError } from './violation.ts';

/** A position in the sequence: the last applied entry, and the hash of all entries up to it. */
export interface AppliedPosition {
  readonly index: LogIndex;
  readonly chain: number;
}

export const appliedNothing: AppliedPosition = { index: 0, chain: 0 };

export const resultRule =
  'A state machine answers an entry by nothing but the entries and its state: the same on every replica';

interface AppliedEntry extends Pick<CommittedEntry, 'term' | 'timestamp' | 'type'> {
  readonly chain: number;
  /** The index of the previous entry in the sequence. */
  readonly previousIndex: LogIndex;
  /** Type and data, which identify a unique write. */
  readonly content: string;
  /** When a state machine first got the entry, in the logical time of `World.nextLogicalTime`. */
  readonly logicalTime: number;
  /** What that state machine returned, once `isAnswered` is true. */
  result: unknown;
  isAnswered: boolean;
}

export interface AppliedOrder {
  readonly partitionId: PartitionId;
  readonly entries: Map<LogIndex, AppliedEntry>;
  /** For each index, the index of the next entry in the sequence. */
  readonly next: Map<LogIndex, LogIndex>;
  /** Checksums of the states that machines gave or stored, by the index of their last entry. */
  readonly states: Map<LogIndex, number>;
  /** Checksums of the sessions and tickets, by the same index. */
  readonly sessionTables: Map<LogIndex, number>;
}

export function newAppliedOrder(partitionId: PartitionId): AppliedOrder {
  return {
    partitionId,
    entries: new Map(),
    next: new Map(),
    states: new Map(),
    sessionTables: new Map(),
  };
}

export function contentOf(type: string, data: Uint8Array): string {
  return `${type} ${Buffer.from(data.buffer, data.byteOffset, data.byteLength).toString('latin1')}`;
}

/** Records and checks that a replica at `position` applies `entry`. @returns its new position */
export function noteApplied(
  order: AppliedOrder,
  position: AppliedPosition,
  entry: CommittedEntry,
  logicalTime: number,
): AppliedPosition {
  const { index, term, type, data, timestamp } = entry;
  const rule = 'State machine safety: every replica is given the same entries in the same order';
  const broken = (what: string): ViolationError =>
    new ViolationError(rule, what, order.partitionId);
  if (index <= position.index)
    throw broken(`entry ${index} was given after entry ${position.index}`);
  const head = crc32(utf8Bytes(`${index} ${term} ${timestamp} ${type}`), position.chain);
  const chain = checksumAfter(head, data);
  const known = order.entries.get(index);
  const next = order.next.get(position.index);
  if (next !== undefined && next !== index) {
    throw broken(`behind entry ${position.index} one replica was given ${next}, another ${index}`);
  }
  if (known === undefined) {
    order.entries.set(index, {
      term,
      timestamp,
      type,
      chain,
      previousIndex: position.index,
      content: contentOf(type, data),
      logicalTime,
      result: undefined,
      isAnswered: false,
    });
  } else if (known.previousIndex !== position.index) {
    throw broken(
      `before entry ${index} one replica had ${known.previousIndex}, another ${position.index}`,
    );
  } else if (known.term !== term || known.chain !== chain) {
    throw broken(`entry ${index} is of term ${known.term} here and ${term} there, or other data`);
  }
  order.next.set(position.index, index);
  return { index, chain };
}

/** The applied entries, each with a fresh copy of its data. */
export function entriesOf({ partitionId, entries }: AppliedOrder): CommittedEntry[] {
  return [...entries].map(([index, { term, timestamp, type, content }]) => {
    const data = new Uint8Array(Buffer.from(content.slice(type.length + 1), 'latin1'));
    return { partitionId, index, term, timestamp, type, data, restored: false };
  });
}

/** The last position of the sequence at or below `throughIndex`. */
export function lastAppliedPosition(
  order: AppliedOrder,
  throughIndex: LogIndex = Number.POSITIVE_INFINITY,
): AppliedPosition {
  let position = appliedNothing;
  for (const [index, { chain }] of order.entries) {
    if (index > position.index && index <= throughIndex) position = { index, chain };
  }
  return position;
}

/** Compares a replica's state after the entry at `index` with the states of the other replicas. */
export function noteState(order: AppliedOrder, index: LogIndex, state: Uint8Array): void {
  const checksum = crc32(state);
  const known = order.states.get(index);
  if (known === undefined) order.states.set(index, checksum);
  if ((known ?? checksum) === checksum) return;
  throw new ViolationError(
    'All replicas that have applied the same have the same state',
    `behind entry ${index} they have not: ${Buffer.from(state).toString('latin1').slice(0, 400)}`,
    order.partitionId,
  );
}

/** Keeps the first result of each entry, and compares later results with it. */
export function noteResults(
  order: AppliedOrder,
  entries: readonly CommittedEntry[],
  results: readonly unknown[] | void,
): void {
  for (const [position, { index }] of entries.entries()) {
    const applied = order.entries.get(index);
    if (applied === undefined) continue;
    const result: unknown = results?.[position];
    if (applied.isAnswered) {
      checkSameResult(order, index, [applied.result, result]);
      continue;
    }
    applied.isAnswered = true;
    applied.result = result;
  }
}

function checkSameResult(
  order: AppliedOrder,
  index: LogIndex,
  [first, second]: readonly [unknown, unknown],
): void {
  if (first === second || isDeepStrictEqual(first, second)) return;
  throw new ViolationError(
    resultRule,
    `for entry ${index} one replica returned ${inspect(first)}, another ${inspect(second)}`,
    order.partitionId,
  );
}

/** Checks the position of a snapshot that a replica restores. */
export function noteRestored(order: AppliedOrder, position: AppliedPosition): void {
  if (position.index === 0) return;
  const known = order.entries.get(position.index);
  if (known?.chain === position.chain) return;
  throw new ViolationError(
    'State machine safety: a snapshot is the state that the entries before it make',
    `the snapshot ends with entry ${position.index}, which no replica was given like that`,
    order.partitionId,
  );
}
