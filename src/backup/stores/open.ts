// Makes the store that a location names. Nothing is read or written here, so a store that is away
// keeps no node from starting.

import { resolve } from 'node:path';
import { invalidOption } from '../../base/errors.ts';
import type { BackupAccess, BackupLocation, BackupStore } from '../../ports/backup-store.ts';
import type { Clock } from '../../ports/clock.ts';
import { directoryStore } from './directory.ts';

export interface Opening {
  readonly location: BackupLocation;
  readonly access: BackupAccess;
  /** The option that has given the location, for messages. */
  readonly option: string;
  readonly clock: Clock;
}

export interface OpenedStore {
  readonly store: BackupStore;
  /** For messages and the status, without any secret. */
  readonly title: string;
}

/** @throws INVALID_OPTION */
export async function openStore({ location, option }: Opening): Promise<OpenedStore> {
  if (typeof location !== 'string') return { store: location, title: 'the given store' };
  const scheme = /^([a-z][a-z0-9+.-]*):\/\//i.exec(location)?.[1];
  if (scheme !== undefined)
    throw invalidOption(option, `has the unknown scheme "${scheme}"; give the path of a directory`);
  // The process may change its working directory later.
  const path = resolve(location);
  return { store: directoryStore(path), title: path };
}
