// A migration runs with foreign keys switched off, so they must be checked afterwards. A check
// reads every row of a table, so only those foreign keys are checked that the migration can have
// broken. This file finds them from what its statements name (`migration-syntax.ts`): which tables
// they insert into or delete from, and which columns they set, also through triggers. When in
// doubt, a table counts as changed: a needless check only costs time.

import { unreachable } from '../base/assert.ts';
import {
  addsFilledReference,
  alterationOf,
  hasReplace,
  type NamedTable,
  namedTableOf,
  normalizedName,
  triggerTableOf,
  updatedColumnsOf,
  writesOf,
} from './migration-syntax.ts';
import { type SqlStatement, statementsOf, type Token, wordOf } from './sql.ts';

/** The columns on one side of a foreign key. */
export interface KeySide {
  readonly table: string;
  /** Undefined if they may depend on any column, as generated ones do. */
  readonly columns: readonly string[] | undefined;
}

/** One pair of columns of a foreign key. */
export interface Reference {
  readonly child: KeySide;
  /** Undefined if the parent is no ordinary table of the schema. */
  readonly parent: KeySide | undefined;
}

/** One column of one table. */
export interface Column {
  readonly table: string;
  readonly name: string;
}

/** What may have happened to the rows of one table. */
interface Change {
  isInserted: boolean;
  /** A statement or trigger inserts rows. `isInserted` also holds for a table that is only new. */
  isInsertedInto: boolean;
  isDeleted: boolean;
  readonly updatedColumns: Set<string>;
}

const rowidNames = ['rowid', 'oid', '_rowid_'];

/** What the statements of one migration can have changed, directly or through triggers. */
export class Changes {
  readonly #changes = new Map<string, Change>();
  /** The `CREATE TABLE` and `CREATE TRIGGER` statements so far, with the tables they belong to. */
  readonly #definitions: { readonly table: string; readonly tokens: readonly Token[] }[] = [];
  /** A renamed table or column counts as the same under both names, before and after. */
  readonly #aliases = new Map<string, string>();
  readonly #alteredTables = new Set<string>();
  readonly #removedTables = new Set<string>();
  readonly #droppedTables: string[] = [];
  readonly #renamedColumns: { readonly table: string; readonly names: readonly string[] }[] = [];
  /** The columns that get values without a write. `CREATE TABLE AS` gives them to all. */
  readonly #filledColumns: KeySide[] = [];
  #hasWrite = false;
  /** The conflict resolution REPLACE makes an insert or update delete rows, in triggers too. */
  #isReplacing = false;
  #unparsedDefinitions: Iterable<string>;

  /** @param definitions the `CREATE` statements of the previous version */
  constructor(definitions: Iterable<string>) {
    this.#unparsedDefinitions = definitions;
  }

