// Tells whether a statement of a migration succeeds whatever rows the tables have, or may fail on
// some.

import { isSign, type SqlStatement, type Token, wordOf } from '../sql.ts';

/** Whether some rows could make the statement fail. When in doubt, the answer is yes. */
export function canFailOnRows({ tokens, effect }: SqlStatement): boolean {
  if (effect === 'none') return false;
  const words = tokens.map(wordOf);
  const [verb, kind = ''] = words;
  const parenthesisCount = tokens.filter((token) => isSign(token, '(')).length;
  // Other rows may refer to those of a dropped table.
  if (verb === 'drop') return kind === 'table';
  // An expression can fail, as `json_extract` does on a string that is no JSON.
  if (verb === 'create' && kind === 'index') return !tokens.every(isPlain) || parenthesisCount > 1;
  if (verb === 'create' && kind === 'table') return words.includes('select');
  if (verb === 'create') return !['view', 'trigger'].includes(kind);
  if (verb !== 'alter') return true;
  return words.includes('add') && canNewColumnFail(tokens);
}

/** SQLite lets several kinds of column be added only while the table is empty. */
function canNewColumnFail(tokens: readonly Token[]): boolean {
  const words = tokens.map(wordOf);
  if (words.includes('check') || words.includes('as')) return true;
  const at = words.indexOf('default');
  if (at === -1) return words.includes('not');
  const isConstant =
    !isSign(tokens[at + 1], '(') && !/^(?:null$|current_)/.test(words[at + 1] ?? '');
  return !isConstant || words.includes('references');
}

function isPlain({ kind, value }: Token): boolean {
  return kind !== 'sign' || '(),.='.includes(value);
}
