// Makes the store that a location names. Nothing is read or written here, so a store that is
// unavailable does not prevent a node from starting.

import { resolve } from 'node:path';
import process from 'node:process';
import { invalidOption } from '../../base/errors.ts';
import type {
  BackupAccess,
  BackupLocation,
  BackupOptions,
  BackupStore,
} from '../../ports/backup-store.ts';
import type { Clock } from '../../ports/clock.ts';
import { directoryStore } from './directory.ts';
import { encryptedStore, plainStore } from './encryption.ts';
import type { Probing } from './store-probes.ts';

export interface Opening {
  readonly location: BackupLocation;
  readonly access: BackupAccess & Pick<BackupOptions, 'sse' | 'sseKmsKeyId'>;
  /** The option that has given the location, for messages. */
  readonly option: string;
  readonly clock: Clock;
}

export interface OpenedStore {
  readonly store: BackupStore;
  /** For messages and the status, without any secret. */
  readonly title: string;
  /** Only for a bucket or a directory. */
  readonly probe?: Probing['probe'];
  /** Its calls cannot be cancelled, so one that hangs holds up all others. */
  readonly isDirectory?: true;
}

/** @throws INVALID_OPTION, MISSING_DEPENDENCY */
export async function openStore(opening: Opening): Promise<OpenedStore> {
  const { store, ...rest } = await bareStore(opening);
  const { key } = opening.access;
  return { ...rest, store: key === undefined ? plainStore(store) : encryptedStore(store, key) };
}

async function bareStore(opening: Opening): Promise<OpenedStore> {
  const { location, access, option } = opening;
  const scheme = /^([a-z][a-z0-9+.-]+):\//i.exec(typeof location === 'string' ? location : '')?.[1];
  if (typeof location === 'string' && /^s3:\/\//i.test(location)) {
    const { openS3 } = await import('./s3.ts');
    // The title identifies the destination, so it must be the same with or without a slash at the
    // end.
    const title = location.replace(/\/$/, '');
    const store = await openS3({ ...opening, location }, process.env);
    return { store, title, probe: store.probe };
  }
  if (scheme === 's3') throw invalidOption(option, 'lacks a slash; write s3://bucket/path');
  if (scheme !== undefined)
    throw invalidOption(
      option,
      `has the unknown scheme "${scheme}"; give the path of a directory, or s3://bucket/path with the URL of any other store than Amazon's in AWS_ENDPOINT_URL`,
    );
  for (const name of ['endpoint', 'region', 'credentials', 'sse'] as const)
    if (access[name] !== undefined)
      throw invalidOption(option, `does not begin with s3://, so ${name} has no use; omit that`);
  if (typeof location !== 'string') {
    const { title } = location;
    return { store: location, title: typeof title === 'string' ? title : 'the given store' };
  }
  // Resolved now, because the process may change its working directory later.
  const path = resolve(location);
  const store = directoryStore(path);
  return { store, title: path, probe: store.probe, isDirectory: true };
}