  /** Notes a statement that is about to run. It does not matter how often it runs. */
  recordStatement({ tokens, effect }: SqlStatement): void {
    if (effect === 'read' || effect === 'none') return;
    this.#hasWrite ||= effect === 'write';
    if (effect === 'write') return this.#noteWrite(tokens);
    const verb = wordOf(tokens[0]);
    if (verb === 'create') this.#noteDefinition(tokens);
    const named = namedTableOf(tokens);
    if (named === undefined) return;
    if (verb === 'alter') return this.#noteAlteration(named);
    const { table, rest } = named;
    if (verb === 'create' && wordOf(rest[0]) === 'as')
      this.#filledColumns.push({ table, columns: undefined });
    if (verb === 'drop') {
      this.#removedTables.add(table);
      this.#droppedTables.push(table);
    }
    Object.assign(this.#changeOf(table), { isInserted: true, isDeleted: true });
  }

  /** Whether the rows or the columns of a table may have changed. */
  mayAffect(table: string): boolean {
    this.#followTriggers();
    return [...this.#changes.keys(), ...this.#alteredTables].some((each) =>
      this.#isSameName(each, table),
    );
  }

  /**
   * The names that an ordinary column and its table may have had before the statements, as
   * `normalizedName` spells them. The order of renames is not known, so some never existed.
   * @returns undefined if the column may have a value that none of those had
   */
  originsOf({ table, name }: Column): Column[] | undefined {
    this.#followTriggers();
    const isOfTable = (each: { readonly table: string }): boolean =>
      this.#isSameName(each.table, table);
    const names = new Set([normalizedName(name)]);
    // The loop also visits the names that it adds.
    for (const known of names)
      for (const renamed of this.#renamedColumns.filter(isOfTable))
        if (renamed.names.includes(known)) for (const each of renamed.names) names.add(each);
    const isFilled = this.#filledColumns
      .filter(isOfTable)
      .some(({ columns }) => columns?.some((each) => names.has(each)) ?? true);
    const setsColumn = ({ isInsertedInto, updatedColumns }: Change): boolean =>
      isInsertedInto || [...names, ...rowidNames].some((each) => updatedColumns.has(each));
    const isWritten = this.#hasWrite && this.#changesOf(table).some(setsColumn);
    if (isFilled || isWritten) return undefined;
    const tables = new Set([normalizedName(table), ...[...this.#aliases].flat()]);
    return [...tables]
      .filter((each) => this.#isSameName(each, table))
      .flatMap((each) => Array.from(names, (former) => ({ table: each, name: former })));
  }

  /** Whether a table may have been dropped, under any of its names. */
  mayDrop(table: string): boolean {
    return this.#droppedTables.some((each) => this.#isSameName(each, table));
  }

  /** Whether a table of this name was dropped or renamed. Another may have the name now. */
  hasRemoved(table: string): boolean {
    return this.#removedTables.has(normalizedName(table));
  }

  /** Whether a row may violate this foreign key, which held before. */
  mayViolate({ child, parent }: Reference): boolean {
    this.#followTriggers();
    if (parent === undefined) return this.#changes.size > 0;
    return (
      this.#changesOf(child.table).some((each) => each.isInserted || this.#updates(each, child)) ||
      this.#changesOf(parent.table).some(
        (each) => each.isDeleted || this.#isReplacing || this.#updates(each, parent),
      )
    );
  }

  #noteWrite(tokens: readonly Token[]): void {
    this.#isReplacing ||= hasReplace(tokens);
    const columns = updatedColumnsOf(tokens);
    for (const { verb, table } of writesOf(tokens)) {
      const change = this.#changeOf(table);
      change.isInserted ||= verb === 'insert';
      change.isInsertedInto ||= verb === 'insert';
      change.isDeleted ||= verb === 'delete';
      for (const column of columns) change.updatedColumns.add(column);
    }
  }

  #noteDefinition(tokens: readonly Token[]): void {
    const table = triggerTableOf(tokens) ?? namedTableOf(tokens)?.table;
    if (table !== undefined) this.#definitions.push({ table, tokens });
  }

  #noteAlteration({ table, rest }: NamedTable): void {
    this.#alteredTables.add(table);
    if (addsFilledReference(rest)) this.#changeOf(table).isInserted = true;
    const alteration = alterationOf(rest);
    switch (alteration.kind) {
      case 'renameTable':
        this.#removedTables.add(table);
        this.#addAlias(table, alteration.newName);
        break;
      case 'renameColumn':
        this.#renamedColumns.push({ table, names: [alteration.formerName, alteration.newName] });
        this.#addAlias(alteration.formerName, alteration.newName);
        break;
      case 'dropColumn':
        // A dropped column counts as updated, because it may be added again without its values.
        this.#changeOf(table).updatedColumns.add(alteration.column);
        break;
      case 'addColumn':
        this.#filledColumns.push({ table, columns: [alteration.column] });
        break;
      case 'other':
        break;
      default:
        unreachable(alteration);
    }
  }

  /**
   * Adds the changes that triggers make, until no further table is reached. Every trigger of a
   * changed table counts as fired, whatever its event and its condition. The table's own definition
   * is read too, for `ON CONFLICT REPLACE`.
   */
  #followTriggers(): void {
    if (this.#changes.size === 0) return;
    for (const sql of this.#unparsedDefinitions)
      for (const { tokens } of statementsOf(sql)) this.#noteDefinition(tokens);
    this.#unparsedDefinitions = [];
    for (;;) {
      const at = this.#definitions.findIndex(({ table }) => this.#changesOf(table).length > 0);
      const [reached] = at < 0 ? [] : this.#definitions.splice(at, 1);
      if (reached === undefined) return;
      const { tokens } = reached;
      if (triggerTableOf(tokens) === undefined) this.#isReplacing ||= hasReplace(tokens);
      else this.#noteWrite(tokens);
    }
  }

  #changeOf(table: string): Change {
    const change = this.#changes.get(table) ?? {
      isInserted: false,
      isInsertedInto: false,
      isDeleted: false,
      updatedColumns: new Set<string>(),
    };
    this.#changes.set(table, change);
    return change;
  }

  #changesOf(table: string): Change[] {
    return [...this.#changes].flatMap(([name, each]) =>
      this.#isSameName(name, table) ? each : [],
    );
  }

  #updates({ updatedColumns }: Change, { columns }: KeySide): boolean {
    if (columns === undefined) return updatedColumns.size > 0;
    const keyNames = [...columns, ...rowidNames];
    return [...updatedColumns].some((each) => keyNames.some((key) => this.#isSameName(each, key)));
  }

  #addAlias(one: string, other: string): void {
    if (!this.#isSameName(one, other))
      this.#aliases.set(this.#canonicalName(one), this.#canonicalName(other));
  }

  #isSameName(one: string, other: string): boolean {
    return this.#canonicalName(normalizedName(one)) === this.#canonicalName(normalizedName(other));
  }

  #canonicalName(name: string): string {
    let last = name;
    for (let next = this.#aliases.get(last); next !== undefined; next = this.#aliases.get(last))
      last = next;
    return last;
  }
}
