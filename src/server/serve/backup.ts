// Makes the option `backup` of the server's node from its flags.

import { unitlessSuffix } from '../../base/durations.ts';
import type { BackupOptions } from '../../index.ts';
import { integerIn } from '../input/spellings.ts';
import { backupAccessOf } from '../options/backup.ts';
import type { ServeOptions } from '../options/serve.ts';

/** Undefined without `--backup-to`. @throws INVALID_OPTION */
export function backupOf(options: ServeOptions): BackupOptions | undefined {
  const { backupTo: to, backupKeep, backupInterval, backupHeldBytesMax: heldBytesMax } = options;
  if (to === undefined) return undefined;
  const keep = backupKeep && keepOf(backupKeep);
  const interval = backupInterval && 1_000 * backupInterval;
  const { backupSse: sse, backupSseKmsKeyId: sseKmsKeyId } = options;
  return { to, keep, interval, heldBytesMax, sse, sseKmsKeyId, ...backupAccessOf(options) };
}

/** A bare number counts seconds. From a day's worth on, nobody can have meant days or hours. */
const plainSecondsMin = 86_400;

function keepOf(written: string): string | number {
  const seconds = integerIn(written);
  if (seconds === undefined) return written;
  return seconds < plainSecondsMin ? `${seconds}${unitlessSuffix}` : 1_000 * seconds;
}
