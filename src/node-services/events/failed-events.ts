// Lists, retries and removes a consumer's dead letters: the events for which all delivery attempts
// have failed. Each is a record in the journal (the stored events) of its key's partition, so all
// partitions are asked. `journals.forEach` visits a range again if a split or merge has changed it
// meanwhile, and the answers for ranges that are no longer current are left out.

import { allHashes } from '../../base/hash-spans.ts';
import type { Failed, FailedRequest } from '../../services/service/deliveries.ts';
import type { JournalRecord } from '../../services/service/store.ts';
import type { MachineRange } from '../calls/machine-keys.ts';
import { contentOf } from './items.ts';
import type { Journals } from './journals.ts';
import { awaitFired } from './timer-retries.ts';

/** The oldest failures first. */
export async function listFailed(
  journals: Journals,
  request: FailedRequest,
): Promise<JournalRecord[]> {
  const parts = new Map<MachineRange, JournalRecord[]>();
  await journals.forEach(allHashes, async (range) => {
    parts.set(range, await failedIn(journals, range, request));
  });
  return [...parts]
    .flatMap(([range, records]) => (journals.isCurrent(range) ? records : []))
    .sort((one, other) => one.timeMs - other.timeMs)
    .slice(0, request.limit);
}

export function failedEventOf({ key, data, timeMs: failedAtMs }: JournalRecord): object {
  const { record, id, attempt, error } = JSON.parse(data) as Failed;
  return { ...contentOf({ ...record, key }, id), id, attempt, error, failedAtMs };
}

interface SettleRequest {
  readonly consumer: string;
  readonly id: string;
  readonly isRetried: boolean;
  /** Throws if the record must stay as it is. */
  readonly check?: ((record: JournalRecord) => Promise<void>) | undefined;
}

/** Retries or removes a failed event. @returns whether the event exists */
export async function settleFailed(
  journals: Journals,
  { consumer, id, isRetried, check }: SettleRequest,
): Promise<boolean> {
  let isFound = false;
  await journals.forEach(allHashes, async (range) => {
    const [record] = await failedIn(journals, range, { consumer, id, limit: 1 });
    if (record === undefined) return;
    isFound = true;
    await check?.(record);
    const { position, key } = record;
    const { timer } = JSON.parse(record.data) as Failed;
    const step =
      timer === undefined
        ? { kind: 'settle' as const, position }
        : { kind: 'settleTimer' as const, timer, failureId: id };
    await journals.write(range, { ...step, name: consumer, key, isRetried });
    if (isRetried && timer !== undefined) await awaitFired(journals, record, timer);
  });
  return isFound;
}

async function failedIn(
  journals: Journals,
  range: MachineRange,
  input: FailedRequest,
): Promise<JournalRecord[]> {
  const read = await journals.read<JournalRecord[]>(
    range,
    { name: '_failed', input },
    'linearizable',
  );
  return read?.value ?? [];
}
