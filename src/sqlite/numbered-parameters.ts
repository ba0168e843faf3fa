// Names and counts the parameters of a statement as SQLite does, also numbered ones such as `?1`.

import { isSign, statementsOf, wordOf } from './sql.ts';

/** SQLite's own limit. Many more would overflow the stack of every replica. */
export const parametersMax = 32_766;

/** The name of each parameter, in the order of their numbers. A plain `?` has none. */
export function parameterNames(sql: string): (string | undefined)[] {
  const tokens = statementsOf(sql)[0]?.tokens ?? [];
  const names: (string | undefined)[] = [];
  for (const [at, token] of tokens.entries()) {
    if (isSign(token, '?')) {
      const digits = /^\d+/.exec(sql.slice(token.end, tokens[at + 1]?.end))?.[0];
      if (digits === undefined) names.push(undefined);
      // SQLite refuses any other number.
      else if (Number(digits) >= 1 && Number(digits) <= parametersMax)
        names[Number(digits) - 1] ??= `?${digits}`;
    } else if (/^[:@$]/.test(wordOf(token))) {
      // The token is in lower case, but the case of a parameter's name matters.
      const name = sql.slice(token.end - token.value.length, token.end);
      if (!names.includes(name)) names.push(name);
    }
  }
  return Array.from(names);
}
