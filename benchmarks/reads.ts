// Reads of each consistency, compared with writes of 16 B in the same cluster: three processes, one
// partition, segment store, TCP on loopback. The cases take turns, and each reports its median.
//
//   npm run bench -- reads [--in-flight 512] [--milliseconds 700] [--repeat 3]

import { parseArgs } from 'node:util';
import { must } from '../src/base/assert.ts';
import { consistencies } from '../src/ports/calls.ts';
import { numberOf } from './support/arguments.ts';
import type { RateRequest } from './support/call-rate.ts';
import { type NodeProcess, startCluster } from './support/cluster-processes.ts';
import { median } from './support/statistics.ts';
import { withStoreRoot } from './support/store-root.ts';

const { values } = parseArgs({
  options: {
    'in-flight': { type: 'string', default: '512' },
    milliseconds: { type: 'string', default: '700' },
    repeat: { type: 'string', default: '3' },
  },
});
const inFlight = numberOf('in-flight', values['in-flight'], { min: 1, max: 65_536 });
const durationMs = numberOf('milliseconds', values.milliseconds, { min: 100, max: 30_000 });
const repeat = numberOf('repeat', values.repeat, { min: 1, max: 100 });

/** The code of a write takes that long to be optimized. */
const warmUpMs = 3_000;

interface Case extends Pick<RateRequest, 'call' | 'options'> {
  readonly name: string;
  readonly node: NodeProcess;
}

await withStoreRoot('reads', async (directory) => {
  await using cluster = await startCluster({
    partitions: 1,
    placement: 'one',
    wal: 'segment',
    directory,
  });
  const leader = must(cluster.leaders[0], 'the partition has a leader');
  const follower = must(
    cluster.nodes.find((node) => node !== leader),
    'the leader has followers',
  );
  for (const call of ['retry', 'write'] as const)
    await leader.ask('callRate', { call, options: {}, inFlight, durationMs: warmUpMs });
  const cases = casesOf(leader, follower).map((each) => ({ ...each, rates: [] as number[] }));
  for (let round = 0; round < repeat; round++) {
    for (const { node, call, options, rates } of cases)
      rates.push(await node.ask('callRate', { call, options, inFlight, durationMs }));
  }
  const writeRate = median(must(cases[0], 'the writes come first').rates);
  for (const { name, rates } of cases) {
    const ratio = median(rates) / writeRate;
    const rate = Math.round(median(rates)).toLocaleString('en').padStart(11);
    console.log(`${name.padEnd(32)}${rate}/s ${ratio.toFixed(2).padStart(7)} × writes`);
  }
});

function casesOf(leader: NodeProcess, follower: NodeProcess): Case[] {
  const reads = consistencies.flatMap((consistency): Case[] => {
    const options = { consistency, maxStalenessMs: consistency === 'bounded' ? 100 : undefined };
    return [
      { name: `${consistency}, leader`, node: leader, call: 'read', options },
      { name: `${consistency}, leader, by key`, node: leader, call: 'route', options },
      { name: `${consistency}, follower`, node: follower, call: 'read', options },
    ];
  });
  return [
    { name: 'write, leader', node: leader, call: 'write', options: {} },
    { name: 'write with retry, leader', node: leader, call: 'retry', options: {} },
    ...reads,
  ];
}
