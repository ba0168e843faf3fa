// How long does a write wait for a checkpoint, a comparison of replicas, a split or a merge?
// Durable nodes hold one partition of a service with values of about 100 bytes, and callers
// overwrite its keys meanwhile. It prints medians of the longest wait: by the clock, and in the CPU
// time of the node's thread, which other programs lengthen less. `--table` is that of the manual.
//
//   npm run bench -- checkpoints [--keys 100000] [--nodes 1,3] [--rounds 5] [--no-capture]
//                                [--values strings,records,nested,timers,sqlite,idempotency]
//                                [--table]

import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { freePorts } from '../test/support/ports.ts';
import { reportUsage } from './support/arguments.ts';
import type { CheckpointTask, Occasion, Order, Waits } from './support/checkpoint-node.ts';
import { markdownOf } from './support/figures.ts';
import { describeMachine } from './support/machine-load.ts';
import { median } from './support/statistics.ts';
import { withStoreRoot } from './support/store-root.ts';

const { values: options } = parseArgs({
  options: {
    keys: { type: 'string', default: '100000' },
    values: { type: 'string' },
    nodes: { type: 'string' },
    rounds: { type: 'string', default: '5' },
    'no-capture': { type: 'boolean', default: false },
    table: { type: 'boolean', default: false },
  },
});

/** The kinds of state in the table. */
const titles: Readonly<Record<string, string>> = {
  strings: 'strings in a `Map`',
  records: 'records in a `Map`',
  timers: 'records, each with a timer',
  sqlite: 'rows in SQLite, with two indexes',
  idempotency: 'idempotency keys, beside 1,000 strings',
};
const tableOccasions = ['checkpoint', 'split', 'merge'] as const;
const occasions: readonly Occasion[] = options.table
  ? tableOccasions
  : ['nothing', 'checkpoint', 'comparison', 'split', 'merge'];

/** For each occasion, the waits of all nodes in all rounds. */
type Results = Map<Occasion, Waits[]>;

async function main(root: string): Promise<void> {
  console.log(describeMachine(root));
  const kinds =
    options.values?.split(',') ?? Object.keys(titles).slice(0, options.table ? undefined : 2);
  const rows: string[][] = [];
  for (const values of kinds)
    for (const keys of options.keys.split(','))
      for (const nodes of (options.nodes ?? (options.table ? '1' : '1,3')).split(',')) {
        const name = `${keys} ${values}, nodes: ${nodes}`;
        const task = { keyCount: Number(keys), values, captures: !options['no-capture'] };
        console.log(name);
        const results = await measure(task, Number(nodes), join(root, name));
        for (const [occasion, waits] of results) report(occasion, waits);
        rows.push([
          titles[values] ?? values,
          task.keyCount.toLocaleString('en'),
          ...cellsOf(results),
        ]);
      }
  const head = ['state', 'keys', 'size', ...tableOccasions, 'other partitions'];
  if (options.table) console.log(`\n${markdownOf(head, rows)}`);
}

async function measure(
  task: Pick<CheckpointTask, 'keyCount' | 'values' | 'captures'>,
  nodeCount: number,
  path: string,
): Promise<Results> {
  const ports = await freePorts(nodeCount);
  const members = Object.fromEntries(ports.map((port, at) => [`n${at}`, `127.0.0.1:${port}`]));
  const children = Object.keys(members).map((nodeId) => {
    const own: CheckpointTask = { ...task, nodeId, members, path: join(path, nodeId) };
    return fork(join(import.meta.dirname, 'support/checkpoint-node.ts'), [JSON.stringify(own)]);
  });
  const ends = children.map((child) => once(child, 'exit'));
  const ended = Promise.race(ends).then(() => Promise.reject(new Error('a node has ended')));
  const all = (order: Order): Promise<Waits[]> =>
    Promise.race([ended, Promise.all(children.map((child) => ask(child, order)))]);
  try {
    await all('fill');
    const results: Results = new Map(occasions.map((occasion) => [occasion, []]));
    for (let round = 0; round < Number(options.rounds); round++)
      for (const [occasion, waits] of results) {
        await all('start');
        await all(occasion);
        waits.push(...(await all('stop')));
      }
    return results;
  } finally {
    for (const child of children) child.kill('SIGKILL');
    await Promise.all(ends);
  }
}

async function ask(child: ChildProcess, order: Order): Promise<Waits> {
  child.send(order);
  return (await once(child, 'message'))[0] as Waits;
}

function report(occasion: string, allWaits: readonly Waits[]): void {
  for (const role of ['leader', 'follower']) {
    const waits = allWaits.filter((each) => each.role === role);
    if (waits.length === 0) continue;
    const [clock, cpu, other] = (['writeMs', 'writeCpuMs', 'otherCpuMs'] as const).map((figure) => {
      const all = waits.map((each) => each[figure]);
      return `${median(all).toFixed(0)} ms (at most ${Math.max(...all).toFixed(0)})`;
    });
    console.log(
      `  ${occasion}, on a ${role}: longest write ${clock}, in CPU time ${cpu}, in another partition ${other}`,
    );
  }
}

function cellsOf(results: Results): string[] {
  const medianOf = (occasion: Occasion, figure: Exclude<keyof Waits, 'role'>): number =>
    median(results.get(occasion)?.map((waits) => waits[figure]) ?? []);
  const rounded = (value: number): string => Number(value.toPrecision(2)).toLocaleString('en');
  const waitsMs = [
    ...tableOccasions.map((occasion) => medianOf(occasion, 'writeCpuMs')),
    Math.max(...tableOccasions.map((occasion) => medianOf(occasion, 'otherCpuMs'))),
  ];
  const size = `${rounded(medianOf('checkpoint', 'stateBytes') / 1e6)} MB`;
  return [size, ...waitsMs.map((ms) => `${rounded(ms)} ms`)];
}

await withStoreRoot('checkpoints', main).catch(reportUsage);
