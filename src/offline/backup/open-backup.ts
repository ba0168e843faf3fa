// Opens the backup at a location, which may be a single backup or a continuous one. A continuous
// backup is a chain of numbered records; each lists the spans (unbroken series of recovery points)
// that can be restored. The code of continuous backups is loaded with this file.

import { statSync } from 'node:fs';
import { join } from 'node:path';
import { type BackupRecord, recordsPrefix } from '../../backup/format.ts';
import {
  isDenial,
  namesIn,
  newestSound,
  type Objects,
  problemOf,
  silenceMsMax,
  storeFailed,
  unansweredText,
} from '../../backup/objects.ts';
import { locationRule } from '../../backup/options.ts';
import { openStore } from '../../backup/stores/open.ts';
import { timeOf } from '../../backup/times.ts';
import { invalidOption, KommanderError } from '../../base/errors.ts';
import { type OptionTable, settingsOf } from '../../base/option-table.ts';
import { errorCodeOf, messageOf } from '../../base/thrown.ts';
import {
  accessOptionTable,
  type BackupAccess,
  type BackupLocation,
} from '../../ports/backup-store.ts';
import { systemClock } from '../../time/system-clock.ts';
import { continuousSource, findCut } from './continuous-source.ts';
import { manifestName, openCheckedSingleBackup } from './directory.ts';
import type { History } from './history.ts';
import type { ChosenSource } from './source.ts';

/** How often one call of the store is tried. The pauses in between add up to about six seconds. */
const attemptsMax = 7;

/** The location of a backup, and what is needed to read it there. */
export interface BackupSource extends BackupAccess {
  readonly from: BackupLocation;
}

export type OpenedBackup =
  | { readonly kind: 'single'; readonly directory: string }
  | {
      readonly kind: 'continuous';
      readonly objects: Objects;
      /** The newest record that can be read. */
      readonly head: BackupRecord;
      /** What is wrong with the newest record, if that is not `head`. */
      readonly damage: string | undefined;
    };

const destinationOptionTable: OptionTable<BackupSource> = {
  from: locationRule,
  ...accessOptionTable,
};

/**
 * @param isInspection unless the source has a `timeoutMs`, a store that hangs is reported as soon
 * as the nodes report it. A restore waits longer
 * @throws INVALID_OPTION, BACKUP_CORRUPT, BACKUP_STORE_FAILED
 */
export async function openBackupAt(
  backupSource: BackupSource,
  isInspection = false,
): Promise<OpenedBackup> {
  const { from: location, ...access } = settingsOf(destinationOptionTable, backupSource);
  const openedStore = await openStore({ location, access, option: 'from', clock: systemClock });
  const isPath = typeof location === 'string' && !location.includes('://');
  // A directory without the folders of a continuous backup can only be a single backup.
  if (isPath && !['records', 'states'].some((name) => hasFile(location, name))) {
    // The draft of an interrupted backup gets a more precise error later, from `openBackup`.
    if (!location.endsWith('.draft') && !hasFile(location, manifestName))
      throw noBackup(openedStore.title, `${manifestName} does not exist, nor any recovery point`);
    if (access.key !== undefined)
      throw invalidOption('key', 'is given, but a single backup is not encrypted; omit it');
    return { kind: 'single', directory: location };
  }
  const objects: Objects = {
    ...openedStore,
    clock: systemClock,
    timeoutMs: Number(access.timeoutMs),
    signal: new AbortController().signal,
    // An error with an HTTP status, as for wrong credentials or a missing bucket, is reported at
    // once. So is a lack of permissions in a directory.
    mayRetry: ({ details, cause }, count) =>
      details.status === undefined && !isDenial(cause) && count < attemptsMax,
  };
  if (isInspection && backupSource.timeoutMs === undefined) await checkAnswers(objects);
  const newest = await newestSound(objects);
  if (newest === undefined) throw noBackup(openedStore.title, 'no recovery point was stored there');
  const head = newest.record;
  const [damaged] = newest.damaged;
  if (head.spans.length === 0 && damaged !== undefined) throw damaged.error;
  if (head.spans.length === 0)
    throw noBackup(openedStore.title, 'its first snapshots are incomplete');
  return { kind: 'continuous', objects, head, damage: damaged && problemOf(damaged.error) };
}

/** @throws BACKUP_STORE_FAILED the store does not answer the smallest request */
async function checkAnswers(objects: Objects): Promise<void> {
  const mayRetry: Objects['mayRetry'] = (error, count) =>
    error.details.reason !== unansweredText(silenceMsMax) && objects.mayRetry(error, count);
  const impatient = { ...objects, timeoutMs: silenceMsMax, mayRetry };
  await namesIn(impatient, recordsPrefix, { limit: 1 }).next();
}

/** @throws BACKUP_STORE_FAILED if the directory cannot be read, so that the answer is unknown */
function hasFile(directory: string, name: string): boolean {
  try {
    statSync(join(directory, name));
    return true;
  } catch (cause) {
    if (['ENOENT', 'ENOTDIR'].includes(errorCodeOf(cause) ?? '')) return false;
    throw storeFailed({ title: directory }, messageOf(cause), cause);
  }
}

function noBackup(title: string, reason: string): KommanderError {
  return new KommanderError(
    `there is no backup in ${title}: ${reason}; check the path, and whether \`kommander status\` shows a recovery point`,
    { code: 'BACKUP_CORRUPT', details: { reason } },
  );
}

/**
 * Keeps the process alive during `work`. The timers of the clock do not, so the process would
 * otherwise exit in a pause between two attempts.
 */
export async function keptAlive<Result>(work: () => Promise<Result>): Promise<Result> {
  const hold = systemClock.keepAlive?.();
  return await work().finally(() => hold?.cancel());
}

/**
 * Opens the state that the backup has for the time `at`, or its newest state if `at` is absent.
 * @throws as `openBackupAt`
 */
export async function openSource(
  { at, ...backupSource }: BackupSource & { readonly at?: Date | string | undefined },
  onProgress?: (share: number) => void,
): Promise<ChosenSource & { readonly history?: History }> {
  const atMs = at === undefined ? undefined : millisecondsOf(at, 'at');
  const backup = await openBackupAt(backupSource);
  if (backup.kind === 'single') {
    if (at === undefined) return openCheckedSingleBackup(backup.directory, onProgress);
    throw invalidOption('at', 'has no effect on a single backup, which has one time; leave it out');
  }
  const { objects, head, damage } = backup;
  const untilMs = head.spans.at(-1)?.untilMs ?? 0;
  // Do not silently fall back to an older recovery point: the operator must accept losing the
  // writes in the damaged records.
  if (damage !== undefined && (atMs ?? Infinity) > untilMs)
    throw new KommanderError(
      `the newest recovery points of the backup in ${objects.title} are lost: ${damage}; restore the last intact one, with --at ${new Date(untilMs).toISOString()}`,
      { code: 'BACKUP_CORRUPT', details: { reason: damage } },
    );
  const last = await findCut(objects, head.spans, atMs);
  const source = await continuousSource(objects, last, onProgress);
  return { source, timeMs: last.cut.timeMs, history: { objects, spans: head.spans, last } };
}

/** @throws INVALID_OPTION */
export function millisecondsOf(time: unknown, option: string): number {
  if (typeof time === 'string') return timeOf(time, systemClock.wallMs(), { option });
  if (time instanceof Date && time.getTime() >= 0) return time.getTime();
  throw invalidOption(option, 'is not valid; expected a Date, or a time as text');
}
