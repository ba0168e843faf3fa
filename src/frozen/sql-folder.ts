// Reads a folder of SQL migrations: files such as `0001_tags.sql`, or folders with a
// `migration.sql`. drizzle-kit writes the one or the other, depending on its release.

import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { asStored } from './hashes.ts';
import type { Migration } from './record.ts';

interface Journal {
  readonly entries?: readonly { readonly tag: string }[];
}

/**
 * In the order of drizzle-kit's journal, and otherwise of the names, where 9 comes before 10.
 *
 * @throws the errors of the file system, and of a journal that is not as drizzle-kit writes it
 */
export function migrationsIn(folder: string): Migration[] {
  const names = readdirSync(folder).flatMap((name) => {
    if (name.startsWith('.') || name.endsWith('.down.sql')) return [];
    if (name.endsWith('.sql')) return name;
    return existsSync(join(folder, name, 'migration.sql')) ? `${name}/migration.sql` : [];
  });
  const listed = journalOf(folder).filter((name) => names.includes(name));
  const others = names.filter((name) => !listed.includes(name));
  others.sort((one, other) => (sortKey(one) < sortKey(other) ? -1 : 1));
  return [...new Set(listed), ...others].map((name) => ({
    name,
    sql: asStored(readFileSync(join(folder, name), 'utf8')),
  }));
}

/**
 * With drizzle-kit's option `prefix: 'none'`, the names have no numbers, and only the journal has
 * the order.
 */
function journalOf(folder: string): string[] {
  const path = join(folder, 'meta', '_journal.json');
  if (!existsSync(path)) return [];
  const journal = JSON.parse(asStored(readFileSync(path, 'utf8'))) as Journal;
  return journal.entries?.map(({ tag }) => `${tag}.sql`) ?? [];
}

/** Unlike `localeCompare`, it gives the same order on every computer. */
function sortKey(name: string): string {
  return `${name.replace(/\d+/g, (digits) => digits.padStart(20, '0'))} ${name}`;
}
