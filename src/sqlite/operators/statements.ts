// Checks the SQL statement of an administrator, and divides it into its clauses. SQLite has the
// last word on whether it is valid.

import { notesOf } from '../../base/error-notes.ts';
import { KommanderError } from '../../base/errors.ts';
import { reasonOf } from '../../services/commands/thrown.ts';
import {
  checkAllowed,
  refusedKind,
  type SqlStatement,
  statementsOf,
  type Token,
  wordOf,
} from '../sql.ts';

/** Tokens that follow each other, and their text without the comments after it. */
export interface Clause {
  readonly tokens: readonly Token[];
  readonly text: string;
  /** Where the text begins in the statement. */
  readonly start: number;
}

export function refusal(reason: string): KommanderError {
  return new KommanderError(reason, { code: 'REQUEST_REFUSED', details: { reason } });
}

export function statementTimedOut(): KommanderError {
  return refusal('the statement was stopped at its limit of time; narrow it, or allow more time');
}

/** One statement that concerns nothing but the application's rows. @throws REQUEST_REFUSED */
export function checkedStatement(sql: string): SqlStatement {
  try {
    const [first, second] = statementsOf(sql);
    if (first === undefined || second !== undefined) throw new Error('give exactly one statement');
    checkAllowed(first, 'command');
    // Refuses a parameter, which would be NULL, and a byte order mark, which SQLite treats as a
    // space while `checkAllowed` does not.
    const odd = first.tokens.find(
      ({ kind, value }) => (kind === 'word' || kind === 'sign') && /^[?:@$#]|\ufeff/.test(value),
    );
    if (odd === undefined) return first;
    throw new Error(`${JSON.stringify(odd.value)} has no value here; write the value itself`);
  } catch (error) {
    const { ofRefusedKind: shown } = notesOf(error);
    if (shown === undefined) throw refusal(reasonOf(error));
    const advice = 'an operator may run SELECT, and with --write INSERT, UPDATE and DELETE';
    throw refusal(`${refusedKind}; ${advice}: ${shown}`);
  }
}

/**
 * Whether `sql` is `EXPLAIN QUERY PLAN` of one statement. That statement is not run, so it may be a
 * write, and may have parameters.
 * @throws REQUEST_REFUSED
 */
export function isPlanWanted(sql: string): boolean {
  try {
    const [first, second] = statementsOf(sql);
    const [explain, query, plan] = first?.tokens ?? [];
    if (wordOf(explain) !== 'explain') return false;
    if (wordOf(query) !== 'query' || wordOf(plan) !== 'plan')
      throw new Error('write EXPLAIN QUERY PLAN before the statement');
    const [explained] = statementsOf(sql.slice(plan?.end));
    if (explained === undefined || second !== undefined)
      throw new Error('give exactly one statement');
    checkAllowed(explained, 'command');
    return true;
  } catch (error) {
    throw refusal(reasonOf(error));
  }
}

/** @throws REQUEST_REFUSED */
export function checkedReadStatement(sql: string): SqlStatement {
  const statement = checkedStatement(sql);
  if (statement.effect === 'read') return statement;
  throw refusal('this statement changes rows, which needs --write');
}

/**
 * Divides tokens at the given words or signs, outside of parentheses. Each clause comes with the
 * divider that begins it; for the first clause, that is the empty text.
 */
export function clausesOf(
  sql: string,
  { tokens, start = 0 }: Pick<Clause, 'tokens'> & Partial<Clause>,
  dividers: readonly string[],
): [divider: string, clause: Clause][] {
  const parts: [string, { tokens: Token[]; start: number }][] = [];
  let current = { tokens: [] as Token[], start };
  parts.push(['', current]);
  let depth = 0;
  for (const [at, token] of tokens.entries()) {
    const value = token.kind === 'word' || token.kind === 'sign' ? token.value : '';
    depth += Number(value === '(') - Number(value === ')');
    const isOperator = value === 'from' && wordOf(tokens[at - 1]) === 'distinct';
    if (depth === 0 && dividers.includes(value) && !isOperator) {
      current = { tokens: [], start: token.end };
      parts.push([value, current]);
    } else current.tokens.push(token);
  }
  return parts.map(([divider, part]) => [
    divider,
    { ...part, text: sql.slice(part.start, part.tokens.at(-1)?.end ?? part.start) },
  ]);
}

/** Whether a token is this name. A token keeps the doubled quotes within a name. */
export function isNamed({ value }: Token, name: string): boolean {
  const [current, wanted] = [value.toLowerCase(), name.toLowerCase()];
  return current === wanted || current.replace(/(["'`])\1/g, '$1') === wanted;
}

/** Whether the tokens are a name and perhaps an alias. */
export function isOneTable(tokens: readonly Token[]): boolean {
  const isShort = tokens.length < 3 || (tokens.length === 3 && wordOf(tokens[1]) === 'as');
  return tokens.length > 0 && isShort && tokens.every(({ kind }) => kind !== 'sign');
}
