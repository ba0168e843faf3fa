// The reference of every public name, made from the built declarations: which page has a name, and
// how the pages link to each other.

import { readFileSync } from 'node:fs';
import path from 'node:path';
import { commentBefore, type Declared, type Exported, exportsOf } from './declarations.ts';
import { describe, kindOf, usedBy } from './sections.ts';

const namesFolder = 'docs/reference/names';

/** A name that several entries export is described on the first of these pages that has it. */
const pageNames = [
  'kommander',
  'sqlite',
  'workflows',
  'recipes',
  'client',
  'testing',
  'frozen',
  'adapters',
  'wal',
  'transport',
  'discovery',
  'tools',
];

const mark = '<!-- Written by `npm run docs` from the declarations in src/. -->';

const partsNote = [
  'The declarations above use these names, which cannot be imported.',
  'A type that this page names but does not describe is internal, and may change.',
].join('\n');

/** What a program imports, such as `kommander/wal/sqlite`, and the page that lists its names. */
interface Entry {
  readonly specifier: string;
  readonly page: string;
  readonly exported: readonly Exported[];
  /** Deprecated names that only stand for another. They get a row of a table, and no section. */
  readonly aliases: readonly Alias[];
}

interface Alias {
  readonly name: string;
  readonly successor: string;
  /** The entry that exports the successor. */
  readonly specifier: string;
}

/** Where a declaration is described. */
interface Home {
  readonly page: string;
  readonly name: string;
  readonly heading: string;
  /** The entry that exports it. A type that is only a part of others has none. */
  readonly specifier: string | undefined;
}

type Homes = Map<Declared, Home>;

/**
 * Path and text of every page, for the built package in the folder `root`.
 *
 * @throws Error an exported name has no comment
 */
export function namesReference(root: string): readonly (readonly [string, string])[] {
  const entries = entriesOfPackage(root);
  checkComments(root, entries);
  const homes = homesOf(root, entries);
  return [
    [`${namesFolder}/README.md`, indexPage(entries)],
    ...pageNames.map(
      (page) => [`${namesFolder}/${page}.md`, pageText(page, entries, homes)] as const,
    ),
  ];
}

function entriesOfPackage(root: string): readonly Entry[] {
  const { exports } = JSON.parse(readFileSync(path.join(root, 'package.json'), 'utf8')) as {
    exports: Record<string, string>;
  };
  const entries = Object.entries(exports)
    .filter(([, file]) => file.endsWith('.js'))
    .map(([key, file]) => {
      const page = key.split('/')[1] ?? 'kommander';
      if (!pageNames.includes(page)) throw new Error(`the entry ${key} needs a page in pageNames`);
      const all = exportsOf(path.join(root, file.replace(/\.js$/, '.d.ts'))).toSorted(byName);
      const exported = all.filter((each) => aliasOf(each) === undefined);
      const aliases = all.flatMap((each) => aliasOf(each) ?? []);
      return { specifier: `kommander${key.slice(1)}`, page, exported, aliases };
    });
  return pageNames.flatMap((page) => entries.filter((entry) => entry.page === page));
}

function aliasOf({ name, comment = '' }: Exported): Alias | undefined {
  const [, successor, specifier] = /^@deprecated Use `(\w+)` of `([\w/]+)`\.$/.exec(comment) ?? [];
  if (successor === undefined || specifier === undefined) return undefined;
  return { name, successor, specifier };
}

function checkComments(root: string, entries: readonly Entry[]): void {
  const all = new Set(entries.flatMap(({ exported }) => exported.map(({ declared }) => declared)));
  const bare = [...all]
    .filter(({ module, statements }) => !statements.some((each) => commentBefore(module, each)))
    .map((declared) => `  ${declared.name} in src/${sourceOf(root, declared)}.ts`);
  if (bare.length > 0) {
    throw new Error(`these exported names need a documenting comment:\n${bare.join('\n')}`);
  }
}

/** The path of a declaration's file within `src/`, without its extension. */
function sourceOf(root: string, { module }: Declared): string {
  const file = path.relative(path.join(root, 'dist'), module.file);
  return file.replace(/\.d\.ts$/, '').replaceAll(path.sep, '/');
}

function homesOf(root: string, entries: readonly Entry[]): Homes {
  const homes: Homes = new Map();
  const settle = (declared: Declared, { page, name, specifier }: Omit<Home, 'heading'>): void => {
    if (homes.has(declared)) return;
    const plain = `${kindOf(declared)} ${name}`;
    const isTaken = [...homes.values()].some(
      (other) => other.page === page && anchorOf(other.heading) === anchorOf(plain),
    );
    const heading = isTaken ? `${plain} of ${sourceOf(root, declared)}` : plain;
    homes.set(declared, { page, name, heading, specifier });
  };
  const all = entries.flatMap((entry) => entry.exported.map((each) => ({ ...each, ...entry })));
  // A deprecated name is described under the entry to which it has moved.
  const current = all.filter((each) => !isDeprecated(each));
  for (const { declared, ...home } of [...current, ...all]) settle(declared, home);
  // The loop also visits what it adds, and so finds the parts of parts.
  for (const [declared, { page }] of homes) {
    for (const part of usedBy(declared))
      settle(part, { page, name: part.name, specifier: undefined });
  }
  return homes;
}

