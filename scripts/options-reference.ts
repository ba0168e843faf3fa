// Lists the options of `serve` in `docs/reference/cli.md`, under the headings of its help, which
// explains them. The rest of the page is written by hand.

import { readFileSync } from 'node:fs';
import path from 'node:path';
import { buildProgram } from '../src/cli/program.ts';
import { fail, root } from './bootstrap.mjs';

export const optionsPage = 'docs/reference/cli.md';

/** The text of the page, with the present table. */
export function optionsReference(): string {
  const page = readFileSync(path.join(root, optionsPage), 'utf8');
  return withTable(page, 'src/server/options/serve-table.ts', serveTable());
}

/** Replaces the table behind the comment that names its source. */
export function withTable(page: string, source: string, table: string): string {
  const mark = `<!-- Written by \`npm run docs\` from ${source}. -->\n\n`;
  const [before, after, ...rest] = page.split(mark);
  if (before === undefined || after === undefined || rest.length > 0)
    fail(`a reference page needs this line once: ${mark}`);
  return `${before}${mark}${table}${after.replace(/^(?:\|.*\n)*/, '')}`;
}

function serveTable(): string {
  const serve = buildProgram('').commands.find((command) => command.name() === 'serve');
  const options = serve?.options ?? fail('the command line needs the command serve');
  const groups = Map.groupBy(options, ({ helpGroupHeading = 'Options:' }) => helpGroupHeading);
  return tableOf([
    ['heading in `serve --help`', 'options'],
    ...[...groups].map(([heading, members]) => [
      heading.replace(/:$/, ''),
      members.map(({ long }) => `\`${long}\``).join(', '),
    ]),
  ]);
}

export function tableOf([head = [], ...rows]: readonly (readonly string[])[]): string {
  const lineOf = (cells: readonly string[]): string =>
    `| ${cells.map((cell) => cell.replaceAll('|', '\\|')).join(' | ')} |\n`;
  return `${lineOf(head)}|${head.map(() => '---|').join('')}\n${rows.map(lineOf).join('')}`;
}
