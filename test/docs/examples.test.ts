// Every example of the documentation compiles as TypeScript, as strictly as users may ask for, also
// where it is written without types: readers paste it into either. Only a whole file of JavaScript
// is checked as that. It is one run of the compiler. Fences ```ts run make up the programs of their
// page; any other fence is one of its own, which may presume what its page has introduced in words.
// So is each `@example` of a comment. Which of them run, and what they print, is the matter of
// programs.test.ts. It uses the built package: `npm test` builds first.
// Slow: it runs the compiler.

import assert from 'node:assert/strict';
import { globSync } from 'node:fs';
import { cp, mkdir, writeFile } from 'node:fs/promises';
import path from 'node:path';
import { test } from 'node:test';
import {
  complaintsOfCompiler,
  fencesOf,
  fileOf,
  filesBefore,
  inDirectory,
  isInstalledOrBuilt,
  isRun,
  programsOf,
  read,
  root,
  walletPages,
} from '../support/pages.ts';

const languages: ReadonlySet<string> = new Set(['ts', 'typescript', 'js', 'mjs', 'javascript']);

/** What a fence may use without saying where it is from, when it does not declare it itself. */
const presumed = `
import type * as kommander from 'kommander';
import type { SimulationOptions } from 'kommander/testing';
declare global {
  type CommittedEntry = kommander.CommittedEntry;
  type LogIndex = number;
  type SnapshotBytes = kommander.SnapshotBytes;
  type KeyRange = kommander.KeyRange;
  type SnapshotData = kommander.SnapshotData;
  const options: kommander.NodeOptions;
  const node: kommander.KommanderNode;
  const wal: kommander.Wal;
  const transport: kommander.Transport;
  const stateMachine: () => kommander.StateMachine;
  const data: Uint8Array;
  const error: unknown;
  const seed: number;
  const isKommanderError: typeof kommander.isKommanderError;
  function splitInto(bytesMax: number): void;
  function optionsOf(seed: number): SimulationOptions<string, string>;
}
`;

/** What the examples in comments presume. */
const aroundComments = `
import { command, defineMachine, openNode, query, sharedNode, type StateMachine } from 'kommander';
import { createClient, createServiceClient } from 'kommander/client';
import { openRecipes, type Recipes, recipeMachine } from 'kommander/recipes';
import { sqlCalls, sqlite } from 'kommander/sqlite';
import { z } from 'zod';
declare const recipes: Recipes;
declare const token: string;
const wallets = defineMachine({
  initial: () => new Map<string, number>(),
  commands: {
    deposit: command({ input: z.object({ id: z.string(), cents: z.int() }), public: true }, () => {}),
  },
  queries: { balance: query({ input: z.string() }, (state, id) => state.get(id)) },
});
`;

/** Each is named after the declaration that follows its comment. */
const inComments: readonly Example[] = globSync('src/**/*.ts', { cwd: root }).flatMap((file) =>
  [
    ...read(file).matchAll(
      /\* @example\n(.*?)^ *(?=\*(?:\/| @.*?\*\/)\s*(?:export function )?(\w+))/gms,
    ),
  ].map(([, lines = '', name = ''], at) => ({
    name: `comments/${file.replaceAll(/\W/g, '-')}-${at}/${name}`,
    language: 'ts',
    text: `${aroundComments}{\n${lines.replaceAll(/^ *\*/gm, '')}}`,
  })),
);

const pages = ['*.md', '{docs,examples}/**/*.md'].flatMap((pattern) =>
  // The fences of the generated reference are declarations, and examples that are in `inComments`.
  globSync(pattern, { cwd: root, exclude: ['docs/reference/names/*'] })
    .filter((page) => !isInstalledOrBuilt(page))
    .sort(),
);

interface Example {
  /** From the page, so that a complaint of the compiler names it. */
  readonly name: string;
  readonly language: 'ts' | 'js';
  readonly text: string;
}