function indexPage(entries: readonly Entry[]): string {
  const rows = entries.map(
    ({ specifier, page, exported }) =>
      `| [\`${specifier}\`](${page}.md#${anchorOf(specifier)}) | ${exported.length} |`,
  );
  const introduction = [
    'These pages have every name that the package exports, with its declaration and its comment.',
    '[The API](../api.md) is the shorter map of them. Fields are read-only, which the pages leave out.',
  ].join('\n');
  const table = ['| import from | names |', '|---|---|', ...rows].join('\n');
  return `# Public names\n\n${mark}\n\n${introduction}\n\n${table}\n`;
}

function pageText(page: string, entries: readonly Entry[], homes: Homes): string {
  const parts = sectionsOf(page, undefined, homes);
  const blocks = [
    `# Names of ${page === 'kommander' ? 'the main entry' : `kommander/${page}`}`,
    mark,
    ...entries
      .filter((entry) => entry.page === page)
      .flatMap((entry) => [
        `## ${entry.specifier}`,
        ...contentsOf(entry, homes),
        ...sectionsOf(page, entry.specifier, homes),
        ...aliasesOf(entry, entries, homes),
      ]),
    ...(parts.length === 0 ? [] : ['## Supporting types', partsNote, ...parts]),
  ];
  return `${blocks.join('\n\n')}\n`;
}

/** Links to all names of an entry: its values, its types, and what is deprecated. */
function contentsOf({ page, exported }: Entry, homes: Homes): readonly string[] {
  const linksTo = (some: readonly Exported[]): string =>
    some.map(({ name, declared }) => linkTo(homes, declared, page, name)).join(', ');
  const current = exported.filter((each) => !isDeprecated(each));
  const types = current.filter(({ declared }) => /interface|type/.test(kindOf(declared)));
  const values = current.filter((each) => !types.includes(each));
  const deprecated = exported.filter(isDeprecated);
  return [
    ...(values.length === 0 ? [] : [`**Values:** ${linksTo(values)}`]),
    ...(types.length === 0 ? [] : [`**Types:** ${linksTo(types)}`]),
    ...(deprecated.length === 0 ? [] : [`**Deprecated:** ${linksTo(deprecated)}`]),
  ];
}

function aliasesOf(entry: Entry, entries: readonly Entry[], homes: Homes): readonly string[] {
  const rows = entry.aliases.map(({ name, successor, specifier }) => {
    const found = entries
      .find((other) => other.specifier === specifier)
      ?.exported.find((each) => each.name === successor);
    if (found === undefined) {
      throw new Error(`${name} is deprecated for ${successor}, which ${specifier} does not export`);
    }
    const link = linkTo(homes, found.declared, entry.page, successor);
    return `| \`${name}\` | ${link} of \`${specifier}\` |`;
  });
  if (rows.length === 0) return [];
  const table = ['| still exported | use instead |', '|---|---|', ...rows].join('\n');
  return [`### Deprecated names of ${entry.specifier}`, table];
}

function sectionsOf(page: string, specifier: string | undefined, homes: Homes): readonly string[] {
  return [...homes]
    .filter(([, home]) => home.page === page && home.specifier === specifier)
    .toSorted(([, one], [, other]) => byName(one, other))
    .flatMap(([declared, { heading, name }]) => {
      const links = usedBy(declared).map((used) => linkTo(homes, used, page, used.name));
      const uses = links.length === 0 ? [] : [`Uses ${links.join(', ')}.`];
      return [`### ${heading}`, ...describe(declared, name), ...uses];
    });
}

function linkTo(homes: Homes, declared: Declared, fromPage: string, name: string): string {
  const home = homes.get(declared);
  if (home === undefined) throw new Error(`${name} has no place in the reference`);
  const file = home.page === fromPage ? '' : `${home.page}.md`;
  return `[\`${name}\`](${file}#${anchorOf(home.heading)})`;
}

function isDeprecated({ comment }: Exported): boolean {
  return comment?.includes('@deprecated') === true;
}

/** As GitHub makes it of a heading. */
function anchorOf(heading: string): string {
  return heading
    .toLowerCase()
    .replaceAll(/[^\w -]/g, '')
    .replaceAll(' ', '-');
}

function byName(one: { readonly name: string }, other: { readonly name: string }): number {
  return one.name.localeCompare(other.name, 'en');
}
