// The reference of every public name, made from the built declarations: which page has a name, and
// how the pages link to each other.

import { readFileSync } from 'node:fs';
import path from 'node:path';
import { root } from '../bootstrap.mjs';
import { tableOf } from '../options-reference.ts';
import { type Declared, type Exported, exportsOf } from './declarations.ts';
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

/** What a program imports, such as `kommander/wal/sqlite`, and the page that lists its names. */
interface Entry {
  readonly specifier: string;
  readonly page: string;
  readonly exported: readonly Exported[];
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

/** Path and text of every page. The package must be built. */
export function namesReference(): readonly (readonly [string, string])[] {
  const entries = entriesOfPackage();
  const homes = homesOf(entries);
  return [
    [`${namesFolder}/README.md`, indexPage(entries)],
    ...pageNames.map(
      (page) => [`${namesFolder}/${page}.md`, pageText(page, entries, homes)] as const,
    ),
  ];
}

function entriesOfPackage(): readonly Entry[] {
  const { exports } = JSON.parse(readFileSync(path.join(root, 'package.json'), 'utf8')) as {
    exports: Record<string, string>;
  };
  const entries = Object.entries(exports)
    .filter(([, file]) => file.endsWith('.js'))
    .map(([key, file]) => {
      const page = key.split('/')[1] ?? 'kommander';
      if (!pageNames.includes(page)) throw new Error(`the entry ${key} needs a page in pageNames`);
      const exported = exportsOf(path.join(root, file.replace(/\.js$/, '.d.ts'))).toSorted(byName);
      return { specifier: `kommander${key.slice(1)}`, page, exported };
    });
  return pageNames.flatMap((page) => entries.filter((entry) => entry.page === page));
}

function homesOf(entries: readonly Entry[]): Homes {
  const homes: Homes = new Map();
  const all = entries.flatMap((entry) => entry.exported.map((each) => ({ ...each, ...entry })));
  // A deprecated name is described under the entry to which it has moved.
  const current = all.filter((each) => !isDeprecated(each));
  for (const { declared, ...home } of [...current, ...all]) settle(homes, declared, home);
  // The loop also visits what it adds, and so finds the parts of parts.
  for (const [declared, { page }] of homes) {
    for (const part of usedBy(declared))
      settle(homes, part, { page, name: part.name, specifier: undefined });
  }
  return homes;
}

function settle(homes: Homes, declared: Declared, home: Omit<Home, 'heading'>): void {
  if (homes.has(declared)) return;
  const { page, name, specifier } = home;
  const plain = `${kindOf(declared)} ${name}`;
  const namesakes = [...homes.values()].filter(
    (other) => other.page === page && anchorOf(other.heading) === anchorOf(plain),
  );
  const file = path.relative(path.join(root, 'dist'), declared.module.file).replace('.d.ts', '');
  const heading = namesakes.length === 0 ? plain : `${plain} of ${file.replaceAll(path.sep, '/')}`;
  homes.set(declared, { page, name, heading, specifier });
}

function indexPage(entries: readonly Entry[]): string {
  const rows = entries.map(({ specifier, page, exported }) => [
    `[\`${specifier}\`](${page}.md#${anchorOf(specifier)})`,
    String(exported.length),
  ]);
  const introduction = [
    'These pages have every name that the package exports, with its declaration and its comment.',
    '[The API](../api.md) is the shorter map of them. Fields are read-only, which the pages leave out.',
  ].join('\n');
  const table = tableOf([['import from', 'names'], ...rows]);
  return `# Public names\n\n${mark}\n\n${introduction}\n\n${table}`;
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
      ]),
    ...(parts.length === 0 ? [] : ['## Parts of these', 'These cannot be imported.', ...parts]),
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
