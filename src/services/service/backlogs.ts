// Computes consumer lag, for `kommander explain` and the metrics. A consumer is a named subscriber
// whose progress the cluster stores. Its backlog says how far it is behind in one replica's journal
// (its stored events).
//
// A position is the number of a record in that journal. `header.marks` is the journal's metadata,
// with each consumer's acknowledged positions, one for each range of key hashes. A block is a run
// of `blockLength` positions, for which the journal keeps a sum of bytes (`journal-tally.ts`).

import { isBlocking, journalBoundsOf } from './journal.ts';
import { asReader } from './journal-readers.ts';
import { type Consumer, consumerIn, isJournalUpgraded } from './journal-watermarks.ts';
import { failedName } from './message-formats.ts';
import type { JournalTable, ServiceStore } from './store.ts';
import type { Version } from './versions.ts';

export interface Backlog {
  readonly name: string;
  /** The time of the oldest event that the consumer has not acknowledged. */
  readonly pendingSinceMs: number | undefined;
  /**
   * The bytes from that event on, as a share of `bytesMax`; 1 if the consumer is overtaken, that
   * is, if the journal has dropped events that it had not acknowledged.
   */
  readonly fullness: number;
  readonly isOvertaken: boolean;
  /** The partition refuses commands until this consumer catches up. */
  readonly isBlocking: boolean;
  readonly failedCount: number;
}

const noLag = { pendingSinceMs: undefined, fullness: 0, isOvertaken: false, isBlocking: false };

/**
 * Failed events (dead letters) outlast their consumer, and are listed under its name. Failed
 * messages are kept under the reserved name `failedName`, which is no consumer.
 */
export function backlogsOf(store: ServiceStore, version: Version): Backlog[] {
  const { marks } = store.header;
  if (marks.consumers.length === 0 && !isJournalUpgraded(marks)) return [];
  const { failedCounts } = store.journal.tally;
  const names = new Set([...marks.consumers.map(({ name }) => name), ...failedCounts.keys()]);
  names.delete(failedName);
  return Array.from(names, (name) => {
    const consumer = consumerIn(marks, name);
    const lag = consumer === undefined ? noLag : lagOf(store, version, consumer);
    return { name, ...lag, failedCount: failedCounts.get(name) ?? 0 };
  });
}

function lagOf(
  store: ServiceStore,
  version: Version,
  consumer: Consumer,
): Omit<Backlog, 'name' | 'failedCount'> {
  const { header, journal } = store;
  const { lastPosition } = header.marks;
  const { lowest, isOvertaken } = asReader(header.marks, consumer, 'event');
  if (isOvertaken) return { ...noLag, fullness: 1, isOvertaken };
  const position = Math.min(lowest, lastPosition);
  const [pending] = journal.recordsAfter(position, 'event');
  return {
    pendingSinceMs: pending?.timeMs,
    fullness: eventBytesAfter(journal, position) / journalBoundsOf(version).bytesMax,
    isOvertaken,
    isBlocking: isBlocking(store, version, consumer),
  };
}

/** Reads only the rest of the block that has `position`. The later blocks are summed already. */
function eventBytesAfter(journal: JournalTable, position: number): number {
  const { after: lastPositionOfBlock, bytes: laterBytes } = journal.tally.laterBlocks(position);
  return journal.eventBytes(position, lastPositionOfBlock) + laterBytes;
}
