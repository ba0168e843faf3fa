// `npm run test:all [-- gate | PART …]`: what `npm test` leaves out (`test-parts.ts`). The parts
// run one at a time, also after one has failed, and the last lines say how each has ended.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import process from 'node:process';
import { build, fail, root } from './bootstrap.mjs';
import { gateParts, nightlyParts, type Part } from './test-parts.ts';

/** The exit code of a program that lacks something on this machine, such as root. */
const cannotRunCode = 77;

const repeatedLineCount = 60;

const parts = [...gateParts, ...nightlyParts];
const given = process.argv.slice(2);
const chosen = given.length === 0 ? parts : given.flatMap(partsNamed);

build();
/** The last lines of each part that has failed, which would be hard to find in the whole output. */
const failures: string[] = [];
const endings: string[] = [];
for (const part of chosen) {
  const startMs = performance.now();
  const code = await run(part);
  const ending = code === 0 ? 'ok' : code === cannotRunCode ? 'skipped' : 'FAILS';
  if (ending === 'FAILS') process.exitCode = 1;
  const seconds = Math.round((performance.now() - startMs) / 1_000);
  endings.push(`${ending.padEnd(7)} ${part.name} (${seconds} s)`);
}
process.stdout.write(`${failures.join('')}\n${endings.join('\n')}\n`);

function partsNamed(word: string): Part | readonly Part[] {
  if (word === 'gate') return gateParts;
  const names = parts.map(({ name }) => name);
  return (
    parts[names.indexOf(word)] ??
    fail(`there is no part "${word}": choose gate, ${names.join(', ')}`)
  );
}

async function run(part: Part): Promise<number | null> {
  process.stdout.write(`\n== ${part.name}\n`);
  const [program, ...parameters] = part.command();
  let output = '';
  const print = (text: string): void => {
    output += text;
    process.stdout.write(text);
  };
  const child = spawn(program, parameters, { cwd: root, stdio: ['ignore', 'pipe', 'pipe'] });
  for (const stream of [child.stdout, child.stderr]) stream.setEncoding('utf8').on('data', print);
  const [code] = (await once(child, 'close')) as [number | null];
  if (code !== 0 && code !== cannotRunCode) {
    const lastLines = output.split('\n').slice(-repeatedLineCount).join('\n');
    failures.push(`\n== the end of ${part.name}, which has failed\n${lastLines}`);
  }
  return code;
}
