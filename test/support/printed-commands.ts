// Finds the command lines that the program prints, in its source and in its output, and gives them
// to the real command line.

import { readdirSync, readFileSync } from 'node:fs';
import { parseSync } from 'oxc-parser';

const sourceFolder = new URL('../../src/', import.meta.url);

/** Stands for a value that the source computes. */
export const computed = '§';

export interface PrintedCommand {
  readonly file: string;
  /** Without `kommander`. */
  readonly line: string;
}

/** The help has its own test for its examples, and the scripts of shells are run by theirs. */
const passedOver = /\.test\.ts$|^cli\/completion\//;

/** @param names the first words of all commands */
export function printedCommands(names: readonly string[]): PrintedCommand[] {
  // A command is in quotes, or else ends where a sentence goes on.
  const pattern = new RegExp(
    `\`kommander ([^\`]+)\`|"kommander ([^"]+)"|kommander ((?:${names.join('|')})\\b(?:(?![,.;:)](?: |$)|</code>).)*)`,
    'gm',
  );
  const files = readdirSync(sourceFolder, { recursive: true, encoding: 'utf8' });
  return files
    .map((file) => file.replaceAll('\\', '/'))
    .filter((file) => file.endsWith('.ts') && !passedOver.test(file))
    .flatMap((file) => {
      const source = readFileSync(new URL(file, sourceFolder), 'utf8');
      const texts = source.includes('kommander ') ? textsOf(file, source) : [];
      return texts
        .flatMap((text) => [...text.matchAll(pattern)])
        .map(([, ...lines]) => ({ file, line: lines.find(Boolean) ?? '' }));
    });
}

interface Node {
  readonly type?: string;
  readonly value?: unknown;
  readonly key?: { readonly name?: string };
  readonly id?: { readonly name?: string };
  readonly quasis?: readonly { readonly value: { readonly cooked: string } }[];
}

/** The help of the error catalogue is in its comments. */
function textsOf(file: string, source: string): string[] {
  const { program, comments } = parseSync(file, source);
  const texts = file.endsWith('error-catalogue.ts')
    ? comments.map(({ value }) => value.replaceAll(/\s*\n\s*\*\s*/g, ' '))
    : [];
  const open: unknown[] = [program];
  for (const each of open) {
    if (typeof each !== 'object' || each === null) continue;
    const { type, value, quasis, key, id } = each as Node;
    if (/examples?$/i.test(key?.name ?? id?.name ?? '')) continue;
    if (type === 'Literal' && typeof value === 'string') texts.push(value);
    if (type === 'TemplateLiteral')
      texts.push((quasis ?? []).map((part) => part.value.cooked).join(computed));
    open.push(...(Object.values(each) as unknown[]));
  }
  return texts;
}

/** The words that a POSIX shell makes of a line without variables. */
export function shellWords(line: string): string[] {
  return (line.match(/(?:'[^']*'|"[^"]*"|\\.|[^\s'"\\])+/g) ?? []).map((word) =>
    word.replaceAll(/'([^']*)'|"([^"]*)"|\\(.)/g, '$1$2$3'),
  );
}
