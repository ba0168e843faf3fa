// What does a node per core give? One node against several on this host, both started by
// `startNodes`, with one replica and the taught writes, in alternating rounds. Each node has 512
// callers, which write either the keys that it holds, or any keys.
//
//   npm run bench -- cores [--nodes 2] [--keys own,any] [--seconds 1] [--repeat 6] [--warm-up 4]

import { get } from 'node:http';
import { availableParallelism } from 'node:os';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';
import { parseArgs } from 'node:util';
import { findFreePorts } from '../src/cli/demo/free-ports.ts';
import { startNodes } from '../src/index.ts';
import { choicesOf, durationMsOf, numberOf, reportUsage } from './support/arguments.ts';
import type { CoresRound } from './support/cores-node.ts';
import { describeMachine } from './support/machine-load.ts';
import { median, rounded, sum } from './support/statistics.ts';
import { withStoreRoot } from './support/store-root.ts';

const { values } = parseArgs({
  options: {
    nodes: { type: 'string', default: '2' },
    keys: { type: 'string', default: 'own,any' },
    seconds: { type: 'string', default: '1' },
    repeat: { type: 'string', default: '6' },
    'warm-up': { type: 'string', default: '4' },
  },
});

await withStoreRoot('cores', run).catch(reportUsage);

async function run(root: string): Promise<void> {
  const nodeCount = numberOf('nodes', values.nodes, { min: 2, max: 256 });
  const roundCount = numberOf('repeat', values.repeat, { min: 1, max: 100 });
  const roundMs = durationMsOf('seconds', values.seconds);
  const warmUpMs = durationMsOf('warm-up', values['warm-up']);
  const keyChoices = choicesOf('keys', values.keys, ['own', 'any']);
  process.env.BENCH_PARTITIONS = `${2 * nodeCount}`;
  console.log(describeMachine(root));
  await using stack = new AsyncDisposableStack();
  const sides: string[][] = [];
  for (const nodes of [1, nodeCount]) {
    const data = join(root, `${nodes}`);
    const members = { a: `127.0.0.1:${(await findFreePorts(nodes))[0]?.raft}` };
    const module = new URL('./support/cores-node.ts', import.meta.url);
    const { nodeIds } = stack.use(await startNodes({ module, nodes, nodeId: 'a', members, data }));
    sides.push(nodeIds.map((nodeId) => join(data, `${nodeId}.socket`)));
  }
  for (const keys of keyChoices) {
    const turns = sides.map((sockets) => ({ sockets, rounds: [] as CoresRound[] }));
    for (const { sockets } of turns) await measure(sockets, keys, warmUpMs);
    for (let round = 0; round < roundCount; round++) {
      for (const { sockets, rounds } of round % 2 === 0 ? turns : turns.toReversed())
        rounds.push(await measure(sockets, keys, roundMs));
    }
    console.log(`\nEach node writes ${keys === 'own' ? 'the keys that it holds' : 'any keys'}:`);
    const [one = [], several = []] = turns.map(({ rounds }) => rounds);
    const [bound1, boundN] = [report(1, one), report(nodeCount, several)];
    const ratios = several.map(({ perSecond }, at) => perSecond / (one[at]?.perSecond ?? 0));
    console.log(
      `  ratio ${median(ratios).toFixed(2)} (${ratios.map((each) => each.toFixed(2)).join(' ')}); by processor time ${(boundN / bound1).toFixed(2)}`,
    );
  }
}

/** One round on all nodes at once. @returns their sums */
async function measure(sockets: readonly string[], keys: string, ms: number): Promise<CoresRound> {
  const ask = (socketPath: string): Promise<CoresRound> =>
    new Promise((resolve, reject) => {
      get({ socketPath, path: `/${keys}/${ms}`, agent: false }, (response) =>
        resolve(json(response) as Promise<CoresRound>),
      ).on('error', reject);
    });
  const rounds = await Promise.all(sockets.map(ask));
  const total = (name: keyof CoresRound): number => sum(rounds.map((each) => each[name]));
  return {
    perSecond: total('perSecond'),
    count: total('count'),
    threadMicros: total('threadMicros'),
    processMicros: total('processMicros'),
  };
}

/** @returns the writes per microsecond that the threads of the nodes and all cores allow */
function report(nodeCount: number, rounds: readonly CoresRound[]): number {
  const perWrite = (name: keyof CoresRound): number =>
    sum(rounds.map((each) => each[name])) / sum(rounds.map(({ count }) => count));
  const [thread, whole] = [perWrite('threadMicros'), perWrite('processMicros')];
  const rate = rounded(median(rounds.map(({ perSecond }) => perSecond))).toLocaleString('en-US');
  console.log(
    `  nodes ${nodeCount}: ${rate} writes/s; µs per write: ${rounded(thread)} in the node's thread, ${rounded(whole)} in all threads`,
  );
  return Math.min(nodeCount / thread, availableParallelism() / whole);
}
