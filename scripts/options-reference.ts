// Writes the table of the options of `serve` in `docs/reference/cli.md` from their rows. The rest
// of the page is written by hand.

import { readFileSync } from 'node:fs';
import path from 'node:path';
import { configOption, serveOptionTable } from '../src/server/options/serve.ts';
import { defaultOf, flagOf, type OptionRow, variableOf } from '../src/server/options/table.ts';
import { fail, root } from './bootstrap.mjs';

export const optionsPage = 'docs/reference/cli.md';

/** Where the documentation says more of an option of `serve`. */
const links: Readonly<Record<string, string>> = {
  join: '[joining](#joining)',
  bootstrapExpect: '[joining](#joining)',
  discovery: '[discovery](#discovery)',
  security: '[security](#security)',
  checkpointBytes: '[checkpoints](../low-level/machines-of-bytes.md#how-long-the-log-gets)',
  splitBytes: '[the rules](../operate/partitions.md#automatic-splits-and-merges)',
  wal: '[log stores](options.md#log-stores)',
  protocolVersionMax: '[versions](../internals/wire-format.md#versions)',
};

/** The text of the page, with the present table. */
export function optionsReference(): string {
  const page = readFileSync(path.join(root, optionsPage), 'utf8');
  return withTable(page, 'src/server/options/serve.ts', serveTable());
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
  const rows = Object.entries<OptionRow>({ ...serveOptionTable, config: configOption });
  return tableOf([
    ['option', 'meaning', 'default'],
    ...rows.map(([name, row]) => [
      // A secret has only a variable.
      row.value.isSecret ? `\`${variableOf(name)}\`` : optionText(name, row),
      links[name] === undefined ? meaningOf(row) : `${meaningOf(row)}; see ${links[name]}`,
      defaultText(row),
    ]),
  ]);
}

export function tableOf([head = [], ...rows]: readonly (readonly string[])[]): string {
  const lineOf = (cells: readonly string[]): string =>
    `| ${cells.map((cell) => cell.replaceAll('|', '\\|')).join(' | ')} |\n`;
  return `${lineOf(head)}|${head.map(() => '---|').join('')}\n${rows.map(lineOf).join('')}`;
}

function optionText(name: string, { value: { placeholder, isOptional } }: OptionRow): string {
  if (isOptional) return `\`${flagOf(name)} [${placeholder}]\``;
  return `\`${flagOf(name)}${placeholder === undefined ? '' : ` ${placeholder}`}\``;
}

function meaningOf({ help, note, value }: OptionRow): string {
  // Of a form with parts, such as a URL, the beginning is enough here.
  const choices = value.choices?.map((each) => `\`${each.replace(/(?:\[|:\/\/).*/, '')}\``);
  const values = choices?.join(', ') ?? value.range;
  // The help gives sizes in bytes too: "65536 (64 KiB)".
  const shown = values?.replace(/\d+ \((\d+ \wiB)\)/g, '$1');
  const text = `${withCode(help)}${shown === undefined ? '' : `: ${shown}`}`;
  return note === undefined ? text : `${text}; ${withCode(note)}`;
}

/** Names of flags and variables are code. */
function withCode(text: string): string {
  return text.replace(/--[a-z][a-z-]*|KOMMANDER_[A-Z_]+/g, '`$&`');
}

function defaultText(row: OptionRow): string {
  const { byDefault, value } = row;
  if (byDefault === undefined) return withCode(defaultOf(row) ?? '');
  return value.placeholder === undefined ? 'off' : `\`${String(byDefault)}\`${unitText(row)}`;
}

/** What the help says of a default, where that differs from what is written. */
function unitText(row: OptionRow): string {
  const text = defaultOf(row);
  return text === String(row.byDefault) ? '' : ` (${text})`;
}
