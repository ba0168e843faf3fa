// Builds a plain SQLite file from the lines of an export. Indexes, views and triggers are created
// after the rows, so that no trigger fires again.

import type { StatementSync } from 'node:sqlite';
import { must } from '../../base/assert.ts';
import type {
  ExportCell,
  ExportHead,
  ExportSection,
} from '../../http/operators/services/exports.ts';
import type { SqlCell } from '../../http/operators/services/sql.ts';
import { loadSqlite } from '../../wal/directory/node-sqlite.ts';
import { sqlValueOf } from '../sql-values.ts';
import type { ExportWriter } from './lines.ts';

const isTable = (definition: string): boolean => /^CREATE (?:VIRTUAL )?TABLE/i.test(definition);
const quoted = (name: string): string => `"${name.replaceAll('"', '""')}"`;
/** A TEXT value that is not valid UTF-8, which the export sends as base64. */
const isRawText = (cell: ExportCell): cell is { text: string } =>
  typeof cell === 'object' && cell !== null && 'text' in cell;

/** @param path an empty file */
export function databaseWriter(path: string): ExportWriter {
  // The rows of a virtual table are written to its shadow tables, which SQLite's defensive mode
  // forbids.
  const options = { enableForeignKeyConstraints: false, defensive: false };
  const database = new (loadSqlite().DatabaseSync)(path, options);
  const startedTables = new Set<string>();
  let head: ExportHead | undefined;
  let section: (ExportSection & { insert: StatementSync }) | undefined;

  /** OR ABORT overrides a constraint whose ON CONFLICT clause would drop a row. */
  function prepareInsert(
    { table, columns }: ExportSection,
    placeholders: readonly string[],
  ): StatementSync {
    const statement = database.prepare(
      `INSERT OR ABORT INTO ${quoted(table)} (${columns.map(quoted).join()}) VALUES (${placeholders.join()})`,
    );
    statement.setReadBigInts(true);
    return statement;
  }

  function begin(firstLine: ExportHead): void {
    head = firstLine;
    // CHECK constraints are off, because one that uses the current date may fail for an old row.
    database.exec(
      'PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; PRAGMA ignore_check_constraints = ON',
    );
    for (const definition of firstLine.definitions.filter(isTable))
      database.prepare(definition).run();
    database.exec('BEGIN');
  }

  function beginSection(header: ExportSection): void {
    // Creating a virtual table puts rows into its shadow tables. The exported rows replace them.
    if (!startedTables.has(header.table) && header.table !== 'sqlite_sequence')
      database.exec(`DELETE FROM ${quoted(header.table)}`);
    startedTables.add(header.table);
    const exists = database.prepare('SELECT 1 FROM sqlite_schema WHERE name = ?').get(header.table);
    // The source keeps `sqlite_sequence` after its last AUTOINCREMENT table is dropped. This file
    // then has no such table, and the section is skipped.
    section = exists && {
      ...header,
      insert: prepareInsert(
        header,
        header.columns.map(() => '?'),
      ),
    };
  }

  function add(cells: readonly ExportCell[]): void {
    if (section === undefined) return;
    const insert = cells.some(isRawText)
      ? prepareInsert(
          section,
          cells.map((cell) => (isRawText(cell) ? 'CAST(? AS TEXT)' : '?')),
        )
      : section.insert;
    insert.run(
      ...cells.map((cell) => sqlValueOf(isRawText(cell) ? { blob: cell.text } : (cell as SqlCell))),
    );
  }

  return {
    write(lines) {
      for (const line of lines) {
        if ('shape' in line) begin(line);
        else if ('table' in line) beginSection(line);
        else add(line);
      }
    },
    finish() {
      const { definitions } = must(head, 'a complete export has a first line');
      if (database.prepare("SELECT 1 FROM sqlite_schema WHERE name = 'sqlite_sequence'").get())
        database.exec(`DELETE FROM sqlite_sequence WHERE rowid NOT IN
          (SELECT id FROM (SELECT rowid AS id, max(seq) FROM sqlite_sequence GROUP BY name))`);
      for (const definition of definitions)
        if (!isTable(definition)) database.prepare(definition).run();
      database.exec('COMMIT');
    },
    close() {
      if (database.isOpen) database.close();
    },
  };
}
