// How the server and the commands reach a continuous backup. S3's keys and region come from the
// variables that all tools for S3 read.

import { messageOf } from '../../base/thrown.ts';
import { usageError } from '../../base/usage-error.ts';
import type { BackupOptions } from '../../index.ts';
import { readWrittenText } from '../../net/index.ts';
import type { OptionsOf, OptionTable } from './table.ts';
import { file, secret } from './values.ts';

export const backupAccessTable = {
  backupKeyFile: {
    value: file,
    help: 'the key that encrypts the continuous backup, from `openssl rand -hex 32` (or: KOMMANDER_BACKUP_KEY)',
    otherwise: 'not encrypted',
  },
  backupKey: { value: secret, help: 'instead of --backup-key-file: the key' },
  backupEndpoint: {
    value: { ...file, placeholder: 'ENDPOINT' },
    help: 'the server of an s3:// backup; keys and region come from the AWS_ variables',
    otherwise: 'AWS_ENDPOINT_URL, or Amazon S3',
  },
} as const satisfies OptionTable;

/** @throws INVALID_OPTION */
export function backupAccessOf(
  options: OptionsOf<typeof backupAccessTable>,
): Pick<BackupOptions, 'key' | 'endpoint'> {
  const { backupKeyFile: path, backupKey: key, backupEndpoint: endpoint } = options;
  if (path === undefined) return { key, endpoint };
  const bad = (problem: string): Error =>
    usageError(`--backup-key-file: ${problem}`, { option: 'backupKeyFile' });
  if (key !== undefined) throw bad('KOMMANDER_BACKUP_KEY is set too; give only one of them');
  try {
    return { key: readWrittenText(path), endpoint };
  } catch (error) {
    // A user who has misunderstood the flag has typed the key itself, which must not be shown.
    const isKey = /^[\w+/-]{43,64}=?$/.test(path) && /^[^/]/.test(path);
    throw bad(`it cannot be read: ${isKey ? 'it names a file, not the key' : messageOf(error)}`);
  }
}
