// Reads the end of a continuous backup. Unlike the library, it does not skip a damaged record.

import { type BackupRecord, recordsPrefix, sequenceIn } from '../../../../src/backup/format.ts';
import { getRecord, namesIn, type Objects } from '../../../../src/backup/objects.ts';

/** Undefined if the store has no backup. */
export async function newestRecord(objects: Objects): Promise<BackupRecord | undefined> {
  for await (const name of namesIn(objects, recordsPrefix, { limit: 8 })) {
    const sequence = sequenceIn(name);
    if (sequence !== undefined) return getRecord(objects, sequence);
  }
  return undefined;
}
