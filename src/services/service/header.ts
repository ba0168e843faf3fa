// The header: the replicated metadata that a service keeps for a whole partition, beside the
// application's state. It is JSON. This file also splits and merges headers when partitions split
// and merge.

import { MalformedBytesError } from '../../base/bytes.ts';
import { advanceTime, type LogTime, lastStampMs } from '../../base/log-time.ts';
import { keyRoutings } from '../../base/node-limits.ts';
import type { Timestamp } from '../../ports/clock.ts';
import { isSecret, type OwnKeys } from '../../ports/service-steps.ts';
import type { KeyRange } from '../../ports/state-machine.ts';
import type { LogIndex } from '../../raft/types.ts';
import { timestampWallMs } from '../../time/timestamp.ts';
import { type ImportMark, isImportMarks, mergedImportMarks, splitImportMarks } from './imports.ts';
import { firstMarks, isMarks, type Marks, mergedMarks, splitMarks } from './journal-watermarks.ts';
import {
  isMessageMarks,
  type MessageMarks,
  mergedMessageMarks,
  splitMessageMarks,
} from './message-watermarks.ts';

export interface Header extends LogTime {
  /** The version of the state; 0 until the first entry has chosen one. */
  version: number;
  /** The watermarks of the event journal, and the cursors of its consumers. */
  readonly marks: Marks;
  /**
   * The watermarks that deduplicate messages. Absent until the partition has sent or received a
   * message.
   */
  messages?: MessageMarks;
  /** The progress of imports. Absent until rows have been imported. */
  imports?: readonly ImportMark[];
  /**
   * Absent until a batch of an import has had `joined` rows (rows inserted together because they
   * refer to each other).
   */
  hasImportCycles?: true;
  /** Absent while a timer that throws is dropped, as in format 1. */
  keepsFailedTimers?: true;
  /** Absent while a failed timer loses its time, as in format 2. */
  ordersFailedTimers?: true;
  /** Absent while a consumer without `whenFull` loses events, as up to format 4. */
  guardsConsumers?: true;
  /** The partition's range. Absent until the step `confine`, which most services never need. */
  keys?: OwnKeys;
  /**
   * Absent while a failed command keeps its changes in memory, and any command may change the data
   * of other keys, as up to format 6.
   */
  hasTransactions?: true;
  /** Comes with that, and makes the random numbers of commands unpredictable. Never show it. */
  secret?: string;
  /**
   * Absent while `crypto.randomUUID` fails a command, a command may store NaN or show other keys,
   * and a retried message loses its sender, as up to format 7.
   */
  checksCommands?: true;
  /**
   * The version that ran before `hasTransactions`, whose keyed commands may still loop over all
   * keys.
   */
  loopingVersion?: number;
  /**
   * The id of the bundled (frozen) code that has applied the last entry. A merge clears it until
   * the next entry.
   */
  code?: { readonly version: number; readonly id: string };
}

export const formatMax = 8;

/** The format of a snapshot or database, which says what rules its timers and journal follow. */
export function formatOf(header: Header): number {
  const { keepsFailedTimers, ordersFailedTimers, guardsConsumers, marks } = header;
  if (header.checksCommands) return 8;
  if (header.hasTransactions) return 7;
  if (header.keys) return 6;
  if (guardsConsumers) return 5;
  if (marks.sweeps) return 4;
  if (ordersFailedTimers) return 3;
  return keepsFailedTimers ? 2 : 1;
}

export function firstHeader(version = 0): Header {
  return { version, timeMs: 0, leadMs: 0, marks: firstMarks() };
}

/** The header of the part in `range`, or with `isRest` of what stays when that part has gone. */
export function splitHeader(
  header: Header,
  part: { readonly range: KeyRange; readonly isRest: boolean },
): Header {
  const messages = header.messages && { messages: splitMessageMarks(header.messages, part) };
  const imports = header.imports && { imports: splitImportMarks(header.imports, part) };
  const keys = header.keys && { keys: splitKeys(header.keys, part.range, part.isRest) };
  return { ...header, marks: splitMarks(header.marks, part), ...messages, ...imports, ...keys };
}

/** A split takes one end of a range. The range of a merge lies beside it, and takes nothing. */
function splitKeys(keys: OwnKeys, { fromHash, endHash }: KeyRange, isRest: boolean): OwnKeys {
  if (!isRest) return { ...keys, fromHash, endHash };
  return fromHash <= keys.fromHash
    ? { ...keys, fromHash: Math.min(Math.max(keys.fromHash, endHash), keys.endHash) }
    : { ...keys, endHash: Math.min(keys.endHash, fromHash) };
}

