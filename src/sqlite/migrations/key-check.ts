// The part of a dry run that looks for rows which the migration would leave in a partition that
// does not own their keys. It reads only the tables in which a row can have got another key: by a
// statement, or because the option `keys` names another column.

import type { KeyRange } from '../../ports/state-machine.ts';
import { StrandedTally } from '../../services/service/stranded-rows.ts';
import {
  formerVersionOf,
  type Version,
  type Versions,
  versionAt,
} from '../../services/service/versions.ts';
import { Changes } from '../migration-changes.ts';
import type { Check, Stage } from '../migration-stages.ts';
import type { OpenDatabase } from '../open-database.ts';
import { type Span, schemaOf } from '../schema.ts';
import type { SqlStatement } from '../sql.ts';
import { type KeyedTable, keysSql, tallyRows, withKeys } from '../stranded-rows.ts';

/**
 * Whether existing rows may get other keys in a migration whose statements write no row. A rename
 * can do that, and so can the option `keys` alone.
 */
export function mayRekeyRows(
  versions: Versions,
  version: Version,
  statements: readonly SqlStatement[],
): boolean {
  const former = schemaOf(formerVersionOf(versions, version)).tables;
  const changes = new Changes([]);
  for (const statement of statements) changes.recordStatement(statement);
  return withKeys(schemaOf(version).tables).some(({ name, key }) => {
    const earlier = former.find((each) => each.name.toLowerCase() === name.toLowerCase());
    if (earlier === undefined) return changes.isRenamed(name);
    return earlier.key !== key || changes.maySet(name, key);
  });
}

/** The check of one dry run. */
export class KeyCheck {
  readonly #database: OpenDatabase;
  readonly #range: KeyRange;
  readonly #formerTables: readonly KeyedTable[];
  readonly #tables: readonly KeyedTable[];
  /** The tables of the new version that were read, and what was found in them. */
  #readTables: readonly KeyedTable[] = [];
  #tally: StrandedTally;

  constructor(database: OpenDatabase, { from, to }: Span, range: KeyRange) {
    const { versions } = database;
    this.#database = database;
    this.#range = range;
    this.#formerTables = withKeys(schemaOf(versionAt(versions, from)).tables);
    this.#tables = withKeys(schemaOf(versionAt(versions, to)).tables);
    this.#tally = new StrandedTally(range);
  }

  /** Reads the keys once `stages` have run. Each attempt of the dry run counts anew. */
  checksAfter(stages: readonly Stage[]): Check[] {
    return this.#begin(stages).map((table) => ({
      sql: keysSql(table),
      subject: `the keys of "${table.name}"`,
      visit: (text) => this.#tally.add(table.name, JSON.parse(text) as string),
      problemOf: () => undefined,
    }));
  }

  /** Instead of `checksAfter`, for a migration without statements, which changes no row. */
  async readUnchanged(): Promise<void> {
    await tallyRows(this.#database, this.#begin([]), this.#tally);
  }

  /** Call it when the migration has been discarded. @throws if it would strand a row */
  async judge(): Promise<void> {
    if (this.#tally.tables.length === 0) return;
    const isUnread = ({ name }: KeyedTable): boolean =>
      this.#tables.some((each) => each.name === name && !this.#readTables.includes(each));
    const before = new StrandedTally(this.#range);
    const formerTables = this.#formerTables.filter((table) => !isUnread(table));
    await tallyRows(this.#database, formerTables, before);
    this.#tally.checkNoneAdded(before);
  }

  #begin(stages: readonly Stage[]): readonly KeyedTable[] {
    this.#tally = new StrandedTally(this.#range);
    this.#readTables = this.#tables.filter(
      ({ name, key }) =>
        !this.#formerTables.some((each) => each.name === name && each.key === key) ||
        stages.some(({ changes }) => changes.maySet(name, key)),
    );
    return this.#readTables;
  }
}
