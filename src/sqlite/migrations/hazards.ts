// Tells whether a statement of a migration succeeds whatever rows the tables have, or may fail on
// some. It lists the forms that are known to be harmless, because each version of SQLite may bring
// new ones that are not.

import { isSign, type SqlStatement, type Token, wordOf } from '../sql.ts';

/** These operators call functions, which can fail on a value. */
const matchingWords = ['like', 'glob', 'regexp', 'match'];
/** After `ADD`, these begin a constraint of the table and not a column. */
const constraintWords = ['constraint', 'check', 'unique', 'primary', 'foreign', 'not'];

/** Whether some rows could make the statement fail. When in doubt, the answer is yes. */
export function canFailOnRows({ tokens, effect }: SqlStatement): boolean {
  return effect !== 'none' && !isHarmless(tokens);
}

function isHarmless(tokens: readonly Token[]): boolean {
  const words = tokens.map(wordOf);
  switch (words.slice(0, 2).join(' ')) {
    // `DROP TABLE` is missing, because other rows may refer to those of the table.
    case 'drop index':
    case 'drop view':
    case 'drop trigger':
    case 'create view':
    case 'create trigger':
      return true;
    case 'create table': {
      const columnsAt = tokens.findIndex((token) => isSign(token, '('));
      return columnsAt !== -1 && !words.slice(0, columnsAt).includes('as');
    }
    // An expression can fail, as `json_extract` does on a string that is no JSON.
    case 'create index':
      return tokens.every(isPlain) && tokens.filter((token) => isSign(token, '(')).length === 1;
    case 'alter table':
      return isHarmlessAlteration(tokens.slice(isSign(tokens[3], '.') ? 5 : 3));
    default:
      return false;
  }
}

function isPlain(token: Token): boolean {
  if (token.kind === 'sign') return '(),.='.includes(token.value);
  return !matchingWords.includes(wordOf(token));
}

/** @param tokens those after the name of the table. Only the first says what is done. */
function isHarmlessAlteration(tokens: readonly Token[]): boolean {
  const [action, next = ''] = tokens.map(wordOf);
  if (action === 'rename' || action === 'drop') return true;
  if (action !== 'add' || constraintWords.includes(next)) return false;
  return isHarmlessColumn(tokens.slice(next === 'column' ? 3 : 2));
}

/**
 * SQLite lets several kinds of column be added only while the table is empty.
 * @param tokens those after the name of the column
 */
function isHarmlessColumn(tokens: readonly Token[]): boolean {
  const words = tokens.map(wordOf);
  if (words.includes('check') || words.includes('as')) return false;
  const at = words.indexOf('default');
  if (at === -1) return !words.includes('not');
  if (words.includes('references') || words.lastIndexOf('default') !== at) return false;
  const type = constantTypeOf(tokens.slice(at + 1));
  return type !== undefined && (strictTypes.get(tokens[0]?.value ?? '')?.includes(type) ?? true);
}

type ConstantType = 'integer' | 'real' | 'text' | 'blob';

/** The defaults that a column of a STRICT table is sure to accept, by its type. */
const strictTypes = new Map<string, readonly ConstantType[]>([
  ['int', ['integer']],
  ['integer', ['integer']],
  ['real', ['integer', 'real']],
  ['text', ['integer', 'real', 'text']],
  ['blob', ['blob']],
]);

/** The type of the constant with which the tokens begin; undefined for NULL and for all else. */
function constantTypeOf(tokens: readonly Token[]): ConstantType | undefined {
  const isSigned = isSign(tokens[0], '-') || isSign(tokens[0], '+');
  const [first, second] = tokens.slice(Number(isSigned));
  const word = wordOf(first);
  // A longer number may exceed 64 bits.
  if (/^(?:\d{1,18}|true|false)$/.test(word) && !isSign(second, '.')) return 'integer';
  if (/^\d/.test(word) || isSign(first, '.')) return 'real';
  if (isSigned) return undefined;
  if (word === 'x' && second?.kind === 'text') return 'blob';
  return first?.kind === 'text' || first?.kind === 'quoted' ? 'text' : undefined;
}
