// A program that has not asked for the memory guard keeps writing while its own data keeps memory
// at a high but steady level. A state that grows is still refused.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineMachine, type NodeOptions } from '../../../src/index.ts';
import { isTiny, tinyLimits } from '../../../src/services/state/tiny-state.ts';
import { codeOf, electionMs, nodeCluster, text } from '../../support/node-cluster.ts';

const mib = 1_048_576;

/** One node with a heap of 100 MiB, whose gauge stands for that of the process. */
async function opened(usedMib: number, stateMib: number, settings: Partial<NodeOptions> = {}) {
  const memoryGauge = {
    _isDefault: true,
    read: () => ({
      heapBytes: usedMib * mib,
      heapLimitBytes: 100 * mib,
      residentBytes: 0,
      residentLimitBytes: 1_000 * mib,
    }),
  };
  const cluster = nodeCluster({
    nodes: 1,
    machine: () => ({ apply() {}, memoryUse: () => ({ stateBytes: stateMib * mib }) }),
    settings: { memoryGauge, ...settings },
  });
  await cluster.openAll();
  return Object.assign(cluster, {
    /** The levels, in MiB, at which a write is refused when the heap goes through all of them. */
    async refusedAt(...levels: readonly number[]): Promise<number[]> {
      const refused: number[] = [];
      for (usedMib of levels) {
        await cluster.run(electionMs);
        const writing = cluster.node('a').replicate(1, 'command', text('1'), { retry: true });
        if ((await cluster.drive(writing.catch(codeOf))) === 'MEMORY_FULL') refused.push(usedMib);
      }
      return refused;
    },
  });
}

test('small states are refused only when memory goes on rising', async () => {
  await using slowly = await opened(10, 1);
  assert.deepEqual(await slowly.refusedAt(79, 81, 84, 84, 85, 84, 83), [85, 84]);
  await using atOnce = await opened(10, 1);
  assert.deepEqual(await atOnce.refusedAt(88, 90, 91, 88, 50, 81, 86), [91, 86]);
});

test('a tiny typed state is never refused, but one that has grown is', async () => {
  const stateMachine = defineMachine({
    initial: (): number[] => [],
    apply(numbers, count: number) {
      for (let left = count; left > 0; left--) numbers.push(left);
    },
  });
  await using cluster = await opened(10, 0, { stateMachine });
  assert.deepEqual(await cluster.refusedAt(81, 86, 91), []);
  await cluster.drive(cluster.node('a').partition(1, stateMachine).replicate(tinyLimits.valuesMax));
  assert.deepEqual(await cluster.refusedAt(91, 94), [94]);
});

test('a large state is refused at the usual mark, or a little above the level of its start', async () => {
  await using grown = await opened(10, 20);
  assert.deepEqual(await grown.refusedAt(79, 80, 77, 75), [80, 77]);
  await using restarted = await opened(81, 20);
  assert.deepEqual(await restarted.refusedAt(81, 83, 84, 70, 80), [84, 80]);
  await using overfull = await opened(85, 20);
  assert.deepEqual(await overfull.refusedAt(85), [85]);
});

test('a program that has asked for the guard is refused at the usual mark', async () => {
  for (const settings of [{ memoryGuard: true }, { memoryBytesMax: 1_000 * mib }]) {
    await using cluster = await opened(81, 0, settings);
    assert.deepEqual(await cluster.refusedAt(81), [81]);
  }
});

test('a state is tiny only if all of it is within the limits', () => {
  const { valuesMax, bytesMax } = tinyLimits;
  const cyclic = { total: 1, names: new Set(['a']), all: new Map(), at: new Date(0) };
  cyclic.all.set('self', cyclic);
  assert.ok(isTiny(cyclic));
  assert.ok(isTiny(new Array(valuesMax).fill(0)));
  for (const large of [
    new Array(valuesMax + 1).fill(0),
    [...new Array<string>(100).fill(''), 'x'.repeat(bytesMax + 1)],
    new Map([['x'.repeat(bytesMax + 1), 0]]),
    { deep: [new Set([new Uint8Array(bytesMax + 1)])] },
    Object.fromEntries(Array.from({ length: valuesMax }, (_, at) => [at, at])),
  ])
    assert.equal(isTiny(large), false);
});
