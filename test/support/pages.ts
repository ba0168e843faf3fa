// The documentation as tests take it: its pages, their fenced code, and a place where that runs as
// a user's does.

import assert from 'node:assert/strict';
import { type ChildProcess, execFile, spawnSync } from 'node:child_process';
import { globSync, readFileSync } from 'node:fs';
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import path from 'node:path';
import { promisify } from 'node:util';
import { freePorts } from './ports.ts';
import { quickStart } from './quick-start.ts';

/** Of the package. */
export const root: string = path.join(import.meta.dirname, '../..');

/** The pages that teach: all but the reference and the internals. */
export const guides: readonly string[] = filesLike(
  'docs/{start,build,low-level,server,operate}/*.md',
).sort();

const firstPage = 'docs/start/first-service.md';

/** The pages through which the wallet grows, in the order of the manual's index. */
export const walletPages: readonly string[] = [
  ...read('docs/README.md').matchAll(/^\d\. \[.*?\]\((.*?)\)/gm),
]
  .map(([, page]) => `docs/${page}`)
  .filter((page) => page !== 'docs/operate/deploy.md'); // the deployment tests run that page

export interface Fence {
  readonly language: string;
  /** What stands behind the language. */
  readonly mark: string;
  readonly text: string;
}

/** From the root, and with `/` on every platform. */
export function filesLike(pattern: string | string[]): string[] {
  return globSync(pattern, { cwd: root }).map((file) => file.replaceAll(path.sep, '/'));
}

export function read(file: string): string {
  return readFileSync(path.join(root, file), 'utf8');
}

export function fencesOf(markdown: string): Fence[] {
  return [...markdown.matchAll(/^```(\w+)([^\n]*)\n([\s\S]*?)^```$/gm)].map(
    ([, language = '', mark = '', text = '']) => ({ language, mark: mark.trim(), text }),
  );
}

export interface Program {
  text: string;
  /** What the page says that the program prints. */
  output: string;
}

/**
 * The fences marked `run` are one program, in their order, until one marked `run new` begins the
 * next.
 */
export function programsOf(fences: readonly Fence[]): Program[] {
  const programs: Program[] = [];
  for (const fence of fences) {
    const isPart = isRun(fence) && /^(?:[jt]s|mjs|\w+script)$/.test(fence.language);
    if (isPart && (programs.length === 0 || fence.mark === 'run new'))
      programs.push({ text: '', output: '' });
    const program = programs.at(-1);
    if (program === undefined) continue;
    if (isPart) program.text += `${fence.text}\n`;
    if (fence.mark === 'output') program.output += fence.text;
  }
  return programs;
}

export function isRun({ mark }: Fence): boolean {
  return mark === 'run' || mark === 'run new';
}

/** A heading as GitHub names it in links. */
export function anchorOf(heading: string): string {
  return heading
    .toLowerCase()
    .replace(/[^\p{L}\p{N} _-]/gu, '')
    .replaceAll(' ', '-');
}

