// Writes the reference page of errors from the tables in `src/base/error-catalogue.ts` and
// `src/base/error-details.ts`.

import { fail } from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { errorDetailNames } from '../src/base/error-details.ts';
import { type ErrorCode, errorCatalogue } from '../src/base/errors.ts';
import { tableOf } from './options-reference.ts';

/** The text of `docs/reference/errors.md`. */
export function errorsReference(): string {
  const helps = helpsInCatalogue();
  const rows = (Object.keys(errorCatalogue) as ErrorCode[]).sort().map((code) => {
    const { retryable, mayHaveCommitted } = errorCatalogue[code];
    const help = helps.get(code) ?? fail(`${code} needs a comment in the catalogue`);
    const properties = [retryable && 'retryable', mayHaveCommitted && '**may have committed**'];
    const details = errorDetailNames[code].map((listed) => `\`${listed.replace(/=\w+/, '')}\``);
    return [`\`${code}\``, properties.filter(Boolean).join(', '), help, details.join(', ')];
  });
  return `# Errors

<!-- Written by \`npm run docs\` from src/base/error-catalogue.ts and src/base/error-details.ts. -->

Every error that a caller can get is a \`KommanderError\`. It has a \`code\` from this table, a
\`message\` for people, \`details\`, sometimes a \`cause\`, and two properties that
[matter after a failed write](../build/writes.md#errors):

- **\`retryable\`**: whether the same call can succeed later.
- **\`mayHaveCommitted\`**: whether the failed write may have taken effect, or still may. The table
  shows the usual value, but read the property from each error.

\`isKommanderError(error, code)\` tells the compiler which details an error has. Those with \`?\` are
present only if they are known, and errors from another node have the details of that node's
release.

\`\`\`ts
if (isKommanderError(error, 'ENTRY_TOO_LARGE')) splitInto(error.details.bytesMax);
\`\`\`

${tableOf([['code', 'properties', 'what happened, and what to do', 'details'], ...rows])}`;
}

/** The comment of each code, on one line. */
function helpsInCatalogue(): Map<string, string> {
  const source = readFileSync(new URL('../src/base/error-catalogue.ts', import.meta.url), 'utf8');
  const entries = source.matchAll(/^ {2}\/\*\*((?:(?!\*\/)[\s\S])*)\*\/\n {2}([A-Z_]+):/gm);
  return new Map(
    Array.from(entries, ([, comment = '', code = '']) => [
      code,
      comment.replace(/\n +\* /g, ' ').trim(),
    ]),
  );
}
