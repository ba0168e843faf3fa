// The balancer leaves the partition of a leader task on a node whose event loop is slow, because
// the task would make the next leader just as slow.
// Slow: minutes of a cluster in virtual time.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { openRecipes } from '../../../src/recipes/index.ts';
import { loadedCluster } from '../../support/loaded-cluster.ts';
import { OfferedLoad } from '../../support/offered-load.ts';
import { type Id, nodeIds } from '../../support/timed-cluster.ts';

/** Every node offers to run a task, which computes in slices of `sliceMs`, or is idle with 0. */
async function clusterWithTask(t: TestContext, sliceMs: number) {
  const options = { balance: true };
  const cluster = await loadedCluster(t, { kind: 'command', at: 'all', costMs: 0.01, options });
  await cluster.time.run(20_000);
  const beganOn: Id[] = [];
  const work = { isPaused: sliceMs === 0 };
  for (const id of nodeIds) {
    const loop = cluster.loops[id];
    const task = async ({ signal }: { readonly signal: AbortSignal }): Promise<void> => {
      beganOn.push(id);
      while (!signal.aborted)
        await (work.isPaused ? loop.wait(100) : loop.run(async () => loop.spend(sliceMs)));
    };
    await cluster.drive(
      cluster.on(
        id,
        async (node) => void openRecipes(node, { clock: loop }).leaderTask('index', task),
      ),
    );
  }
  const write = (seconds: number) => new OfferedLoad(cluster).keep({ times: 0.000_1, seconds });
  return { cluster, beganOn, work, write };
}

for (const sliceMs of [15, 60, 250])
  test(`a leader task that computes in slices of ${sliceMs} ms stays, also through a pause`, async (t) => {
    const { cluster, beganOn, work, write } = await clusterWithTask(t, sliceMs);
    await write(40);
    work.isPaused = true;
    await write(20);
    const report = await cluster.drive(cluster.on('b', (node) => node.explainBalance()));
    work.isPaused = false;
    await write(20);
    assert.equal(beganOn.length, 1, `it began on ${beganOn}`);
    const slow = report.nodes.filter(({ state }) => state === 'slow');
    assert.deepEqual(
      slow.map(({ nodeId, leaders }) => [nodeId, leaders]),
      [[beganOn[0], 1]],
    );
    assert.match(report.problems.join(), /would abort a leader task/);
  });

test('a leader task leaves a node whose disk is slow', async (t) => {
  const { cluster, beganOn, write } = await clusterWithTask(t, 0);
  await write(5);
  const [first = 'a'] = beganOn;
  cluster.disk[first] = 40;
  await write(20);
  assert.equal(beganOn.length, 2);
  assert.notEqual(beganOn[1], first);
});
