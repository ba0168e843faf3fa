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

for (const version of [1, 2, 3])
  test(`a timeline has pages, and values only for the opened step, in version ${version}`, async () => {
    const machines = { workflows: workflowMachine };
    await using cluster = await testCluster({
      nodes: 1,
      machines,
      holdVersions: { workflows: version },
    });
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
    assert.ok(nap?.outcome === 'done' && Number(nap.untilMs) - Number(first?.startedAtMs) >= 500);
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

test('no attempt in a timeline includes the wait for a retry of its run', async () => {
  const failureCounts = { first: 2, second: 2 };
  const flaky = defineWorkflow('flaky', async (flow) => {
    for (const name of ['first', 'second'] as const)
      await flow.step(name, () => assert.ok(failureCounts[name]-- <= 0), { attempts: 1 });
  });
  await using cluster = await testCluster({ nodes: 1, machines: { workflows: workflowMachine } });
  await using flows = openWorkflows(cluster.node());
  flows.work([flaky], { onError() {} });
  await flows.start(flaky, undefined, { id: 'a' });
  const waitMs = 60_000;
  const timeline = () =>
    cluster.node().service(workflowMachine).timeline({ workflow: 'flaky', id: 'a' });
  assert.equal((await timeline())?.retryWait, undefined);
  for (const status of ['failed', 'failed', 'failed', 'completed'] as const) {
    await cluster.advance(waitMs);
    await flows.retry(flaky, 'a');
    await reached({ cluster, flows }, [flaky, 'a'], status);
    const { steps = [], retryWait } = (await timeline()) ?? {};
    for (const { fromMs, untilMs } of steps.flatMap(({ phases }) => phases))
      assert.ok(Number(untilMs) - fromMs < waitMs / 2);
    assert.ok(retryWait && retryWait.untilMs - retryWait.fromMs > waitMs / 2);
  }
  assert.equal((await timeline())?.steps[0]?.phases[0]?.isLengthUnknown, true);
});

test('the first step after continueAsNew does not begin at the start of the run', async () => {
  const waitMs = 60_000;
  const rounds = defineWorkflow('rounds', async (flow, round: number): Promise<void> => {
    await flow.step('work', () => {});
    if (round > 0) return;
    await flow.sleep('nap', waitMs);
    await flow.continueAsNew(1);
  });
  await using cluster = await testCluster({ nodes: 1, machines: { workflows: workflowMachine } });
  await using flows = openWorkflows(cluster.node());
  flows.work([rounds]);
  await flows.start(rounds, 0, { id: 'a' });
  await cluster.advance(2 * waitMs);
  await reached({ cluster, flows }, [rounds, 'a'], 'completed');
  const run = await cluster
    .node()
    .service(workflowMachine)
    .timeline({ workflow: 'rounds', id: 'a' });
  const [work] = run?.steps[0]?.phases ?? [];
  assert.ok(work && Number(work.untilMs) - work.fromMs < waitMs / 2);
  assert.equal(run?.retryWait, undefined);
});
