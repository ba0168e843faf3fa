// What do more nodes give? Clusters with a replication factor of 3 run in one process each, on a
// virtual core for each node, and get the load in alternating rounds. The CPU time of the busiest
// node projects the throughput of hosts with a core each. Three real processes check the method.
//
//   npm run bench -- scale [--nodes 3,12,48] [--keys own,any] [--partitions-per-node 8]
//                          [--in-flight 64] [--repeat 5] [--no-check]

import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { choicesOf, numberOf, reportUsage } from './support/arguments.ts';
import { markdownOf, shown } from './support/figures.ts';
import { describeMachine } from './support/machine-load.ts';
import {
  type Round,
  realCluster,
  type ScaleCluster,
  type Size,
  separateCluster,
} from './support/scale-clusters.ts';
import { type Counts, keyChoices, type Load } from './support/scale-member.ts';
import { measurePrices } from './support/scale-prices.ts';
import { median, rounded, sum } from './support/statistics.ts';
import { withStoreRoot } from './support/store-root.ts';

const { values } = parseArgs({
  options: {
    nodes: { type: 'string', default: '3,12,48' },
    keys: { type: 'string', default: 'own,any' },
    'partitions-per-node': { type: 'string', default: '8' },
    'in-flight': { type: 'string', default: '64' },
    repeat: { type: 'string', default: '5' },
    'no-check': { type: 'boolean', default: false },
  },
});

/** Before the first round. The real processes need so many until V8 has stopped compiling. */
const warmUpCommands = 150_000;

await withStoreRoot('scale', run).catch(reportUsage);

async function run(root: string): Promise<void> {
  const nodeCounts = values.nodes
    .split(',')
    .map((each) => numberOf('nodes', each, { min: 3, max: 256 }));
  const perNode = numberOf('partitions-per-node', values['partitions-per-node'], {
    min: 1,
    max: 64,
  });
  const inFlight = numberOf('in-flight', values['in-flight'], { min: 1, max: 4_096 });
  const roundCount = numberOf('repeat', values.repeat, { min: 1, max: 100 });
  const loads = choicesOf('keys', values.keys, keyChoices).map((keys) => ({ keys, inFlight }));
  // Nodes that share a heap and the processor's caches slow each other down. So every process gets
  // about the same number of them, as one large cluster or as several small ones.
  const sizeOf = (nodes: number): Size => ({
    nodes,
    partitions: nodes * perNode,
    copies: Math.round(Math.max(...nodeCounts) / nodes),
  });
  console.log(describeMachine(root));
  const prices = await measurePrices(join(root, 'prices'));
  console.log(
    `A frame costs ${rounded(prices.frameMicros)} µs. A sync costs ${rounded(prices.syncMicros)} µs, and takes ${rounded(prices.syncMs)} ms.`,
  );
  await using stack = new AsyncDisposableStack();
  const clusters: ScaleCluster[] = [];
  for (const nodes of nodeCounts)
    clusters.push(await separateCluster(sizeOf(nodes), prices, stack));
  if (!values['no-check']) clusters.push(await realCluster(sizeOf(3), root, stack));
  for (const load of loads) {
    console.log(
      `\nFor each command, ${load.keys === 'own' ? 'made on its leader' : 'made on any node'}:`,
    );
    console.log(await compare(clusters, load, roundCount));
  }
}

/** @returns a table of the medians */
async function compare(
  clusters: readonly ScaleCluster[],
  load: Load,
  roundCount: number,
): Promise<string> {
  for (const cluster of clusters)
    for (let count = 0; count < warmUpCommands;)
      count += total(await cluster.round(load), 'commands');
  const sides = clusters.map((cluster) => ({ cluster, rounds: [] as Round[] }));
  for (let round = 0; round < roundCount; round++)
    for (const { cluster, rounds } of round % 2 === 0 ? sides : sides.toReversed())
      rounds.push(await cluster.round(load));
  const rows = sides.map(({ cluster, rounds }) => {
    const perCommand = (name: keyof Counts): number =>
      median(rounds.map((each) => total(each, name) / total(each, 'commands')));
    const micros = median(rounds.map(busiestMicros));
    const ratios = rounds.map(
      (each, at) => busiestMicros(sides[0]?.rounds[at] ?? []) / busiestMicros(each),
    );
    const figures = [
      perCommand('frames'),
      perCommand('syncs'),
      perCommand('micros'),
      micros,
      1e6 / micros,
      median(ratios),
    ];
    const range = `${rounded(Math.min(...ratios))} to ${rounded(Math.max(...ratios))}`;
    return [cluster.name, ...figures.map((each) => shown(rounded(each))), range];
  });
  return markdownOf(
    [
      'nodes',
      'frames',
      'syncs',
      'CPU µs, all nodes',
      'busiest node',
      'projected per second',
      'multiple',
      'in the rounds',
    ],
    rows,
  );
}

function total(round: Round, name: keyof Counts): number {
  return sum(round.flat().map((each) => each[name]));
}

/** The CPU time of the busiest node for each command of its cluster. */
function busiestMicros(round: Round): number {
  const busiest = round.map((nodes) => Math.max(...nodes.map(({ micros }) => micros)));
  return sum(busiest) / total(round, 'commands');
}
