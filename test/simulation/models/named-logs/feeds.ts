// The readers of the model of named logs. A feed may leave out an entry only before its first one,
// and only if that entry is before its start or has passed a limit.

import { isKommanderError } from '../../../../src/base/errors.ts';
import type { FeedEntry } from '../../../../src/node/shared/api/feed.ts';
import type { PartitionId } from '../../../../src/ports/wal.ts';
import type { LogIndex } from '../../../../src/raft/types.ts';
import { oneOf } from '../../../../src/testing/simulation/plan/options.ts';
import { contentOf } from '../../../../src/testing/simulation/records/applied-order.ts';
import { firstPromised } from '../../../../src/testing/simulation/records/named-logs.ts';
import { timestampWallMs } from '../../../../src/time/timestamp.ts';
import type { ModelProcess } from '../support/model.ts';
import { type Run, recordOf } from './logs.ts';
import { type Write, writeNumberOf } from './writes.ts';

interface Start {
  readonly from: 'first' | 'end' | Date;
  /** Whether the feed must not deliver this entry. */
  isEarly(entry: FeedEntry): boolean;
  /** Whether the feed must not begin after this entry, while the log keeps it. */
  isOwed(entry: FeedEntry): boolean;
}

interface Feed {
  readonly run: Run;
  readonly partitionId: PartitionId;
  readonly start: Start;
  /** The position, among the committed entries, of the one that must come next. */
  nextAt: number | undefined;
}

const fromFirst: Start = { from: 'first', isEarly: () => false, isOwed: () => true };

/** Reads for a few election timeouts, at times so slowly that the limits overtake it. */
export async function read(
  run: Run,
  writes: readonly Write[],
  process: ModelProcess,
  partitionId: PartitionId,
): Promise<void> {
  const { random } = process;
  const start = drawStart(run, writes, process, partitionId);
  const forMs = oneOf(random, [2, 12]) * run.settings.electionMs;
  const pauseMs = oneOf(random, [0, 5, 0.45 * forMs]);
  await follow({ run, partitionId, start, nextAt: undefined }, process, { forMs, pauseMs });
}

export async function readToEnd(
  run: Run,
  process: ModelProcess,
  partitionId: PartitionId,
): Promise<void> {
  const feed: Feed = { run, partitionId, start: fromFirst, nextAt: undefined };
  const record = recordOf(run, partitionId);
  const isDone = (): boolean =>
    Math.max(feed.nextAt ?? 0, record.passedCount) >= record.entries.length;
  for (let attempt = 0; attempt < 8 && !isDone(); attempt++) {
    feed.nextAt = undefined;
    await follow(feed, process, { forMs: 2 ** attempt * run.settings.electionMs, pauseMs: 0 });
  }
  run.check(
    isDone(),
    'In a healthy cluster, every node reads all entries of a named log that are within its limits',
    () => `${process.node.nodeId} waits for entry ${record.entries[feed.nextAt ?? 0]?.index}`,
    partitionId,
  );
}

function drawStart(
  run: Run,
  writes: readonly Write[],
  process: ModelProcess,
  partitionId: PartitionId,
): Start {
  const { random } = process;
  const { entries } = recordOf(run, partitionId);
  const kind = oneOf(random, ['first', 'end', 'date'] as const);
  if (kind === 'first') return fromFirst;
  if (kind === 'date') {
    const near = entries.at(-1 - random.below(oneOf(random, [3, 30, 300])));
    const nearMs = near === undefined ? run.wallMs() : timestampWallMs(near.timestamp);
    const from = new Date(nearMs + oneOf(random, [-1, 0, 0, 1, 300]));
    const isEarly = ({ timestamp }: FeedEntry): boolean =>
      timestampWallMs(timestamp) < from.getTime();
    return { from, isEarly, isOwed: (entry) => !isEarly(entry) };
  }
  const [lastIndex, writeCount] = [entries.at(-1)?.index ?? 0, writes.length];
  // The manual promises the exact position only while the clocks agree.
  const { hasClockFaults, hasTrials, profile } = run.settings;
  const isClockRight = !hasClockFaults && !hasTrials && !profile.weights.wallJump;
  const calledMs = isClockRight ? Math.floor(run.wallMs()) : 0;
  const { timeCorrectionCount } = run;
  const status = process.node.status().partitions.find((each) => each.partitionId === partitionId);
  const appliedIndex = status?.lastApplied ?? 0;
  return {
    from: 'end',
    isEarly: ({ index, timestamp }) =>
      (index <= appliedIndex && run.timeCorrectionCount === timeCorrectionCount) ||
      (index <= lastIndex && timestampWallMs(timestamp) < calledMs),
    isOwed: (entry) =>
      isClockRight &&
      writeNumberOf(entry) >= writeCount &&
      writes[writeNumberOf(entry)]?.process === process,
  };
}

