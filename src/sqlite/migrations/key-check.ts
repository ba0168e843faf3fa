// The part of a dry run that looks for rows which the migration would leave in a partition that
// does not own their keys. It reads only the tables in which a row can have got another key: by a
// statement, or because the option `keys` names another column. A new name for a table or its key
// column changes no key.

import type { KeyRange } from '../../ports/state-machine.ts';
import { StrandedTally } from '../../services/service/stranded-rows.ts';
import {
  formerVersionOf,
  type Version,
  type Versions,
  versionAt,
} from '../../services/service/versions.ts';
import type { KeyedTable } from '../key-batches.ts';
import { Changes, type Column } from '../migration-changes.ts';
import type { Check, Stage } from '../migration-stages.ts';
import { normalizedName } from '../migration-syntax.ts';
import type { OpenDatabase } from '../open-database.ts';
import { type Span, schemaOf, type Table } from '../schema.ts';
import type { SqlStatement } from '../sql.ts';
import { keysSql, tallyRows, withKeys } from '../stranded-rows.ts';

/**
 * Whether existing rows may get other keys in a migration whose statements write no row. Two
 * columns that swap their names do that, and so does the option `keys` alone.
 */
export function mayRekeyRows(
  versions: Versions,
  version: Version,
  statements: readonly SqlStatement[],
): boolean {
  const former = schemaOf(formerVersionOf(versions, version)).tables;
  const changes = new Changes([]);
  for (const statement of statements) changes.recordStatement(statement);
  return withKeys(schemaOf(version).tables).some(
    (table) => keptKeysOf(table, former, [changes]) === undefined,
  );
}

/**
 * @param steps what each version's migration has changed, in their order
 * @returns the former tables from which `table` can have its rows, if all those keep their keys
 */
function keptKeysOf(
  table: KeyedTable,
  formerTables: readonly Table[],
  steps: readonly Changes[],
): Table[] | undefined {
  let origins: Column[] = [{ table: normalizedName(table.name), name: normalizedName(table.key) }];
  for (const changes of steps.toReversed()) {
    const earlier = origins.map((each) => changes.originsOf(each));
    if (earlier.includes(undefined)) return undefined;
    const distinct = new Map(earlier.flat().map((each) => [JSON.stringify(each), each as Column]));
    origins = [...distinct.values()];
  }
  const originsIn = ({ name, columns }: Table): string[] =>
    columns.filter((column) =>
      origins.some(
        (each) => each.table === normalizedName(name) && each.name === normalizedName(column),
      ),
    );
  const sources = formerTables.filter((each) => originsIn(each).length > 0);
  const keepsKeys = sources.every((each) => originsIn(each).every((name) => name === each.key));
  return keepsKeys ? sources : undefined;
}

/** The check of one dry run. */
export class KeyCheck {
  readonly #database: OpenDatabase;
  readonly #range: KeyRange;
  readonly #formerTables: readonly Table[];
  readonly #tables: readonly KeyedTable[];
  /** The former tables whose rows stay, with their keys, and so are not in `#tally`. */
  #unreadTables: readonly Table[] = [];
  #tally: StrandedTally;

  constructor(database: OpenDatabase, { from, to }: Span, range: KeyRange) {
    const { versions } = database;
    this.#database = database;
    this.#range = range;
    this.#formerTables = schemaOf(versionAt(versions, from)).tables;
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
    const before = new StrandedTally(this.#range);
    const formerTables = this.#formerTables.filter((table) => !this.#unreadTables.includes(table));
    await tallyRows(this.#database, withKeys(formerTables), before);
    this.#tally.checkNoneAdded(before);
  }

  #begin(stages: readonly Stage[]): readonly KeyedTable[] {
    this.#tally = new StrandedTally(this.#range);
    const steps = stages.map(({ changes }) => changes);
    const sources = this.#tables.map((table) => keptKeysOf(table, this.#formerTables, steps));
    this.#unreadTables = sources
      .flatMap((each) => each ?? [])
      .filter(({ name }) => !steps.some((each) => each.mayDrop(name)));
    return this.#tables.filter((_, at) => sources[at] === undefined);
  }
}
