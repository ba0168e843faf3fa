// What does a start cost? The CPU time of a whole process: one that imports the library, opens a
// node and calls one command; `kommander serve` until it is ready; and `kommander status`. With
// `--compare`, a commit or a file made by `npm pack` takes turns with the present code, and `ratio`
// is the median of the rounds' ratios. A commit is first built by its own scripts.
//
//   npm run bench -- start [--compare REF] [--rounds 9]
//
// The figures are in benchmarks/results.md.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync } from 'node:fs';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import { parseArgs } from 'node:util';
import { freePorts } from '../test/support/ports.ts';
import { numberOf } from './support/arguments.ts';
import { packageOfRelease } from './support/other-release.ts';
import { median, rounded } from './support/statistics.ts';
import { withStoreRoot } from './support/store-root.ts';

const { values } = parseArgs({
  options: { compare: { type: 'string' }, rounds: { type: 'string', default: '9' } },
});
const roundCount = numberOf('rounds', values.rounds, { min: 1, max: 1_000 });
const pollsMax = 600;

/** Makes a process write its CPU time to descriptor 3 when it ends, or gets SIGWINCH. */
const reporting = `data:text/javascript,
  const report = () => process.getBuiltinModule('fs').writeSync(3, JSON.stringify(process.cpuUsage()) + ';');
  process.on('exit', report).on('SIGWINCH', report);`;

function start(args: readonly string[]) {
  const child = spawn(process.execPath, [`--import=${reporting}`, ...args], {
    stdio: ['ignore', 'ignore', 'ignore', 'pipe'],
  });
  const cpuMs = Promise.all([
    text(child.stdio[3] as NodeJS.ReadableStream),
    once(child, 'exit'),
  ]).then(([reports]) => {
    const { user, system } = JSON.parse(reports.split(';')[0] ?? '') as NodeJS.CpuUsage;
    return (user + system) / 1_000;
  });
  return { child, cpuMs };
}

async function cpuTimesOf(library: string, root: string): Promise<Record<string, number>> {
  const directory = mkdtempSync(join(root, 'start-'));
  const program = `
    const { defineMachine, openNode } = await import('${pathToFileURL(library).href}/index.js');
    const counter = defineMachine({ initial: () => ({ n: 0 }), commands: { add: (state) => ++state.n } });
    const node = await openNode({ data: process.argv[1], machines: { counter } });
    await node.service(counter).add();
    await node.close();`;
  const node = await start(['--input-type=module', '--eval', program, join(directory, 'n')]).cpuMs;
  const [listen, http] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
  const main = join(library, 'server/main.js');
  const flags = [`--members=a=${listen}`, `--http=${http}`, `--data=${join(directory, 's')}`];
  const server = start([main, 'serve', '--node-id=a', ...flags]);
  try {
    await ready(`http://${http}/readyz`);
    server.child.kill('SIGWINCH');
    const status = await start([main, 'status', `--url=${http}`]).cpuMs;
    server.child.kill();
    return { node, serve: await server.cpuMs, status };
  } finally {
    server.child.kill();
  }
}

async function ready(url: string): Promise<void> {
  for (let count = 0; count < pollsMax; count++) {
    await sleep(100);
    if ((await fetch(url).catch(() => undefined))?.ok) return;
  }
  throw new Error(`${url} does not become ready`);
}

await withStoreRoot('start', async (root) => {
  const other = values.compare && packageOfRelease(values.compare, join(root, 'other'));
  const sides = [join(import.meta.dirname, '../dist'), ...(other ? [other] : [])].map(
    (library) => ({
      library,
      rounds: [] as Record<string, number>[],
    }),
  );
  for (let round = 0; round < roundCount; round++)
    for (const { library, rounds } of round % 2 === 0 ? sides : sides.toReversed())
      rounds.push(await cpuTimesOf(library, root));
  for (const name of ['node', 'serve', 'status']) {
    const [own = [], theirs] = sides.map(({ rounds }) => rounds.map((each) => each[name] ?? 0));
    const ratios = own.map((cpuMs, round) => cpuMs / (theirs?.[round] ?? Number.NaN));
    const comparison =
      theirs && `  ${values.compare} ${rounded(median(theirs))}  ratio ${rounded(median(ratios))}`;
    console.log(`${name}  cpuMs ${rounded(median(own))}${comparison ?? ''}`);
  }
});
