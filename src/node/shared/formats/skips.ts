// Lets an administrator skip a log entry that crashes the replicas. Defines the stored stops
// (entries at which a replica has failed) and skips (entries that an administrator has decided to
// skip), and rewrites a skipped entry. Stored logs never change: whoever reads committed entries
// passes them through `withoutSkipped` (docs/internals/state-machines.md#skipped-entries).

import { utf8Bytes } from '../../../base/bytes.ts';
import {
  type Codec,
  decode,
  encode,
  flag,
  list,
  optional,
  record,
  text,
  versioned,
  whole,
} from '../../../base/codec.ts';
import { messagesType, serviceStepCodec, timersSkippedMax } from '../../../ports/service-steps.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { type Entry, LogEntry, type LogIndex, type Term } from '../../../raft/types.ts';
import { decodeMessageStep, encodeMessageStep } from '../../../services/service/message-formats.ts';
import { type Gaps, originalIndex } from './gaps.ts';
import { decodeMetadata, metaKeys } from './meta.ts';
import {
  decodePayload,
  encodePayload,
  OutgoingPayload,
  payloadTimestamp,
  payloadType,
} from './payload.ts';
import {
  commandsMax,
  effectsOf,
  type SessionEntry,
  sessionEntryIn,
  sessionPayload,
} from './session-entries.ts';
import { systemTypes } from './system-types.ts';

/** The most skips that a node keeps, and also the most records of the type `Stop`. */
export const skipsMax = 1_024;

/** A command, timer, split, merge or version upgrade in a log. */
export interface NamedEntry {
  readonly partitionId: PartitionId;
  /**
   * The index as the application knows it, which in a restored cluster may differ from that in the
   * stored log (`gaps.ts`). The commands of a session (a deduplicated write) share one entry, but
   * each has its own index: three commands in the entry at 12 count as 10, 11 and 12, and the log
   * has empty placeholders at 10 and 11.
   */
  readonly index: LogIndex;
  readonly term: Term;
  /** Which of the timers or messages that the entry runs, from 0. */
  readonly timer?: number | undefined;
  readonly split?: { readonly targetId: PartitionId; readonly version: number } | undefined;
  readonly merge?: { readonly sourceId: PartitionId; readonly version: number } | undefined;
  /** The version of the machine that the entry switches to. */
  readonly switchTo?: number | undefined;
  /** Describes the entry to an administrator, such as `the command "pay"`. */
  readonly what: string;
}

/** Where a replica has failed, or where its process has ended. */
export interface Stop extends NamedEntry {
  /** Present if any entry of a batch from here to `index` may be at fault. */
  readonly fromIndex?: LogIndex | undefined;
  /**
   * Set by the administrator. The next start turns the stop into a skip, unless the replica has
   * applied the entry.
   */
  readonly isSkipWanted: boolean;
}

const namedEntryFields = {
  partitionId: whole,
  index: whole,
  term: whole,
  timer: optional(whole),
  split: optional(record<NonNullable<NamedEntry['split']>>({ targetId: whole, version: whole })),
  merge: optional(record<NonNullable<NamedEntry['merge']>>({ sourceId: whole, version: whole })),
  switchTo: optional(whole),
  what: text,
};

export const skipsCodec: Codec<readonly NamedEntry[]> = versioned(
  1,
  list(record<NamedEntry>(namedEntryFields), skipsMax),
);

export const stopsCodec: Codec<readonly Stop[]> = versioned(
  1,
  list(
    record<Stop>({ ...namedEntryFields, fromIndex: optional(whole), isSkipWanted: flag }),
    skipsMax,
  ),
);

/** @throws WAL_CORRUPT */
export function storedSkips(meta: ReadonlyMap<string, Uint8Array>): {
  readonly skips: readonly NamedEntry[];
  readonly stops: readonly Stop[];
} {
  const [skips, stops] = [meta.get(metaKeys.skips), meta.get(metaKeys.stops)];
  return decodeMetadata('the skipped entries', () => ({
    skips: skips === undefined ? [] : decode(skipsCodec, skips),
    stops: stops === undefined ? [] : decode(stopsCodec, stops),
  }));
}

