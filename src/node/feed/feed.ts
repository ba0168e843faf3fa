// The change feed: turns pages of a log into what the application sees. A feed is only a position and one page, and asks for
// the next page when its consumer has taken the last entry.

import { assert } from '../../base/assert.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { checkedOptions, checkOpen } from '../arguments.ts';
import { badArgument } from '../bad-argument.ts';
import type { Host } from '../host.ts';
import { applicationEntries } from '../ledger/entries.ts';
import { backOff } from '../map/adoption.ts';
import { stepIn } from '../ranges/fence.ts';
import { aborted } from '../wait.ts';
import type { FeedEntry, FeedOptions, KeyMove } from './api.ts';
import { keysMoved, moveOf } from './moves.ts';
import { type Cursor, nextPage } from './sources.ts';

/** As `FeedMethods.entries`. */
export async function* feedOf(
  host: Host,
  partitionId: PartitionId,
  given: FeedOptions | undefined,
): AsyncGenerator<FeedEntry, void> {
  const options = checkedOptions(given);
  const { from = 1, signal, onMove } = options;
  if (!Number.isSafeInteger(from) || from < 1) throw badArgument('from', from);
  if (onMove !== undefined && typeof onMove !== 'function') throw badArgument('onMove', onMove);
  const peer = host.partitions.get(partitionId)?.leadership.found;
  const cursor: Cursor = { partitionId, options, nextIndex: from, peer };
  for (;;) {
    for (const entry of await nextPage(host, cursor)) {
      assert(entry.index === cursor.nextIndex, 'a feed passes every entry of the log once');
      cursor.nextIndex += 1;
      for (const { index, term, timestamp, type, data } of applicationEntries(entry)) {
        if (signal?.aborted) throw aborted(signal, false);
        // One entry of the log may hold a batch that begins before `from`.
        if (index >= from) yield { partitionId, index, term, timestamp, type, data };
      }
      const step = stepIn(entry);
      if (step === undefined) continue;
      await announce(host, moveOf(step, entry.index), options);
      if (step.kind === 'seal') return;
    }
  }
}

async function announce(host: Host, move: KeyMove, { signal, onMove }: FeedOptions): Promise<void> {
  const limits = { deadlineMs: Number.POSITIVE_INFINITY, signal: signal ?? undefined };
  // The consumer may open the target's feed at once, so this node must know that partition. The map spreads from any peer.
  for (let attempt = 0; host.map.version < move.rangeVersion; attempt++) {
    checkOpen(host);
    await backOff(host, limits, attempt);
  }
  if (signal?.aborted) throw aborted(signal, false);
  if (onMove === undefined) throw keysMoved(move);
  await onMove(move);
}