async function follow(
  feed: Feed,
  process: ModelProcess,
  { forMs, pauseMs }: { readonly forMs: number; readonly pauseMs: number },
): Promise<void> {
  const ending = new AbortController();
  process.clock.setTimer(forMs, () => ending.abort());
  const options = { from: feed.start.from, signal: ending.signal };
  try {
    const entries = process.node.entries(feed.partitionId, options);
    if (pauseMs > 0) await process.sleep(pauseMs);
    for await (const entry of entries) {
      const isFirst = feed.nextAt === undefined;
      take(feed, entry);
      if (isFirst && pauseMs > 0) await process.sleep(pauseMs);
    }
  } catch (error) {
    if (!isKommanderError(error) || error.code === 'INVALID_ARGUMENT') throw error;
    if (error.code === 'ENTRIES_COMPACTED') checkOvertaken(feed, Number(error.details.firstIndex));
  }
}

function take(feed: Feed, entry: FeedEntry): void {
  const { run, partitionId } = feed;
  const at = feed.nextAt ?? checkedStart(feed, entry);
  const expected = recordOf(run, partitionId).entries[at];
  run.check(
    expected !== undefined && textOf(expected) === textOf(entry),
    'A feed of a named log delivers the committed entries in their order, without gaps',
    () => `it gave entry ${entry.index} instead of ${expected?.index}`,
    partitionId,
  );
  feed.nextAt = at + 1;
  run.count('read');
}

function textOf({ index, term, timestamp, type, data }: FeedEntry): string {
  return `${index} ${term} ${timestamp} ${contentOf(type, data)}`;
}

/** The position of the feed's first entry among the committed ones. */
function checkedStart({ run, partitionId, start }: Feed, entry: FeedEntry): number {
  const { entries, passedCount } = recordOf(run, partitionId);
  const at = entries.findIndex(({ index }) => index === entry.index);
  // A feed from the end fails instead of skipping what has passed a limit.
  const firstOwedAt = start.from === 'end' ? 0 : passedCount;
  const skipped = entries.slice(firstOwedAt, Math.max(0, at)).find((each) => start.isOwed(each));
  run.check(
    skipped === undefined && !start.isEarly(entry),
    'A feed of a named log begins where it was asked to',
    () =>
      `from ${JSON.stringify(start.from)}, it began with entry ${entry.index}, ${skipped ? `after ${skipped.index}` : 'too early'}`,
    partitionId,
  );
  if (start.from !== 'first') run.count(start.from === 'end' ? 'begunAtEnd' : 'begunAtDate');
  else if (at > 0) run.count('begunLate');
  return at;
}

function checkOvertaken(feed: Feed, firstIndex: LogIndex): void {
  const { run, partitionId, start, nextAt } = feed;
  const record = recordOf(run, partitionId);
  if (record.isRemoved) return;
  run.count('compacted');
  const hasLostEntry = nextAt === undefined ? start.from === 'end' : nextAt < record.passedCount;
  run.check(
    hasLostEntry && firstIndex <= (firstPromised(record)?.index ?? Infinity),
    'A feed of a named log fails with ENTRIES_COMPACTED only if its next entry has passed a limit',
    () => `it wants ${record.entries[nextAt ?? 0]?.index}, and is told to go on at ${firstIndex}`,
    partitionId,
  );
}
