// Reads the names of tables and columns from the tokens of a statement, for `migration-changes.ts`.

import { isSign, type Token, wordOf } from './sql.ts';

/** A name in one spelling, however it was quoted. */
export function normalizedName(name: string): string {
  return name.toLowerCase().replace(/["'`]/g, '');
}

interface Name {
  readonly value: string;
  /** The position of the next token. */
  readonly end: number;
}

/** The name that begins at a position, without its schema. */
export function nameAt(tokens: readonly Token[], position: number): Name {
  const at = isSign(tokens[position + 1], '.') ? position + 2 : position;
  return { value: normalizedName(tokens[at]?.value ?? ''), end: at + 1 };
}

/** What a `CREATE`, `ALTER` or `DROP` names, if that is of this kind. */
export function objectOf(tokens: readonly Token[], kind: 'table' | 'trigger'): Name | undefined {
  const words = tokens.slice(0, 6).map(wordOf);
  const at = ['temp', 'temporary', 'virtual'].includes(words[1] ?? '') ? 2 : 1;
  if (words[at] !== kind) return undefined;
  const exists = words.indexOf('exists');
  return nameAt(tokens, words[at + 1] === 'if' && exists > 0 ? exists + 1 : at + 1);
}

/** The names to the left of each `=` of a `SET`, and perhaps some more. */
export function assignedColumns(tokens: readonly Token[], start: number): string[] {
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

/** Whether the tokens have REPLACE as the conflict resolution, and not as the function. */
export function hasReplace(tokens: readonly Token[]): boolean {
  return tokens.some((token, at) => wordOf(token) === 'replace' && !isSign(tokens[at + 1], '('));
}
