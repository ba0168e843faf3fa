// Retries all failed timers of a service, in bounded steps and in the order in which they were due.
// A timer that fails again keeps its place, so the next step, which begins after it, leaves it out.
// The retry of a single timer waits here until that timer has fired.

import { isKommanderError } from '../../base/errors.ts';
import { allHashes } from '../../base/hash-spans.ts';
import { retriedCountMax } from '../../services/service/failed-timers.ts';
import {
  comparePlaces,
  type IndexedFailure,
  type TimerPlace,
} from '../../services/service/failure-index.ts';
import { failedName } from '../../services/service/message-formats.ts';
import type { JournalRecord } from '../../services/service/store.ts';
import type { MachineRange } from '../calls/machine-keys.ts';
import { Journals } from './journals.ts';

export interface RetriedTimers {
  /** Absent while a partition keeps its failed timers unordered. They are retried one by one. */
  readonly count?: number;
  /** The `after` of the next step; absent after the last one. */
  readonly next?: TimerPlace;
}

/** The partitions share a step, but each lists at least so many, in case it has all the timers. */
const listedCountMin = 100;

/** One step, with one entry for each partition. @throws as a read or a write */
export async function retryOldestTimers(
  journals: Journals,
  after: TimerPlace | undefined,
): Promise<RetriedTimers> {
  const share = Math.ceil(retriedCountMax / (journals.access.keys.ranges().length || 1));
  const input = { after, limit: Math.max(share, listedCountMin) };
  const answers = new Map<MachineRange, IndexedFailure[] | undefined>();
  await journals.forEach(allHashes, async (range) => {
    const query = { name: '_failedTimers', input };
    answers.set(
      range,
      (await journals.read<IndexedFailure[]>(range, query, 'linearizable'))?.value,
    );
  });
  const parts = [...answers].filter(([range]) => journals.isCurrent(range));
  if (parts.some(([, listed]) => listed === undefined)) return {};
  // Beyond the end of a full list, its partition may have timers that the next step must not skip.
  const [end] = parts.flatMap(([, listed]) => listed?.[input.limit - 1] ?? []).sort(comparePlaces);
  let count = 0;
  for (const [range, listed = []] of parts) {
    const failureIds = listed.flatMap((it) =>
      end && comparePlaces(it, end) > 0 ? [] : it.failure.id,
    );
    const step = { kind: 'retryTimers', name: failedName, failureIds } as const;
    if (failureIds.length > 0) await journals.forEach(range, (part) => journals.write(part, step));
    count += failureIds.length;
  }
  return { count, ...(end && { next: { dueMs: end.dueMs, key: end.key, id: end.id } }) };
}

/** Milliseconds between two looks at a retried timer. */
const firedPollMs = 10;

/**
 * Waits until a retried timer has fired, at most for the call's time limit. The timer has its first
 * time back, so a timer that is retried later could otherwise fire before it.
 */
export async function awaitFired(
  { access, limits }: Journals,
  { key, timeMs: failedAtMs }: JournalRecord,
  id: string,
): Promise<void> {
  const { clock } = access.owner.timing;
  const deadlineMs = clock.monotonicMs() + limits.timeoutMs;
  const hash = access.keys.hashOf(key);
  const query = { name: '_timerDue', input: { key, id } };
  try {
    for (
      let timeoutMs = limits.timeoutMs;
      timeoutMs >= 1;
      timeoutMs = deadlineMs - clock.monotonicMs()
    ) {
      const journals = new Journals(access, { ...limits, timeoutMs });
      const range = access.keys.ranges().find(({ endHash }) => hash < endHash);
      const read = range && (await journals.read<number | undefined>(range, query, 'linearizable'));
      // A timer that has failed again, or that its command has set anew, is due later.
      if (read !== undefined && (read.value ?? Infinity) > failedAtMs) return;
      await journals.pause(firedPollMs);
    }
  } catch (error) {
    // The retry is committed, which the error of a read would deny.
    if (!isKommanderError(error)) throw error;
  }
}
