// How long does a write wait for a checkpoint, or for a comparison of replicas? Durable nodes hold
// a typed Map with values of about 100 bytes, and callers overwrite its keys meanwhile. It prints
// medians: the longest wait of a write, and the CPU time of the longest gap between two calls of
// `apply`, which other programs on the machine do not lengthen. Expected: under 50 ms for 100,000
// keys, and under 500 ms for a million.
//
//   npm run bench -- checkpoints [--keys 100000] [--values strings,records,nested] [--nodes 1,3]
//                                [--rounds 5] [--no-capture]

import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { freePorts } from '../test/support/ports.ts';
import { reportUsage } from './support/arguments.ts';
import type { CheckpointTask, Order, Waits } from './support/checkpoint-node.ts';
import { describeMachine } from './support/machine-load.ts';
import { median } from './support/statistics.ts';
import { withStoreRoot } from './support/store-root.ts';

const { values: options } = parseArgs({
  options: {
    keys: { type: 'string', default: '100000' },
    values: { type: 'string', default: 'strings,records' },
    nodes: { type: 'string', default: '1,3' },
    rounds: { type: 'string', default: '5' },
    'no-capture': { type: 'boolean', default: false },
  },
});

async function main(root: string): Promise<void> {
  console.log(describeMachine(root));
  for (const keys of options.keys.split(','))
    for (const values of options.values.split(','))
      for (const nodes of options.nodes.split(',')) {
        const name = `${keys} ${values}, nodes: ${nodes}`;
        const task = { keyCount: Number(keys), values, captures: !options['no-capture'] };
        console.log(name);
        await measure(task, Number(nodes), join(root, name));
      }
}

async function measure(
  task: Pick<CheckpointTask, 'keyCount' | 'values' | 'captures'>,
  nodeCount: number,
  path: string,
): Promise<void> {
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
    for (const occasion of ['nothing', 'checkpoint', 'comparison'] as const) {
      const rounds: Waits[][] = [];
      for (let round = 0; round < Number(options.rounds); round++) {
        await all('start');
        await all(occasion);
        rounds.push(await all('stop'));
      }
      report(occasion, rounds);
    }
  } finally {
    for (const child of children) child.kill('SIGKILL');
    await Promise.all(ends);
  }
}

async function ask(child: ChildProcess, order: Order): Promise<Waits> {
  child.send(order);
  return (await once(child, 'message'))[0] as Waits;
}

function report(occasion: string, rounds: readonly Waits[][]): void {
  for (const role of ['leader', 'follower']) {
    const waits = rounds.flat().filter((each) => each.role === role);
    if (waits.length === 0) continue;
    const [writeMs, gapCpuMs] = (['writeMs', 'gapCpuMs'] as const).map((figure) => {
      const all = waits.map((each) => each[figure]);
      return `${median(all).toFixed(0)} ms (at most ${Math.max(...all).toFixed(0)})`;
    });
    console.log(`  ${occasion}, on a ${role}: longest write ${writeMs}, CPU of gap ${gapCpuMs}`);
  }
}

await withStoreRoot('checkpoints', main).catch(reportUsage);
