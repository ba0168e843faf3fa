// Makes the option `backup` of the server's node from its flags.

import type { BackupOptions } from '../../index.ts';
import { backupAccessOf } from '../options/backup.ts';
import type { ServeOptions } from '../options/serve.ts';

/** Undefined without `--backup-to`. @throws INVALID_OPTION */
export function backupOf(options: ServeOptions): BackupOptions | undefined {
  const { backupTo: to, backupKeep, backupInterval, backupHeldBytesMax: heldBytesMax } = options;
  if (to === undefined) return undefined;
  const keep = backupKeep && 1_000 * backupKeep;
  const interval = backupInterval && 1_000 * backupInterval;
  const { backupSse: sse, backupSseKmsKeyId: sseKmsKeyId } = options;
  return { to, keep, interval, heldBytesMax, sse, sseKmsKeyId, ...backupAccessOf(options) };
}
