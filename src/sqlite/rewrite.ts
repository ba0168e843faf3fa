// Shrinks a database that cannot release its free pages, by writing all its rows anew. `upkeep.ts`
// decides when.

import { loadSqlite } from '../wal/directory/node-sqlite.ts';
import { copyRowsTo } from './copies.ts';
import { removeFile } from './files.ts';
import type { WriteAheadLog } from './write-ahead-log.ts';
import { isWriteLocked } from './write-lock.ts';

/** Replaces all pages by those of a copy that can shrink, in one transaction. Entries wait. */
export function rewriteFile(log: WriteAheadLog): Promise<void> {
  const { files, connection } = log;
  const { DatabaseSync, backup } = loadSqlite();
  const work = async (): Promise<void> => {
    const isPossible = log.hasSpaceForCopies() && log.isAttached();
    if (!isPossible || isWriteLocked(connection)) throw new Error('it must be put off');
    await copyRowsTo(files, {
      source: files.path,
      target: files.rewritePath,
      isShrinkable: false,
    });
    log.checkAttached();
    const copy = new DatabaseSync(files.rewritePath);
    await backup(copy, files.path, { rate: 4_096 }).finally(() => copy.close());
  };
  return log.runExclusive(() =>
    log.whileWritesWait(async () => {
      await removeFile(files, files.rewritePath);
      try {
        await log.track(work);
      } finally {
        await removeFile(files, files.rewritePath);
      }
    }),
  );
}
