// Rewrites a statement so that a call such as `datetime('now', ?)` is evaluated once, and not for
// every row. Our replacements of SQLite's time functions give the time of the command, and are
// registered as non-deterministic, so SQLite calls them for every row. But each has a twin: the
// same function under another name, registered as deterministic (`functions.ts`). A call that names
// no column is redirected to the twin. `CREATE` and `ALTER` statements are never rewritten, which
// keeps the twins out of indexes and generated columns.

import { deterministicNameOf, nullFunction, timeArguments, timeKeywords } from './functions.ts';
import { isSign, type Role, type SqlStatement, statementsOf, type Token, wordOf } from './sql.ts';

/**
 * A query may get a better plan by the rewriting. A write must keep the plan that it had when its
 * log was written: another order of rows, or of calls of `random()`, would let the replicas
 * diverge. So its calls become `coalesce(twin(…), nullFunction())`, which has the same value,
 * but which the planner still treats as non-deterministic.
 *
 * @returns undefined if there is nothing to rewrite. A name may have been mistaken for a call, and
 * then SQLite does not accept the text.
 */
export function withConstantTimes(statement: SqlStatement, role: Role): string | undefined {
  if (statement.effect !== 'read' && statement.effect !== 'write') return undefined;
  if (!statement.tokens.some((_, at) => isTimeCall(statement.tokens, at))) return undefined;
  // Tokenize again: the positions of `statement.tokens` count from the beginning of a longer text.
  const { sql } = statement;
  const tokens = statementsOf(sql)[0]?.tokens ?? [];
  let [text, copiedEnd] = ['', 0];
  /** The last token of the call that is being wrapped. */
  let wrappedLast: number | undefined;
  for (const [at, { value, end }] of tokens.entries()) {
    const last = lastOfConstantCall(tokens, at);
    if (last !== undefined) {
      text += sql.slice(copiedEnd, end - value.length);
      if (role !== 'query' && wrappedLast === undefined) {
        text += 'coalesce(';
        wrappedLast = last;
      }
      text += deterministicNameOf(value) + (last === at ? '()' : '');
      copiedEnd = end;
    }
    if (at !== wrappedLast) continue;
    text += `${sql.slice(copiedEnd, end)}, ${nullFunction}())`;
    [copiedEnd, wrappedLast] = [end, undefined];
  }
  return copiedEnd === 0 ? undefined : text + sql.slice(copiedEnd);
}

function isTimeCall(tokens: readonly Token[], at: number): boolean {
  const word = wordOf(tokens[at]);
  if (Object.hasOwn(timeKeywords, word)) return true;
  return Object.hasOwn(timeArguments, word) && isSign(tokens[at + 1], '(');
}

/** If a call of a time function begins at `first` and names no column, its last token. */
function lastOfConstantCall(tokens: readonly Token[], first: number): number | undefined {
  if (!isTimeCall(tokens, first)) return undefined;
  if (Object.hasOwn(timeKeywords, wordOf(tokens[first]))) return first;
  for (let at = first + 1, depth = 0; at < tokens.length; at++) {
    const token = tokens[at] as Token;
    if (isSign(token, '(')) depth += 1;
    if (isSign(token, ')') && --depth === 0) return beginsCteBody(tokens, at + 1) ? undefined : at;
    const isNumberOrParameter = /^[\d:@$]/.test(wordOf(token));
    const isName = token.kind === 'quoted' || (token.kind === 'word' && !isNumberOrParameter);
    if (isName && !isTimeCall(tokens, at)) return undefined;
  }
  return undefined;
}

/** In `WITH date('x') AS (…)`, what looks like a call names a table and its column. */
function beginsCteBody(tokens: readonly Token[], first: number): boolean {
  let at = first + 1;
  while (['not', 'materialized'].includes(wordOf(tokens[at]))) at += 1;
  return wordOf(tokens[first]) === 'as' && isSign(tokens[at], '(');
}
