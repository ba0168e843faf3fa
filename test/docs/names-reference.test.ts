// The generator of docs/reference/names/, run on the built package and on small ones made here.

import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { namesReference } from '../../scripts/names-reference/pages.ts';

const root = path.join(import.meta.dirname, '../..');

/** The main page of a package that has only these declarations. */
function pageOf(declarations: string): string {
  const folder = mkdtempSync(path.join(tmpdir(), 'kommander-names-'));
  try {
    mkdirSync(path.join(folder, 'dist'));
    writeFileSync(path.join(folder, 'package.json'), '{ "exports": { ".": "./dist/shop.js" } }');
    writeFileSync(path.join(folder, 'dist/shop.d.ts'), declarations);
    return new Map(namesReference(folder)).get('docs/reference/names/kommander.md') ?? '';
  } finally {
    rmSync(folder, { recursive: true });
  }
}

test('the reference of names lists all that the entries export at run time (slow)', async () => {
  const pages = new Map(namesReference(root));
  const text = [...pages.values()].join('\n');
  const { exports } = JSON.parse(readFileSync(path.join(root, 'package.json'), 'utf8')) as {
    exports: Record<string, string>;
  };
  for (const [key, file] of Object.entries(exports)) {
    if (!file.endsWith('.js')) continue;
    const specifier = `kommander${key.slice(1)}`;
    const part = text.split(/^## /m).find((each) => each.startsWith(`${specifier}\n`)) ?? '';
    const lists = part.match(/^(\*\*(Values|Deprecated):\*\* .*|\| `\w+` )/gm)?.join('\n') ?? '';
    const entry = (await import(pathToFileURL(path.join(root, file)).href)) as object;
    for (const name of Object.keys(entry)) {
      assert.ok(lists.includes(`\`${name}\``), `${name} of ${specifier} is not listed`);
    }
  }
  const sqlite = text.split(/^### /m).find((each) => each.startsWith('function sqlite\n')) ?? '';
  assert.match(sqlite, /^function sqlite\(options: SqliteOptions\): \(\) => Database$/m);
  assert.match(sqlite, /^- Throws `INVALID_OPTION`, `MISSING_DEPENDENCY`/m);
  assert.doesNotMatch(text, /^- (`|```ts\n +)_\w/m);
});

test('the reference shows the errors of a member, and leaves out private members', () => {
  const page = pageOf(`
    /** Sells things. */
    export interface Shop {
      /** Takes one. @throws SOLD_OUT or TOO_LATE nothing was taken */
      buy(): void;
      _stock: number;
    }`);
  assert.match(page, /^- `buy\(\): void`\\\n {2}Takes one\.$/m);
  assert.match(page, /- Throws `SOLD_OUT` or `TOO_LATE`: nothing was taken$/m);
  assert.doesNotMatch(page, /_stock/);
});

test('the reference describes the parts of a public type, but stops at an internal one', () => {
  const page = pageOf(`
    interface Shelf { height: number }
    /** @internal */
    interface Stock { shelves: Shelf[] }
    interface Price { cents: number }
    /** Sells things. */
    export interface Shop { stock: Stock; price: Price }`);
  assert.deepEqual(page.match(/^### .*/gm), ['### interface Shop', '### interface Price']);
});

test('the reference gives only the types of options that the table of options explains', () => {
  const page = pageOf(`
    /** See [the table of options](docs/reference/options.md). */
    export interface ShopOptions {
      /** When it opens. */
      hour?: number;
    }`);
  assert.match(page, /^- `hour\?: number`$/m);
  assert.doesNotMatch(page, /When it opens/);
});

test('a deprecated alias links to its successor, which must exist', () => {
  const alias = '/** @deprecated Use `Price` of `kommander`. */\nexport type Cost = number;';
  assert.match(
    pageOf(`${alias}\n/** In cents. */\nexport type Price = number;`),
    /^\| `Cost` \| \[`Price`\]\(#type-price\) of `kommander` \|$/m,
  );
  assert.throws(() => pageOf(alias), /Cost is deprecated for Price/);
});

test('an exported name without a comment is refused, with its file', () => {
  assert.throws(() => pageOf('export type Price = number;'), /Price in src\/shop\.ts/);
});
