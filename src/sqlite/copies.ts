// Reads a whole database on a connection of its own: to look for damage, and to make a copy that
// has neither free pages nor remains of deleted rows. Most snapshots need no such copy (`pages`).

import { statSync } from 'node:fs';
import { sqliteCodeOf } from '../wal/directory/node-sqlite.ts';
import { createPrivateFile } from '../wal/directory/private-files.ts';
import { type Disk, inlineDisk } from './disk.ts';
import type { Files } from './files.ts';
import { damageError } from './health.ts';
import { corruptVirtualTableCode } from './result-codes.ts';
import { quoted } from './sql.ts';

/**
 * A database up to this size is read on the event loop, which is quicker than starting a thread.
 */
const inlineBytesMax = 1_048_576;

/**
 * SQLITE_ERROR and SQLITE_CORRUPT_VTAB. They come from a generated column or a virtual table, not
 * from a damaged page.
 */
const rowErrorCodes: readonly number[] = [1, corruptVirtualTableCode];

/** The setting that lets a database give free pages back. It must precede the first table. */
export const autoVacuumPragma = 'PRAGMA auto_vacuum = INCREMENTAL';

/** How to read the whole database: on the event loop if it is small, and else in a thread. */
export function diskForFullRead({ path, disk }: Files): Disk {
  const sizeOf = (each: string): number => statSync(each, { throwIfNoEntry: false })?.size ?? 0;
  return sizeOf(path) + sizeOf(`${path}-wal`) <= inlineBytesMax ? inlineDisk : disk;
}

/**
 * Checks the structure of all pages, or of those of one table and its indexes.
 * @throws an error for which `isDamage` holds, or why the check was not possible
 */
export async function checkPages(run: Disk['scan'], path: string, table?: string): Promise<void> {
  const rows = await run(path, [
    'PRAGMA busy_timeout = 1000',
    // This connection has neither the time nor the random numbers of the commands, so a CHECK that
    // uses them might fail on valid rows.
    'PRAGMA ignore_check_constraints = ON',
    `PRAGMA quick_check(${table === undefined ? 1 : quoted(table)})`,
  ]).catch((error: unknown) => {
    // SQLite checks the rows only after the pages, so after a row's error the pages are intact.
    if (rowErrorCodes.includes(sqliteCodeOf(error) ?? 0)) return [];
    throw error;
  });
  const verdict = String(rows.at(-1)?.quick_check);
  // Other complaints, as about a full-text index, may follow from what the commands have written.
  const [, problem] = /^(?:\*\*\* in database .*\n|(?=wrong # of entries))(.*)/.exec(verdict) ?? [];
  if (problem !== undefined) throw damageError(problem);
}

/**
 * Writes the rows of `source` to the file `target`, and checks that file. Unlike a plain VACUUM,
 * this keeps all rowids, on which later commands and the digest depend.
 *
 * @param isShrinkable whether the source already has incremental auto-vacuum, because setting it
 *   again would write to the source
 */
export async function copyRowsTo(
  files: Files,
  { source, target, isShrinkable }: Record<'source' | 'target', string> & { isShrinkable: boolean },
): Promise<void> {
  const { copy } = diskForFullRead(files);
  createPrivateFile(target);
  await copy(source, [
    'PRAGMA busy_timeout = 1000',
    'PRAGMA synchronous = OFF',
    ...(isShrinkable ? [] : [autoVacuumPragma]),
    `VACUUM INTO '${target.replaceAll("'", "''")}'`,
  ]);
  await checkPages(copy, target);
}