export interface Merge {
  readonly range: KeyRange;
  readonly sourceIndex: LogIndex;
  /** The timestamp of the merge's entry. Default: the later of the two sides' last timestamps. */
  readonly timestamp?: Timestamp | undefined;
}

/**
 * The header after `target` has taken the keys of `source`. Time must not go back for any key, so
 * the merged partition takes the later of the two log times. After a wrong clock, that may be far
 * ahead of the other side's. The store must then postpone the timers of each side by its entry of
 * `delaysMs`, or they would fire early.
 */
export function mergedHeader(
  target: Header,
  source: Header,
  merge: Merge,
): { readonly header: Header; readonly delaysMs: readonly [target: number, source: number] } {
  const wallMs =
    merge.timestamp === undefined
      ? Math.max(lastStampMs(target), lastStampMs(source))
      : timestampWallMs(merge.timestamp);
  const [targetTime, sourceTime] = [timeAt(target, wallMs), timeAt(source, wallMs)];
  const time = targetTime.timeMs >= sourceTime.timeMs ? targetTime : sourceTime;
  const version = Math.max(target.version, source.version);
  const sides = [target.messages, source.messages];
  const messages = sides.some(Boolean) && { messages: mergedMessageMarks(sides, merge.range) };
  const imports = (target.imports ?? source.imports) && {
    imports: mergedImportMarks(target.imports, source.imports),
    ...((target.hasImportCycles ?? source.hasImportCycles) && { hasImportCycles: true as const }),
  };
  const keepsFailedTimers = target.keepsFailedTimers ?? source.keepsFailedTimers;
  const ordersFailedTimers = target.ordersFailedTimers ?? source.ordersFailedTimers;
  const guardsConsumers = target.guardsConsumers ?? source.guardsConsumers;
  const hasTransactions = target.hasTransactions ?? source.hasTransactions;
  const checksCommands = target.checksCommands ?? source.checksCommands;
  const secret = target.secret ?? source.secret;
  const loopingVersion = Math.max(loopingVersionOf(target), loopingVersionOf(source));
  const keys = target.keys && {
    ...target.keys,
    fromHash: Math.min(target.keys.fromHash, merge.range.fromHash),
    endHash: Math.max(target.keys.endHash, merge.range.endHash),
  };
  const marks = mergedMarks(target.marks, source.marks, merge);
  return {
    header: {
      version,
      ...time,
      marks,
      ...messages,
      ...imports,
      ...(keepsFailedTimers && { keepsFailedTimers }),
      ...(ordersFailedTimers && { ordersFailedTimers }),
      ...(guardsConsumers && { guardsConsumers }),
      ...(keys && { keys }),
      ...(hasTransactions && { hasTransactions }),
      ...(secret !== undefined && { secret }),
      ...(hasTransactions && loopingVersion > 0 && { loopingVersion }),
      ...(checksCommands && { checksCommands }),
    },
    delaysMs: [time.timeMs - targetTime.timeMs, time.timeMs - sourceTime.timeMs],
  };
}

function loopingVersionOf({ hasTransactions, loopingVersion = 0, version }: Header): number {
  return hasTransactions ? loopingVersion : version;
}

function timeAt({ timeMs, leadMs }: LogTime, wallMs: number): LogTime {
  const time = { timeMs, leadMs };
  advanceTime(time, wallMs);
  return time;
}

function isOwnKeys(value: unknown): boolean {
  const { fromHash, endHash, keyRouting } = Object(value) as OwnKeys;
  return [fromHash, endHash].every(Number.isSafeInteger) && keyRoutings.includes(keyRouting);
}

/** @throws MalformedBytesError */
export function checkedHeader(value: unknown): Header {
  const header = value as Header | undefined;
  if (
    isMarks(header?.marks) &&
    (header.messages === undefined || isMessageMarks(header.messages)) &&
    (header.imports === undefined || isImportMarks(header.imports)) &&
    (header.keys === undefined || isOwnKeys(header.keys)) &&
    (header.secret === undefined || isSecret(header.secret)) &&
    [header?.version, header?.timeMs, header?.leadMs].every(Number.isSafeInteger)
  )
    return header;
  throw new MalformedBytesError('the header of a service is not valid');
}
