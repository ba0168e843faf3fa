// Remembers the entry at which a replica has failed, or in which its process has ended. That record
// is called a stop. An administrator can have such an entry skipped (`kommander wal skip`), so that
// the replica gets past it. No other entry can be skipped, so a mistyped entry name cannot discard
// a good write.

import { encode } from '../../../base/codec.ts';
import { type KommanderError, UntypedKommanderError } from '../../../base/errors.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import {
  entryName,
  metaKeys,
  readNotes,
  removeNote,
  type Stop,
  skipsMax,
  stopsCodec,
  stopText,
} from '../../shared/index.ts';
import { missingVersionOf } from '../machine-failed.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { storeMeta } from '../storage/queue.ts';
import { scheduleTurn } from '../turns.ts';

/**
 * Takes the stored stops, and the files in which a killed process has noted its running entry.
 * Called at a start.
 */
export function loadStops(replicas: Replicas, stored: readonly Stop[]): void {
  const { skips, settings } = replicas;
  for (const stop of stored) skips.failedEntries.set(stop.partitionId, stop);
  for (const note of readNotes(settings.evidenceDirectory)) {
    const { partitionId } = note;
    removeNote(settings.evidenceDirectory, partitionId);
    // A stop that the administrator has asked to skip must not be overwritten.
    if (skips.failedEntries.get(partitionId)?.isSkipWanted === true) continue;
    keepStop(replicas, note);
    const reason = `the last run ended while it applied an entry, and may have hung in ${stopText(note)}`;
    const fields = { partitionId, ...nameOf(note), reason };
    replicas.observe({ level: 'warn', name: 'entry-unfinished', fields });
  }
}

/** Remembers where the machine has failed. @returns the error, which then names the entry */
export function stoppedAt(
  replicas: Replicas,
  partition: Partition,
  stop: Stop,
  error: KommanderError,
): KommanderError {
  // A skip does not help against a damaged store (`trouble`), or against code that the node lacks.
  const lacksCode = missingVersionOf(error) !== undefined && stop.switchTo === undefined;
  if (partition.trouble !== undefined || lacksCode) return error;
  keepStop(replicas, stop);
  return new UntypedKommanderError(`${error.message}. It failed in ${stopText(stop)}`, {
    code: 'APPLY_FAILED',
    details: { ...error.details, ...nameOf(stop) },
    cause: error.cause,
  });
}

/** Called when the replica has applied further entries. */
export function forgetPassedStop(replicas: Replicas, { id, applyState }: Partition): void {
  const stop = replicas.skips.failedEntries.get(id);
  if (stop !== undefined && stop.index <= applyState.machineIndex) forgetStop(replicas, id);
}

export function forgetStop(replicas: Replicas, partitionId: PartitionId): void {
  replicas.skips.failedEntries.delete(partitionId);
  storeStops(replicas);
}

function keepStop(replicas: Replicas, stop: Stop): void {
  const { failedEntries } = replicas.skips;
  // The oldest stop is evicted. Its replica records it again when it next fails at that entry.
  if (failedEntries.size >= skipsMax && !failedEntries.has(stop.partitionId))
    failedEntries.delete(failedEntries.keys().next().value ?? 0);
  failedEntries.set(stop.partitionId, stop);
  storeStops(replicas);
}

function storeStops(replicas: Replicas): void {
  storeMeta(
    replicas,
    metaKeys.stops,
    encode(stopsCodec, [...replicas.skips.failedEntries.values()]),
  );
  scheduleTurn(replicas);
}

/** A stop with `fromIndex` is known only to lie within a batch, so it names no entry. */
function nameOf(stop: Stop): { readonly entry?: string } {
  return stop.fromIndex === undefined ? { entry: entryName(stop) } : {};
}
