// Has Stryker's instrumenter compile all mutants into their files. It is installed when it is first
// needed, because it is too large for everybody who installs the tools.

import { spawnSync } from 'node:child_process';
import { hash } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { stripTypeScriptTypes as withoutTypes } from 'node:module';
import path from 'node:path';
import process from 'node:process';
import { pathToFileURL } from 'node:url';
import { fail, note, root } from '../bootstrap.mjs';

/** One small change of a file. */
export interface Mutant {
  /** What switches it on in the instrumented source. */
  readonly id: string;
  /** The same in the next run, unless the file has changed. */
  readonly key: string;
  readonly file: string;
  readonly line: number;
  /** The code before and after, on one line. */
  readonly change: string;
}

/** Lines and columns count from 0. */
type Place = Readonly<Record<'line' | 'column', number>>;

interface StrykerMutant {
  readonly id: string;
  readonly fileName: string;
  readonly replacement: string;
  readonly location: Readonly<Record<'start' | 'end', Place>>;
}

interface SyntaxNode {
  readonly callee?: { readonly name?: string };
  readonly expression?: SyntaxNode;
}

interface SyntaxPath {
  readonly node: SyntaxNode;
  readonly parent: SyntaxNode;
  readonly key: string | number;
}

interface Stryker {
  readonly Instrumenter: new (
    logger: object,
  ) => {
    instrument(
      files: readonly object[],
      options: object,
    ): Promise<{ files: { name: string; content: string }[]; mutants: StrykerMutant[] }>;
  };
}

export const folder = path.join(root, '.kommander/stryker');
const version = '10.1.1';
const shownLengthMax = 70;

/** @returns the instrumented sources by their URLs, and the mutants in them */
export async function instrument(
  files: readonly string[],
): Promise<{ sources: Record<string, string>; mutants: Mutant[] }> {
  const { Instrumenter } = await loadStryker();
  const texts = new Map(files.map((file) => [file, readFileSync(path.join(root, file), 'utf8')]));
  const logger = { debug() {}, info() {}, warn: note, isDebugEnabled: () => false };
  const result = await new Instrumenter(logger).instrument(
    // With the types, it would print casts without their parentheses. Blanks take their places.
    Array.from(texts, ([name, text]) => ({ name, content: withoutTypes(text), mutate: true })),
    { plugins: null, excludedMutations: [], ignorers: [{ shouldIgnore }] },
  );
  const sources = result.files.map(({ name, content }) => [
    pathToFileURL(path.join(root, name)).href,
    content,
  ]);
  const mutants = result.mutants
    .filter((mutant) => !('status' in mutant && mutant.status === 'Ignored'))
    .map((mutant) => described(mutant, texts.get(mutant.fileName) ?? ''));
  return { sources: Object.fromEntries(sources) as Record<string, string>, mutants };
}

/** No test of correct code can notice that an assertion has become weaker. */
function shouldIgnore({ node, parent, key }: SyntaxPath): string | undefined {
  const isStatement = node.expression?.callee?.name === 'assert';
  const isRule = isStatement || (parent.callee?.name === 'must' && key === 1);
  return isRule ? 'an assertion' : undefined;
}

function described({ id, fileName, replacement, location }: StrykerMutant, text: string): Mutant {
  const lines = text.split('\n');
  const offsetOf = ({ line, column }: Place): number =>
    lines.slice(0, line).reduce((sum, { length }) => sum + length + 1, column);
  const [from, end] = [offsetOf(location.start), offsetOf(location.end)];
  return {
    id,
    key: hash('sha1', `${from} ${end} ${replacement} ${text}`, 'base64'),
    file: fileName,
    line: location.start.line + 1,
    change: `${shown(text.slice(from, end))}  ->  ${shown(replacement)}`,
  };
}

function shown(code: string): string {
  const line = code.replace(/\s+/g, ' ');
  return line.length > shownLengthMax ? `${line.slice(0, shownLengthMax)}…` : line;
}

async function loadStryker(): Promise<Stryker> {
  const name = '@stryker-mutator/instrumenter';
  const entry = path.join(folder, 'node_modules', name, 'dist/src/index.js');
  if (!existsSync(entry)) {
    note(`installing ${name} ${version}`);
    mkdirSync(folder, { recursive: true });
    writeFileSync(path.join(folder, 'package.json'), '{ "private": true }\n');
    const flags = ['--no-audit', '--no-fund', '--loglevel=error', '--prefix', folder];
    const { status } = spawnSync('npm', ['install', ...flags, `${name}@${version}`], {
      stdio: ['ignore', 2, 2],
      shell: process.platform === 'win32',
    });
    if (status !== 0) fail(`${name} could not be installed`);
  }
  return (await import(pathToFileURL(entry).href)) as Stryker;
}
