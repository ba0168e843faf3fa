// Reads a folder of SQL migrations: which files are migrations, in which order, and with which SQL.
// Other tools write such folders, and keep in them what must never run here, such as the statements
// that undo a migration. An ambiguous file gets a `problem`.

import { isUtf8 } from 'node:buffer';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { asStored } from './hashes.ts';
import type { Migration } from './origin.ts';
import { upSectionOf } from './sql-sections.ts';

/** A file of the folder. Its `sql` lacks the sections that undo it. */
export interface SqlFile extends Migration {
  /** The whole file. Numbered versions have frozen this, and clusters have run it. */
  readonly text: string;
  /** Whether the whole file undoes another one. */
  readonly isDown: boolean;
  /**
   * Why it cannot become a migration, and what to do. The text follows the file's name in a
   * message.
   */
  readonly problem: string | undefined;
}

/** How a folder differs from the migrations that were taken from it before. */
export interface Difference {
  /** In the order in which they are to run. */
  readonly added: readonly SqlFile[];
  readonly changed: readonly Migration[];
  readonly missing: readonly Migration[];
}

const journalName = 'meta/_journal.json';
/** As golang-migrate, sqlx, postgrator, yoyo and Flyway name them. */
const downName = /(?:^|\.)(?:down|undo|rollback)\.(?:.*\.)?sql$|^U\d[\d._]*__/i;
/** `3_scale_down.sql` may be a migration, so with these endings the other files decide. */
const downEnding = /[-_](?:down|undo|rollback|revert)\.sql$/i;

/**
 * Compares the folder with the migrations that are frozen. A frozen migration stays valid even if
 * today's rules would reject its file.
 *
 * @param formOf the form in which two texts are compared
 * @throws the errors of the file system, and of a journal that is damaged or lacks a file
 */
export function differenceOf(
  folder: string,
  frozen: readonly Migration[],
  formOf: (sql: string) => string = (sql) => sql,
): Difference {
  const frozenNames = new Set(frozen.map(({ name }) => name));
  const files = new Map(filesIn(folder, frozenNames).map((file) => [file.name, file]));
  const changed: Migration[] = [];
  const missing: Migration[] = [];
  for (const migration of frozen) {
    const isSame = ({ sql, text }: SqlFile): boolean =>
      [sql, text].some((each) => each === migration.sql || formOf(each) === formOf(migration.sql));
    // `drizzle-kit up` moves each file into a folder, and people renumber files after a merge.
    const isMoved = (file: SqlFile): boolean => !frozenNames.has(file.name) && isSame(file);
    const file = files.get(migration.name) ?? [...files.values()].find(isMoved);
    if (file === undefined) missing.push(migration);
    else if (!isSame(file)) changed.push(migration);
    if (file !== undefined) files.delete(file.name);
  }
  return { added: [...files.values()].filter(({ isDown }) => !isDown), changed, missing };
}

/** In the order of drizzle-kit's journal, and otherwise of the names, where 9 comes before 10. */
function filesIn(folder: string, frozenNames: ReadonlySet<string>): SqlFile[] {
  const names = namesIn(folder).sort((one, other) => (sortKey(one) < sortKey(other) ? -1 : 1));
  const journal = journalOf(folder);
  const absent = journal?.find((name) => !names.includes(name) && !frozenNames.has(name));
  if (absent !== undefined)
    throw new Error(`${journalName} lists ${absent}, which is missing; restore that file`);
  const hasSnapshots = names.some(
    (name) => name.includes('/') && existsSync(join(folder, name, '../snapshot.json')),
  );
  const ambiguityOf = (name: string): string | undefined => {
    if (journal === undefined) return ambiguityOfName(name, names, hasSnapshots);
    if (journal.includes(name)) return undefined;
    return `is not in ${journalName}, so drizzle-kit would not run it. Move it out of the folder, or put its SQL into a file from drizzle-kit generate --custom`;
  };
  const listed = journal?.filter((name) => names.includes(name)) ?? [];
  return Array.from(new Set([...listed, ...names]), (name) => {
    const bytes = readFileSync(join(folder, name));
    const text = asStored(bytes.toString());
    const { sql, problem } = upSectionOf(text);
    const isDown = !listed.includes(name) && undoesAnother(name, names);
    return {
      name,
      sql,
      text,
      isDown,
      problem: ambiguityOf(name) ?? problemOfBytes(bytes) ?? problem,
    };
  });
}