/** What an administrator types: `PARTITION:INDEX:TERM`, and for a timer also its number. */
export function entryName({ partitionId, index, term, timer }: NamedEntry): string {
  return [partitionId, index, term, ...(timer === undefined ? [] : [timer])].join(':');
}

/** Describes the entry at which a replica failed, and says what the administrator can do. */
export function stopText(stop: Stop): string {
  const { partitionId, fromIndex, index, what } = stop;
  if (fromIndex !== undefined)
    return `one of the entries ${fromIndex} to ${index} of partition ${partitionId}; the next start applies them one by one, and names it`;
  const name = entryName(stop);
  const goal = (stop.split ?? stop.merge) === undefined ? 'skip it' : 'give it up';
  return `${what}, entry ${name}; to ${goal} on all replicas, stop each node that names it, and run: kommander wal skip DIR --entry ${name}`;
}

/**
 * Rewrites entries so that what was skipped has no effect. A skipped command of a session or ticket
 * keeps its place under the type `_skipped`, an entry that runs timers or messages leaves the
 * skipped ones out, and any other skipped entry is empty.
 *
 * @param skips the skips of this partition
 */
export function withoutSkipped(
  skips: readonly NamedEntry[] | undefined,
  gaps: Gaps,
  entries: readonly Entry[],
): readonly Entry[] {
  const firstIndex = originalIndex(gaps, entries[0]?.index ?? 0);
  // A skipped command of these entries may count under an index up to `commandsMax` before them.
  const relevantSkips = skips?.filter(({ index }) => index > firstIndex - commandsMax) ?? [];
  const terms = new Set(relevantSkips.map(({ term }) => term));
  if (terms.size === 0) return entries;
  return entries.map((entry) =>
    terms.has(entry.term)
      ? withSkipsApplied(relevantSkips, originalIndex(gaps, entry.index), entry)
      : entry,
  );
}

function withSkipsApplied(skips: readonly NamedEntry[], index: LogIndex, entry: Entry): Entry {
  const skipsAt = (wanted: LogIndex): NamedEntry[] =>
    skips.filter((skip) => skip.index === wanted && skip.term === entry.term);
  const content = sessionEntryIn(entry);
  if (content !== undefined) {
    // The last command has the index of the entry.
    const skipFlags = effectsOf(content).map(
      (_, position, all) => skipsAt(index + position + 1 - all.length).length > 0,
    );
    return withoutCommands(entry, content, skipFlags);
  }
  const entrySkips = skipsAt(index);
  if (entrySkips.length === 0) return entry;
  const timers = entrySkips.flatMap(({ timer }) => timer ?? []).slice(0, timersSkippedMax);
  if (timers.length === 0) return withPayload(entry, undefined);
  if (payloadType(entry) === messagesType) {
    const batch = { ...decodeMessageStep(decodePayload(entry).data), skipped: timers };
    return withPayload(
      entry,
      new OutgoingPayload(utf8Bytes(messagesType), encodeMessageStep(batch)),
    );
  }
  const step = encode(serviceStepCodec, { kind: 'fireExcept', timers });
  return withPayload(entry, new OutgoingPayload(utf8Bytes(systemTypes.service), step));
}

function withoutCommands(
  entry: Entry,
  content: SessionEntry,
  skipFlags: readonly boolean[],
): Entry {
  if (!('commands' in content) || !skipFlags.includes(true)) return entry;
  const skipped = { type: systemTypes.skipped, data: new Uint8Array(0) };
  const commands = content.commands.map((command, place) => (skipFlags[place] ? skipped : command));
  return withPayload(entry, sessionPayload({ ...content, commands }));
}

/** The entry with another payload, or empty. */
export function withPayload(entry: Entry, payload: OutgoingPayload | undefined): Entry {
  if (payload !== undefined) payload.timestamp = payloadTimestamp(entry);
  const bytes = payload === undefined ? new Uint8Array(0) : encodePayload(payload);
  return new LogEntry(entry.index, entry.term, entry.kind, bytes, 0, bytes.byteLength);
}
