// Reads the application's SQL just far enough to divide it into statements, and to refuse those
// that would break the atomicity of a command or let replicas differ. It guards against mistakes,
// not against a program that wants to do harm.

import { withNotes } from '../base/error-notes.ts';
import { withoutMarkers } from '../base/migration-files.ts';

/** Whose SQL it is. The schema counts as a migration. */
export type Role = 'query' | 'command' | 'migration';

export interface Token {
  readonly kind: 'word' | 'quoted' | 'text' | 'sign';
  /** Without quotes, and in lower case unless it is a string. */
  readonly value: string;
  readonly end: number;
}

export interface SqlStatement {
  readonly sql: string;
  readonly tokens: readonly Token[];
  readonly effect: 'read' | 'write' | 'define' | 'none';
}

/** The names of the library's own tables, triggers and functions begin with this. */
export const libraryPrefix = '_kommander';

/** No row may have this rowid, because SQLite would choose the next ones at random. */
export const lastRowid: bigint = 2n ** 63n - 1n;

const tokenPattern =
  /([ \t\n\f\r]+|--[^\n]*|\/\*.*?(?:\*\/|$))|('[^']*(?:''[^']*)*')|("[^"]*(?:""[^"]*)*"|`[^`]*(?:``[^`]*)*`|\[[^\]]*\])|([:@]?[\w$\u0080-\uffff]+)|./gs;

const dataVerbs = ['select', 'values', 'with', 'insert', 'replace', 'update', 'delete'];
const schemaVerbs = ['create', 'alter', 'drop'];
export const transactionVerbs: readonly string[] = [
  'begin',
  'commit',
  'end',
  'rollback',
  'savepoint',
  'release',
];
/** These show the file, the connection or the build of SQLite, which differ between replicas. */
const localNames = /^(?:pragma_|(?:dbstat|total_changes|load_extension|fts3_tokenizer)$)/;

/**
 * These pragmas only describe the tables, so a query may read them. A command may not, because
 * another version of SQLite may describe them differently.
 */
const schemaPragmas = /^pragma_(?:table_(?:x?info|list)|index_(?:x?info|list)|foreign_key_list)$/;

/** The statements of a string, in order. */
export function statementsOf(sql: string): SqlStatement[] {
  if (typeof sql !== 'string' || sql.includes('\0'))
    throw new TypeError('SQL must be a text without NUL characters');
  const statements: SqlStatement[] = [];
  let tokens: Token[] = [];
  let start = 0;
  const finish = (end: number): void => {
    if (tokens.length > 0)
      statements.push({ sql: sql.slice(start, end).trim(), tokens, effect: effectOf(tokens) });
    tokens = [];
    start = end + 1;
  };
  for (const token of tokensOf(sql)) {
    if (isSemicolon(token) && !isInTrigger(tokens)) finish(token.end - 1);
    else tokens.push(token);
  }
  finish(sql.length);
  return statements;
}

/** @throws TypeError */
export function checkAllowed(statement: SqlStatement, role: Role): void {
  const problem = problemOf(statement, role);
  if (problem === undefined) return;
  const shown = shownSql(statement.sql);
  const error = new TypeError(`${problem}: ${shown}`);
  throw problem === refusedKind ? withNotes(error, { ofRefusedKind: shown }) : error;
}

export const refusedKind = 'a replicated database does not run this kind of statement';

/** Equal for definitions that differ only in spaces, comments, quotes and the case of names. */
export function normalized(sql: string): string {
  const parts = Array.from(tokensOf(sql), ({ kind, value }) => (kind === 'text' ? [value] : value));
  return JSON.stringify(parts);
}

/** A name as it is written in SQL. */
export function quoted(name: string): string {
  return `"${name.replaceAll('"', '""')}"`;
}

/** The beginning of a statement, for a message. */
export function shownSql(sql: string): string {
  return withoutMarkers(sql).slice(0, 200).replace(/\s+/g, ' ');
}

function* tokensOf(sql: string): Generator<Token> {
  for (const match of sql.matchAll(tokenPattern)) {
    const [whole, space, text, name, word] = match;
    if (space !== undefined) continue;
    const end = match.index + whole.length;
    if (text !== undefined) yield { kind: 'text', value: text.slice(1, -1), end };
    else if (name !== undefined)
      yield { kind: 'quoted', value: name.slice(1, -1).toLowerCase(), end };
    else yield { kind: word === undefined ? 'sign' : 'word', value: whole.toLowerCase(), end };
  }
}

export function wordOf(token: Token | undefined): string {
  return token?.kind === 'word' ? token.value : '';
}

/** Whether a token is this operator or punctuation mark. */
export function isSign(token: Token | undefined, sign: string): boolean {
  return token?.kind === 'sign' && token.value === sign;
}

function isSemicolon(token: Token | undefined): boolean {
  return token?.kind === 'sign' && token.value === ';';
}

/** The body of a trigger has semicolons, and ends with `; END`. */
function isInTrigger(tokens: readonly Token[]): boolean {
  if (!/^create (?:temp\w* )?trigger/.test(tokens.slice(0, 3).map(wordOf).join(' '))) return false;
  return !isSemicolon(tokens.at(-2)) || wordOf(tokens.at(-1)) !== 'end';
}

function effectOf(tokens: readonly Token[]): SqlStatement['effect'] {
  const words = tokens.map(wordOf);
  // Migration generators emit these pragmas. They are ignored: foreign keys are already off there.
  if (words[0] === 'pragma' && /^(?:defer_)?foreign_keys$/.test(words[1] ?? '')) return 'none';
  if (schemaVerbs.includes(words[0] ?? '')) return 'define';
  // These words are reserved, so they are no names. REPLACE is also a function, but needs INTO.
  return words.some((word) => /^(?:into|update|delete)$/.test(word)) ? 'write' : 'read';
}

function problemOf({ tokens, effect }: SqlStatement, role: Role): string | undefined {
  const verb = wordOf(tokens[0]);
  if (effect === 'none' && role === 'migration') return undefined;
  if (transactionVerbs.includes(verb) && role === 'migration')
    return 'every migration is a transaction already; leave this out, or use db.transaction() in a function';
  if (transactionVerbs.includes(verb))
    return 'every command is a transaction already; use db.transaction() for a part of it';
  if (effect === 'define' && role !== 'migration')
    return 'only schema and migrate may create, alter or drop';
  const pragma = verb === 'pragma' ? tokens[isSign(tokens[2], '.') ? 3 : 1]?.value : undefined;
  const readsSchema = role === 'query' && schemaPragmas.test(`pragma_${pragma}`);
  if (effect !== 'define' && !dataVerbs.includes(verb) && !readsSchema) return refusedKind;
  if (effect === 'write' && role === 'query') return 'a query cannot write; use a command';
  for (const [at, { kind, value }] of tokens.entries()) {
    // SQLite treats a string as a name where only a name can stand.
    if (value.toLowerCase().startsWith(libraryPrefix))
      return `names that begin with ${libraryPrefix} belong to the library`;
    if (kind === 'text' || (role === 'query' && schemaPragmas.test(value))) continue;
    const isCatalogue = value.startsWith('sqlite_') && value !== 'sqlite_sequence';
    if (localNames.test(value) || (isCatalogue && role !== 'query'))
      return `${value} may differ between replicas`;
    if (kind !== 'word') continue;
    if (value === 'rollback') return 'ROLLBACK would undo other commands too; use ABORT';
    if (value === 'initially' && wordOf(tokens[at + 1]) === 'deferred')
      return 'a deferred foreign key would be checked only after other commands';
  }
  return undefined;
}
