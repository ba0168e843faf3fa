// An extra method that the S3 and directory stores have beyond the `BackupStore` interface.

import type { StoreCall } from '../../ports/backup-store.ts';

export interface Probing {
  /**
   * Reads the first byte of an object, and so fails as `get` would for one that is archived, or
   * whose key or permission is lost.
   *
   * @returns false if there is no such object
   */
  readonly probe: (name: string, call: StoreCall) => Promise<boolean>;
}