const examples: readonly Example[] = pages.flatMap((page) => {
  const name = page.replaceAll(/[/\\]/g, '-').replace(/\.md$/, '');
  const fences = fencesOf(read(page)).filter(({ language }) => languages.has(language));
  const programs = programsOf(fences).map(
    ({ text }, at): Example => ({ name: `${name}/program-${at + 1}`, language: 'ts', text }),
  );
  const others = fences
    // `npm run test:package` installs the packages that some files need, and runs those files.
    .filter((fence) => !isRun(fence) && !fence.mark.includes('needs='))
    // `wallet.test.ts` compiles the files of the wallet, some of which a command writes.
    .filter((fence) => !walletPages.includes(page) || fileOf(fence) === undefined)
    .map(
      ({ mark, text }, at): Example => ({
        // The files of a page may import each other.
        name: `${name}/${/^file=(\w+)/.exec(mark)?.[1] ?? at + 1}`,
        language: /^file=\S+js$/.test(mark) ? 'js' : 'ts',
        text,
      }),
    );
  const own = [...programs, ...others];
  const imported = own.some(({ text }) => text.includes(" from './")) ? filesBefore(page) : [];
  const earlier = [...imported]
    .filter(([file]) => file.endsWith('.ts'))
    .map(
      ([file, text]): Example => ({
        name: `${name}/${path.parse(file).name}`,
        language: 'ts',
        text,
      }),
    );
  // A file of the page itself is written later, and replaces an earlier one of its name.
  return [...earlier, ...own];
});

test('every example of the documentation compiles', async () => {
  assert.ok(examples.length > 15, 'the examples are found');
  await inDirectory(async (directory) => {
    for (const language of ['ts', 'js'] as const) {
      const folder = path.join(directory, language);
      await mkdir(folder);
      await writeFile(path.join(folder, 'presumed.ts'), presumed);
      await writeFile(path.join(folder, 'tsconfig.json'), JSON.stringify(projectOf(language)));
    }
    for (const { name, language, text } of [...examples, ...inComments]) {
      // A file without imports or exports would share its names with all others.
      const file = path.join(directory, language, `${name}.${language}`);
      await mkdir(path.dirname(file), { recursive: true });
      await writeFile(file, `${text}\nexport {};\n`);
    }
    // Drizzle's own declarations need skipLibCheck, with which `npm run verify` compiles the blog.
    // The application for Next.js has packages of its own, and its build checks its types.
    const filter = (source: string): boolean => !/examples.(?:blog|next-app)$/.test(source);
    const copy = path.join(directory, 'ts/examples');
    await cp(path.join(root, 'examples'), copy, { recursive: true, filter });
    assert.equal(complaintsOfCompiler(directory, ['-b', 'ts', 'js']), '');
  });
});

test('what a beginner calls first, and each recipe, has an example in its comment', () => {
  const names = new Set(inComments.map(({ name }) => path.basename(name)));
  const first = 'openNode defineMachine command query service subscribe setMembers createClient';
  const recipes = 'openRecipes schedule queue lock election leaderTask map sequence';
  assert.deepEqual(
    `${first} ${recipes}`.split(' ').filter((name) => !names.has(name)),
    [],
  );
});

function projectOf(language: 'ts' | 'js'): object {
  return {
    compilerOptions: {
      ...{ target: 'es2024', lib: ['es2024'], module: 'nodenext', noEmit: true },
      ...{ strict: true, exactOptionalPropertyTypes: true, skipLibCheck: false },
      ...{ noUncheckedIndexedAccess: language === 'ts', noImplicitReturns: true },
      ...(language === 'js'
        ? { allowJs: true, checkJs: true, noImplicitAny: false }
        : { erasableSyntaxOnly: true, verbatimModuleSyntax: true }),
      ...{ allowImportingTsExtensions: true, types: ['node'] },
      typeRoots: [path.join(root, 'node_modules/@types')],
    },
    include: ['**/*'],
  };
}
