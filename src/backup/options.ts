// Checks the option `backup`, and makes its store.

import { millisecondsIn, periodText, unitlessSuffix } from '../base/durations.ts';
import { invalidOption } from '../base/errors.ts';
import { type OptionTable, settingsOf, type TestRule } from '../base/option-table.ts';
import {
  accessOptionTable,
  type BackupAccess,
  type BackupLocation,
  type BackupOptions,
  isBackupLocation,
} from '../ports/backup-store.ts';
import type { Clock } from '../ports/clock.ts';
import { noCalls, type OpenCalls } from './objects.ts';
import { type OpenedStore, openStore } from './stores/open.ts';

export interface BackupSettings extends OpenedStore {
  readonly keepMs: number;
  /** Why `keep` may have been meant otherwise. Nothing is deleted then. */
  readonly keepAmbiguity?: string | undefined;
  /** The time between two recovery points while there are writes. */
  readonly intervalMs: number;
  readonly heldBytesMax: number;
  readonly timeoutMs: number;
  readonly calls: OpenCalls;
}

const keepMs = { min: 10_000, max: 3_650 * 864e5 } as const;
const intervalMs = { min: 1_000, max: 600_000 } as const;

export const locationRule: TestRule & { readonly isRequired: true; readonly isSecret: true } = {
  expected: 's3://bucket/path, the path of a directory, or a store',
  accepts: isBackupLocation,
  isRequired: true,
  isSecret: true,
};

type Checked = BackupAccess &
  Pick<BackupOptions, 'sse' | 'sseKmsKeyId'> & {
    readonly to: BackupLocation;
    readonly keep: string | number;
    readonly interval: string | number;
    readonly heldBytesMax: number;
  };

const backupOptionTable: OptionTable<Checked> = {
  to: locationRule,
  keep: {
    expected: "a time from '10s' to '3650d', with the unit s, m, h or d, or in milliseconds",
    accepts: (keep) => keepMsOf(keep) >= keepMs.min && keepMsOf(keep) <= keepMs.max,
    byDefault: '7d',
  },
  interval: {
    expected: "a time from '1s' to '10m', with the unit s or m, or in milliseconds",
    accepts: (time) =>
      millisecondsOf(time) >= intervalMs.min && millisecondsOf(time) <= intervalMs.max,
    byDefault: '1s',
  },
  heldBytesMax: { min: 1_024, max: 2 ** 40, byDefault: 2 ** 30 },
  sse: { choices: ['AES256', 'aws:kms', 'aws:kms:dsse'] },
  sseKmsKeyId: {
    expected: 'the ARN, id or alias of a KMS key',
    accepts: (id) => typeof id === 'string' && /^[!-~]{1,2048}$/.test(id),
  },
  ...accessOptionTable,
};

/** @throws INVALID_OPTION, MISSING_DEPENDENCY */
export async function backupSettings(given: BackupOptions, clock: Clock): Promise<BackupSettings> {
  const checked = settingsOf(backupOptionTable, given, { prefix: 'backup.' });
  const { to: location, keep, interval, heldBytesMax, ...access } = checked;
  if (access.sseKmsKeyId !== undefined && !access.sse?.startsWith('aws:kms'))
    throw invalidOption('backup.sseKmsKeyId', "needs sse: 'aws:kms' (--backup-sse aws:kms)");
  const opened = await openStore({ location, access, option: 'backup.to', clock });
  return {
    ...opened,
    keepMs: keepMsOf(keep),
    keepAmbiguity: ambiguityOf(keep),
    intervalMs: Math.round(millisecondsOf(interval)),
    heldBytesMax,
    timeoutMs: Number(access.timeoutMs),
    calls: noCalls(),
  };
}

function keepMsOf(keep: unknown): number {
  return millisecondsOf(typeof keep === 'string' ? keep.replace(unitlessSuffix, 's') : keep);
}

function ambiguityOf(keep: string | number): string | undefined {
  if (typeof keep !== 'string') return undefined;
  const reading = `keep is ${keep}, which reads as ${periodText(keepMsOf(keep))}`;
  if (keep.endsWith(unitlessSuffix)) return `${reading}, but may mean days or hours`;
  // After a longer unit, as in `1H30M`, it can only mean minutes.
  return /^[\d.]+ ?M(?![a-zA-Z])/.test(keep) ? `${reading}, but M may mean months` : undefined;
}

function millisecondsOf(time: unknown): number {
  if (typeof time !== 'string') return typeof time === 'number' ? time : Number.NaN;
  return millisecondsIn(time) ?? Number.NaN;
}