/** Targets of links, outside of code. */
export function linksOf(markdown: string): string[] {
  const text = markdown.replace(/^```[\s\S]*?^```$/gm, '').replace(/`[^`\n]*`/g, 'code');
  return [...text.matchAll(/\]\(([^)\s]+)\)/g)].map(([, link = '']) => link);
}

/**
 * A directory inside the package, so that what runs there finds `kommander` as a user of the
 * package does.
 */
export async function inDirectory(body: (directory: string) => Promise<void>): Promise<void> {
  await mkdir(path.join(root, '.kommander'), { recursive: true });
  const directory = await mkdtemp(path.join(root, '.kommander', 'docs-'));
  try {
    await body(directory);
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
}

/**
 * Every endpoint with a port from 7100 to 7199 or 8100 to 8199 becomes a free one on this machine.
 */
export async function withFreePorts(text: string): Promise<string> {
  let replaced = text;
  for (const endpoint of new Set(text.match(/\b\d+\.\d+\.\d+\.\d+:[78]1\d\d\b/g))) {
    replaced = replaced.replaceAll(endpoint, `127.0.0.1:${(await freePorts(1))[0]}`);
  }
  return replaced;
}

export function endOf(child: ChildProcess | undefined): Promise<number | null> {
  return new Promise((resolve) => {
    child?.once('exit', resolve);
  });
}

/** What the compiler complains about. */
export function complaintsOfCompiler(directory: string, parameters: readonly string[]): string {
  const compiler = path.join(root, 'node_modules/typescript/bin/tsc');
  const { status, stdout, stderr } = spawnSync(process.execPath, [compiler, ...parameters], {
    cwd: directory,
    encoding: 'utf8',
  });
  return status === 0 ? '' : `${stdout}${stderr}`;
}

/** Milliseconds for one program: simulations take long on a busy machine. */
const programMsMax = 100_000;

/** Runs a program of the documentation and returns what it prints. */
export async function runProgram(directory: string, file: string): Promise<string> {
  const { stdout } = await promisify(execFile)(process.execPath, [quickStart, file], {
    cwd: directory,
    timeout: programMsMax,
    env: { ...process.env, NODE_TEST_CONTEXT: undefined, NO_COLOR: '1' },
  });
  return stdout;
}

/** The name in a mark `file=NAME`. */
export function fileOf({ mark }: Fence): string | undefined {
  return /^file=(\S+)/.exec(mark)?.[1];
}

/**
 * The text of a file after a fence. A `diff` edits the earlier text: each of its hunks, which lines
 * `@@` divide, must fit in exactly one place.
 */
export function textAfter({ language, text }: Fence, earlier = ''): string {
  if (language !== 'diff') return text;
  let edited = earlier;
  for (const hunk of text.split(/^@@\n/m)) {
    const without = (sign: string): string =>
      hunk.replace(/^(.)(.*\n)/gm, (_, first: string, rest: string) =>
        first === sign ? '' : rest,
      );
    const parts = `\n${edited}`.split(`\n${without('+')}`);
    assert.equal(parts.length, 2, `these lines are in the file once:\n${without('+')}`);
    edited = parts.join(`\n${without('-')}`).slice(1);
  }
  return edited;
}

/** The files that a page writes or edits, by name, as they are at its end. */
export function filesOf(page: string): Map<string, string> {
  const files = new Map<string, string>();
  for (const fence of fencesOf(read(page))) {
    const name = fileOf(fence);
    if (name === undefined) continue;
    const isFirstEdit = fence.language === 'diff' && !files.has(name);
    files.set(name, textAfter(fence, (isFirstEdit ? filesBefore(page) : files).get(name)));
  }
  return files;
}

/** The files that a page's examples may import: those of the wallet so far, or of its start. */
export function filesBefore(page: string): Map<string, string> {
  const at = walletPages.indexOf(page);
  const earlier = at < 0 ? [firstPage] : walletPages.slice(0, at);
  return new Map(earlier.flatMap((each) => [...filesOf(each)]));
}

/** Writes a file whose name may begin with a folder. */
export async function writeInto(directory: string, name: string, text: string): Promise<void> {
  const file = path.join(directory, name);
  await mkdir(path.dirname(file), { recursive: true });
  await writeFile(file, text);
}

/** Whether a string is what a page shows, where `…` stands for anything. */
export function isLike(printed: string, shown: string): boolean {
  const [first = '', ...others] = shown.split('…');
  const last = others.at(-1);
  if (last === undefined) return printed === first;
  let at = printed.startsWith(first) ? first.length : Number.NaN;
  for (const piece of others) {
    const found = printed.indexOf(piece, at);
    at = found < 0 ? Number.NaN : found + piece.length;
  }
  return at <= printed.length && printed.endsWith(last);
}

/** Whether a path from the root is of what npm and Next.js write when an example runs in place. */
export function isInstalledOrBuilt(file: string): boolean {
  return /^examples.next-app.(?:node_modules|\.next|next-env|AGENTS)/.test(file);
}
