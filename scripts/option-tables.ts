// Writes the tables of the library's options in the reference pages. The meaning of an option is
// the comment of its field in the public type. Its valid values and its default come from its row
// in the option table, and are also written at the end of that comment, where editors show them.

import { readFileSync } from 'node:fs';
import path from 'node:path';
import { atLeastText, expectedText, type OptionRow } from '../src/base/option-table.ts';
import { clientOptionTable } from '../src/client/core/arguments.ts';
import { dnsOptionTable } from '../src/discovery/dns/options.ts';
import { multicastOptionTable } from '../src/discovery/multicast/options.ts';
import {
  consulOptionTable,
  etcdOptionTable,
  redisOptionTable,
} from '../src/discovery/registry/options.ts';
import { nodeOptionTable } from '../src/node/shared/options.ts';
import { directoryOptionTable, servingOptionTable } from '../src/open/options.ts';
import { transportOptionTable } from '../src/transport/shared/transport-options.ts';
import { fail, root } from './bootstrap.mjs';
import { optionSubjects } from './option-subjects.ts';
import { tableOf, withTable } from './options-reference.ts';

interface OptionSet {
  /** Whose options they are, where several sets share a table of the reference. */
  readonly of?: string;
  readonly table: Readonly<Record<string, OptionRow>>;
  /** The interfaces that declare the options. */
  readonly types: readonly string[];
}

interface ReferenceTable {
  readonly page: string;
  /** The file of the interfaces, which the page names above the table. */
  readonly source: string;
  /** Tells the tables of one source apart. */
  readonly subject?: string;
  readonly sets: readonly OptionSet[];
}

const options = 'docs/reference/options.md';
const nodeRowsBySubject = Map.groupBy(
  Object.entries(nodeOptionTable),
  ([name]) => optionSubjects[name as keyof typeof optionSubjects],
);
const referenceTables: readonly ReferenceTable[] = [
  {
    page: options,
    source: 'src/open/options.ts',
    sets: [
      { table: directoryOptionTable, types: ['DirectoryOptions'] },
      { table: servingOptionTable, types: ['ServingOptions'] },
    ],
  },
  ...Array.from(nodeRowsBySubject, ([subject, rows]) => ({
    page: options,
    source: 'src/node/shared/api/options.ts',
    subject,
    sets: [{ table: Object.fromEntries(rows), types: ['NodeOptions'] }],
  })),
  {
    page: options,
    source: 'src/transport/shared/transport-options.ts',
    sets: [{ table: transportOptionTable, types: ['NetworkTransportOptions'] }],
  },
  {
    page: options,
    source: 'src/discovery/multicast/options.ts',
    sets: [{ table: multicastOptionTable, types: ['MulticastOptions'] }],
  },
  {
    page: options,
    source: 'src/discovery/registry/options.ts',
    sets: [
      { of: 'redis', table: redisOptionTable, types: ['RedisDiscoveryOptions', 'RegistryOptions'] },
      { of: 'etcd', table: etcdOptionTable, types: ['EtcdDiscoveryOptions', 'RegistryOptions'] },
      {
        of: 'consul',
        table: consulOptionTable,
        types: ['ConsulDiscoveryOptions', 'RegistryOptions'],
      },
    ],
  },
  {
    page: options,
    source: 'src/discovery/dns/options.ts',
    sets: [{ table: dnsOptionTable, types: ['DnsDiscoveryOptions'] }],
  },
  {
    page: 'docs/reference/client.md',
    source: 'src/client/api.ts',
    sets: [{ table: clientOptionTable, types: ['ClientOptions'] }],
  },
];