function namesIn(folder: string): string[] {
  return readdirSync(folder).flatMap((name) => {
    if (name.startsWith('.')) return [];
    if (/\.sql$/i.test(name)) return name;
    const has = (file: string): boolean => existsSync(join(folder, name, file));
    const file = ['migration.sql', 'up.sql'].find(has);
    if (file !== undefined) return `${name}/${file}`;
    if (!has('snapshot.json') && !has('down.sql')) return [];
    throw new Error(`${name} has neither migration.sql nor up.sql; restore that file`);
  });
}

/**
 * With drizzle-kit's option `prefix: 'none'`, the names have no numbers, and only the journal has
 * the order.
 */
function journalOf(folder: string): string[] | undefined {
  const restore = 'restore it from your version control';
  if (!existsSync(join(folder, journalName))) {
    const meta = existsSync(join(folder, 'meta')) ? readdirSync(join(folder, 'meta')) : [];
    if (!meta.some((name) => name.endsWith('_snapshot.json'))) return undefined;
    throw new Error(`${journalName} is missing; ${restore}`);
  }
  const text = asStored(readFileSync(join(folder, journalName), 'utf8'));
  try {
    const { entries } = JSON.parse(text) as { readonly entries: { readonly tag: string }[] };
    return entries.map(({ tag }) => tag.concat('.sql'));
  } catch (cause) {
    throw new Error(`${journalName} is not as drizzle-kit writes it; ${restore}`, { cause });
  }
}

function undoesAnother(name: string, names: readonly string[]): boolean {
  if (name.includes('/')) return false;
  if (downName.test(name)) return true;
  const stem = name.replace(downEnding, '');
  return stem !== name && ['-up.sql', '_up.sql'].some((ending) => names.includes(stem + ending));
}

/** For a folder without a journal. */
function ambiguityOfName(
  name: string,
  names: readonly string[],
  hasSnapshots: boolean,
): string | undefined {
  const numberOf = (each: string): string | undefined => /\d+/.exec(each)?.[0];
  const advice = 'If it is a migration, rename it; otherwise move it out of the folder';
  if (!name.endsWith('.sql')) return `does not end with .sql in lower case. ${advice}`;
  if (hasSnapshots && !name.includes('/'))
    return "is in none of drizzle-kit's folders, so drizzle-kit would not run it. Move it elsewhere, or put its SQL into a file from drizzle-kit generate --custom";
  if (numberOf(name) === undefined && names.some(numberOf))
    return `has no number, unlike the other files. ${advice}`;
  if (!downEnding.test(name)) return undefined;
  const twin = names.find((each) => each !== name && numberOf(each) === numberOf(name));
  return twin && `may be meant to undo ${twin}. ${advice}`;
}

function problemOfBytes(bytes: Buffer): string | undefined {
  if (!isUtf8(bytes) || bytes.includes(0)) return 'is not in UTF-8; save it in that encoding';
  // For SQLite, the first comment would reach to the end of the file.
  if (bytes.includes('\r') && !bytes.includes('\n'))
    return 'ends its lines with CR alone; save it with LF or CRLF';
  return undefined;
}

/** Unlike `localeCompare`, it gives the same order on every host. */
function sortKey(name: string): string {
  // Flyway's `V1__a.sql` comes before `V1.1__b.sql`.
  const ended = name.replace(/^(V[\d._]*?\d)__/, '$1 ');
  return `${ended.replace(/\d+/g, (digits) => digits.padStart(20, '0'))} ${name}`;
}
