// Reads from the tokens of a statement which tables and columns it names, for
// `migration-changes.ts`. Each function shows the part of SQLite's grammar that it relies on. None
// checks the syntax, because SQLite refuses a wrong statement when it runs. Names are normalized.
//
// SQLite's authorizer cannot do this. It reports neither REPLACE, nor the names in RENAME and ADD
// COLUMN, and it needs a database in which the earlier statements have run.

import { isSign, type Token, wordOf } from './sql.ts';

/** A table that a statement writes to. */
export interface Write {
  readonly verb: 'insert' | 'update' | 'delete';
  readonly table: string;
}

/** The table that a `CREATE`, `ALTER` or `DROP TABLE` names. */
export interface NamedTable {
  readonly table: string;
  /** The tokens after the name. */
  readonly rest: readonly Token[];
}

/** What an `ALTER TABLE` does. */
export type Alteration =
  | { readonly kind: 'renameTable'; readonly newName: string }
  | { readonly kind: 'renameColumn'; readonly formerName: string; readonly newName: string }
  | { readonly kind: 'dropColumn'; readonly column: string }
  | { readonly kind: 'addColumn'; readonly column: string }
  | { readonly kind: 'other' };

const existenceConditions = [
  ['if', 'exists'],
  ['if', 'not', 'exists'],
];

/** A name in one spelling, however it was quoted. */
export function normalizedName(name: string): string {
  return name.toLowerCase().replace(/["'`]/g, '');
}

/**
 * The writes anywhere in a statement, so also in the body of a trigger, and perhaps some more:
 *
 *     … INTO table
 *     DELETE FROM table
 *     UPDATE [OR resolution] table
 */
export function writesOf(tokens: readonly Token[]): Write[] {
  return tokens.flatMap((token, at): Write | [] => {
    const [word, next] = [wordOf(token), wordOf(tokens[at + 1])];
    const tableAfter = (wordCount: number): string => nameAt(tokens, at + wordCount).value;
    if (word === 'into') return { verb: 'insert', table: tableAfter(1) };
    if (word === 'delete' && next === 'from') return { verb: 'delete', table: tableAfter(2) };
    // The `DO UPDATE SET` of an upsert concerns the table of its insert.
    if (word !== 'update' || next === 'set') return [];
    const hasResolution = next === 'or';
    return { verb: 'update', table: tableAfter(hasResolution ? 3 : 1) };
  });
}

/** The columns that any `SET` of a statement assigns, and perhaps some more. */
export function updatedColumnsOf(tokens: readonly Token[]): string[] {
  return tokens.flatMap((token, at) =>
    wordOf(token) === 'set' ? assignedColumns(tokens, at + 1) : [],
  );
}

/** Whether the tokens have REPLACE as the conflict resolution, and not as the function. */
export function hasReplace(tokens: readonly Token[]): boolean {
  return tokens.some((token, at) => wordOf(token) === 'replace' && !isSign(tokens[at + 1], '('));
}

/**
 * Undefined if the statement is not of this form:
 *
 *     CREATE|ALTER|DROP [TEMP|TEMPORARY|VIRTUAL] TABLE [IF [NOT] EXISTS] table rest
 */
export function namedTableOf(tokens: readonly Token[]): NamedTable | undefined {
  const kindAt = objectKindAt(tokens);
  if (wordOf(tokens[kindAt]) !== 'table') return undefined;
  const words = tokens.slice(kindAt + 1).map(wordOf);
  const condition = existenceConditions.find((each) =>
    each.every((word, at) => words[at] === word),
  );
  const { value, end } = nameAt(tokens, kindAt + 1 + (condition?.length ?? 0));
  return { table: value, rest: tokens.slice(end) };
}

/**
 * The table or view of a trigger. Undefined if the statement is not of this form:
 *
 *     CREATE [TEMP|TEMPORARY] TRIGGER … ON table …
 */
export function triggerTableOf(tokens: readonly Token[]): string | undefined {
  if (wordOf(tokens[objectKindAt(tokens)]) !== 'trigger') return undefined;
  const on = tokens.findIndex((token) => wordOf(token) === 'on');
  return nameAt(tokens, on + 1).value;
}

/**
 * Reads the `rest` of an `ALTER TABLE`:
 *
 *     RENAME TO newName
 *     RENAME [COLUMN] formerName TO newName
 *     DROP [COLUMN] column
 *     ADD [COLUMN] column …
 */
export function alterationOf(rest: readonly Token[]): Alteration {
  const [action, second] = rest.map(wordOf);
  const names = rest.map(({ value }) => normalizedName(value));
  if (action === 'add') {
    const [column = ''] = names.slice(second === 'column' ? 2 : 1);
    return { kind: 'addColumn', column };
  }
  // The other forms end with their names. Read from there, the optional COLUMN does not matter.
  const [lastName = '', _to, formerName = ''] = names.toReversed();
  if (action === 'drop') return { kind: 'dropColumn', column: lastName };
  if (action !== 'rename') return { kind: 'other' };
  if (second === 'to') return { kind: 'renameTable', newName: lastName };
  return { kind: 'renameColumn', formerName, newName: lastName };
}

/**
 * Whether the `rest` of an `ALTER TABLE` adds a foreign key for which existing rows may have
 * values. A new column is NULL, which refers to nothing, unless it is given a value.
 */
export function addsFilledReference(rest: readonly Token[]): boolean {
  const words = rest.map(wordOf);
  const hasValues = ['default', 'as', 'foreign'].some((word) => words.includes(word));
  return hasValues && words.includes('references');
}

/** The position of the word, such as TABLE, that says what a `CREATE`, `ALTER` or `DROP` is of. */
function objectKindAt([_verb, modifier]: readonly Token[]): number {
  return ['temp', 'temporary', 'virtual'].includes(wordOf(modifier)) ? 2 : 1;
}

interface Name {
  readonly value: string;
  /** The position of the next token. */
  readonly end: number;
}

/** Reads `[schema .] name` at a position, and leaves out the schema. */
function nameAt(tokens: readonly Token[], position: number): Name {
  const hasSchema = isSign(tokens[position + 1], '.');
  const at = hasSchema ? position + 2 : position;
  return { value: normalizedName(tokens[at]?.value ?? ''), end: at + 1 };
}

/** The names to the left of each `=` of a `SET`, and perhaps some more. */
function assignedColumns(tokens: readonly Token[], start: number): string[] {
  const columns: string[] = [];
  let isLeft = true;
  let depth = 0;
  for (const token of tokens.slice(start)) {
    if (isSign(token, '(')) depth += 1;
    else if (isSign(token, ')')) depth -= 1;
    else if (depth === 0 && (wordOf(token) === 'where' || isSign(token, ';'))) break;
    else if (depth === 0 && isSign(token, ',')) isLeft = true;
    else if (depth === 0 && isSign(token, '=')) isLeft = false;
    else if (isLeft && token.kind !== 'sign') columns.push(normalizedName(token.value));
  }
  return columns;
}