/** Path and text of the pages and of the files with the types, brought up to date. */
export function optionTableFiles(): Map<string, string> {
  const files = new Map<string, string>();
  const textOf = (file: string): string =>
    files.get(file) ?? readFileSync(path.join(root, file), 'utf8');
  for (const { page, source, subject, sets } of referenceTables) {
    /** Equal rows of several sets are shown once. */
    const rows = new Map<string, { name: string; owners: string[]; cells: string[] }>();
    for (const { of, table, types } of sets) {
      for (const [name, row] of Object.entries(table)) {
        const { text, cells } = describe(textOf(source), { types, name, row });
        files.set(source, text);
        const key = [name, ...cells].join();
        const owners = [...(rows.get(key)?.owners ?? []), ...(of === undefined ? [] : [of])];
        rows.set(key, { name, owners, cells });
      }
    }
    const hasOwners = sets.some(({ of }) => of !== undefined);
    const head = ['option', ...(hasOwners ? ['of'] : []), 'meaning', 'values', 'default'];
    const body = [...rows.values()].map(({ name, owners, cells }) => [
      `\`${name}\``,
      ...(hasOwners ? [owners.join(', ')] : []),
      ...cells.map((cell) => linkedFrom(page, cell)),
    ]);
    const label = subject === undefined ? source : `${source} (${subject})`;
    files.set(page, withTable(textOf(page), label, tableOf([head, ...body])));
  }
  return files;
}

/**
 * Reads the comment of an option, which is `MEANING Range: …. Default: ….`, and renews its last two
 * parts in `text`. A default that the table does not have as a plain value keeps the comment's
 * words.
 */
function describe(
  text: string,
  { types, name, row }: Pick<OptionSet, 'types'> & { name: string; row: OptionRow },
): { text: string; cells: string[] } {
  const field = String.raw`/\*\*((?:(?!\*/).)*)\*/\s*readonly ${name}\b`;
  const pattern = String.raw`interface (?:${types.join('|')})\b(?:(?!\n\}).)*?${field}`;
  const [start, end] =
    new RegExp(pattern, 'ds').exec(text)?.indices?.[1] ??
    fail(`${types[0]} needs a comment for ${name}`);
  const comment = text
    .slice(start, end)
    .replace(/\s*\n\s*\*?\s*/g, ' ')
    .trim();
  const [, meaning = '', written] =
    /^(.*?)(?: Range: .*?)?(?: Default: (.*)\.)?$/.exec(comment) ?? [];
  const byDefault = withUnits(valueText(row.byDefault) ?? '', name) || written;
  const values = withUnits(valuesText(row), name);
  const range = 'min' in row ? ` Range: ${values}.` : '';
  const wanted = `${meaning}${range}${byDefault === undefined ? '' : ` Default: ${byDefault}.`}`;
  return {
    text: wanted === comment ? text : text.slice(0, start) + wrapped(wanted) + text.slice(end),
    cells: [meaning, values, byDefault ?? (row.isRequired ? 'required' : 'none')],
  };
}

function valuesText(row: OptionRow): string {
  if ('choices' in row) return row.choices.map(valueText).join(', ');
  // An error needs the example and the warning, but the page has them in the meaning.
  if (!('min' in row)) return expectedText(row).replace(/, (?:such as|not a promise) .*/, '');
  const range =
    row.min === Number.MIN_SAFE_INTEGER
      ? 'a safe integer'
      : `${valueText(row.min)} to ${valueText(row.max)}`;
  const atLeast = atLeastText(row)?.replace(/\w+$/, '`$&`');
  return atLeast === undefined ? range : `${range}, and ${atLeast}`;
}

/** @returns undefined for an object or a function */
function valueText(value: unknown): string | undefined {
  if (typeof value === 'string') return `\`'${value}'\``;
  if (typeof value === 'boolean') return `\`${value}\``;
  return typeof value === 'number' ? value.toLocaleString('en-US') : undefined;
}

/** Shows round numbers of bytes in their largest unit. */
function withUnits(text: string, name: string): string {
  if (!name.includes('Bytes')) return text;
  return text.replace(/\d+(?:,\d{3})+/g, (digits) => {
    const bytes = Number(digits.replaceAll(',', ''));
    const power = [4, 3, 2, 1].find((each) => bytes % 1_024 ** each === 0) ?? 0;
    return `${valueText(bytes / 1_024 ** power)} ${['bytes', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`;
  });
}

/** In comments, links start at the root of the package. */
function linkedFrom(page: string, text: string): string {
  return text.replace(/\]\((docs\/[^)#]+)/g, (_, target: string) =>
    target === page ? '](' : `](${path.posix.relative(path.posix.dirname(page), target)}`,
  );
}

/** The inside of a field's comment, within 100 columns. */
function wrapped(text: string): string {
  if (text.length <= 91) return ` ${text} `;
  return `\n${text.replace(/(.{1,95})(?: |$)/g, '   * $1\n')}   `;
}
