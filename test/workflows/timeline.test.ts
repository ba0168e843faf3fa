// What the query `timeline` gives the dashboard, in both versions of the service.
// Slow: none of its cases is quick.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { testCluster } from '../../src/testing/index.ts';
import { defineWorkflow, openWorkflows, workflowMachine } from '../../src/workflows/index.ts';
import { timelineLimits } from '../../src/workflows/service/timeline.ts';
import { reached } from './support.ts';

const { stepsMax, phasesMax, namesMax } = timelineLimits;

const long = defineWorkflow('long', async (flow) => {
  await flow.sleep('nap', 500);
  const numbers = Array.from({ length: namesMax + 1 }, (_, at) => at);
  await flow.map(numbers, (at) => flow.step(`count ${at}`, () => at), { concurrency: 200 });
  await flow.step('fail', () => assert.fail('x'.repeat(900)), {
    attempts: phasesMax / 2 + 1,
    backoff: 1,
  });
});

for (const holdGeneration of [7, 8, 9])
  test(`a timeline has pages, and values only for the opened step, in generation ${holdGeneration}`, async () => {
    const machines = { workflows: workflowMachine };
    await using cluster = await testCluster({ nodes: 1, machines, holdGeneration });
    await using flows = openWorkflows(cluster.node());
    flows.work([long], { onError() {} });
    await flows.start(long, undefined, { id: 'a' });
    await cluster.advance(5_000);
    await reached({ cluster, flows }, [long, 'a'], 'failed');
    const { timeline } = cluster.node().service(workflowMachine);
    const name = { workflow: 'long', id: 'a' };

    const first = await timeline({ ...name, opened: 'count 1' });
    assert.deepEqual([first?.steps.length, first?.stepCount], [stepsMax, namesMax + 3]);
    assert.deepEqual([first?.remaining.length, first?.remainingCount], [namesMax, namesMax + 1]);
    assert.deepEqual(
      first?.steps.flatMap(({ result }) => result ?? []),
      [1],
    );
    const [nap] = first?.steps[0]?.phases ?? [];
    assert.ok(nap?.outcome === 'done' && Number(nap.untilMs) - nap.fromMs >= 500);
    assert.equal((await timeline({ ...name, from: 9_999 }))?.steps.at(-1)?.name, 'fail');

    const [failed, other] = (await timeline({ ...name, isNarrowed: true }))?.steps ?? [];
    assert.equal(other, undefined);
    assert.deepEqual(
      failed?.phases.map(({ outcome, error }) => [outcome, error?.message.length]),
      Array.from({ length: phasesMax }, (_, at) =>
        at % 2 ? ['failed', 200] : ['pause', undefined],
      ),
    );
    assert.equal(await timeline({ ...name, id: 'b' }), undefined);
  });
