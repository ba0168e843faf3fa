// Reduces source text to what a formatter leaves alone, so that an edit of comments or layout does
// not keep a node from starting. A node has no esbuild, so this reads tokens and parses nothing.
// Folders of builds store `tokenHash`, so its results must never change.

import { asStored, exactHash } from './hashes.ts';

const space = /(?:\s|\/\/[^\n]*|\/\*.*?\*\/)*/sy;
const quoted = /'(?:[^'\\\n]|\\.)*'|"(?:[^"\\\n]|\\.)*"/sy;
/** From the start of a template, or the end of a substitution, to the next of either. */
const templatePart = /[`}](?:[^`\\$]|\\.|\$(?!\{))*(?:`|\$\{)/sy;
const regularExpression = /\/(?:[^/\\[\n]|\\.|\[(?:[^\]\\\n]|\\.)*\])+\//y;
const wordOrSign = /[\p{ID_Continue}$]+|\+\+|--|=>|./suy;
/** After these tokens, a slash begins a regular expression and is no division. */
const beforeValue = /^(?:[(,=:[!&|?{;]|=>|return|case|.*\$\{)$/s;

/**
 * A hash of JavaScript or TypeScript that ignores comments, white space, the kind of quotes,
 * semicolons, trailing commas, and the parentheses around an arrow function's only parameter.
 */
export function tokenHash(source: string): string {
  const kept: string[] = [];
  for (const token of tokensOf(asStored(source))) {
    if (/^[)\]}]$/.test(token) && kept.at(-1) === ',') kept.pop();
    if (token === '=>' && kept.at(-1) === ')' && kept.at(-3) === '(')
      kept.push(...kept.splice(-3).slice(1, 2));
    kept.push(token);
  }
  return exactHash(JSON.stringify(kept));
}

/** Leaves out the semicolons that only end a statement. */
function* tokensOf(text: string): Generator<string> {
  /** For each open bracket: `${`, or the token before a parenthesis, such as `if`. */
  const open: string[] = [];
  let [at, last, lastClosed] = [0, ';', ''];
  const take = (pattern: RegExp): string | undefined => {
    pattern.lastIndex = at;
    const found = pattern.exec(text)?.[0];
    at += found?.length ?? 0;
    return found;
  };
  for (let gap = take(space); at < text.length; gap = take(space)) {
    const isTemplate = text[at] === '`' || (text[at] === '}' && open.at(-1) === '${');
    const token =
      (isTemplate ? take(templatePart) : take(quoted)?.replace(/.*/s, inDoubleQuotes)) ??
      (beforeValue.test(last) ? take(regularExpression) : undefined) ??
      String(take(wordOrSign));
    // A line break after `return` ends the statement, as a semicolon does.
    if (last === 'return' && (token === ';' || token === '}' || gap?.includes('\n'))) yield ';';
    const isEmptyBody = last === ')' && ['if', 'for', 'while'].includes(lastClosed);
    if (token !== ';' || isEmptyBody || open.at(-1) === 'for') yield token;
    if (/^[)}]/.test(token)) lastClosed = open.pop() ?? '';
    if (token === '(') open.push(last);
    else if (token === '{') open.push(token);
    else if (token.endsWith('${')) open.push('${');
    last = token;
  }
}

function inDoubleQuotes(literal: string): string {
  const content = literal.slice(1, -1);
  return `"${content.replace(/\\(.)/gs, (all, sign: string) => (/['"]/.test(sign) ? sign : all))}"`;
}

/** SQL without its comments and layout, and in lower case outside of quotes. */
export function unformattedSql(sql: string): string {
  const tokens = sql.match(/'[^']*'|"[^"]*"|`[^`]*`|--[^\n]*|\/\*.*?\*\/|\w+|\S/gs) ?? [];
  return tokens
    .filter((token) => !/^(?:--|\/\*)/.test(token))
    .map((token) => (/^\w/.test(token) ? token.toLowerCase() : token))
    .join(' ');
}
