// What a workflow's function can do, and the mistakes that it can make, on one node.
// Alone: what its hook opens would run beside the tests of other files.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import type { TestCluster } from '../../src/testing/index.ts';
import {
  defineWorkflow,
  type Flow,
  openWorkflows,
  type Workflow,
  type Workflows,
} from '../../src/workflows/index.ts';
import { parkedLimits } from '../../src/workflows/worker/worker.ts';
import { aborted, reached, until, workflowCluster } from './support.ts';

const dayMs = 86_400_000;
let cluster: TestCluster;
let flows: Workflows;
let workflowCount = 0;

before(async () => {
  cluster = await workflowCluster(1);
  flows = openWorkflows(cluster.node());
});
after(async () => {
  await flows.close({ timeoutMs: 0 });
  await cluster.close();
});

function working<Result>(body: (flow: Flow) => Promise<Result>): Workflow<void, Result> {
  const workflow = defineWorkflow(`w${++workflowCount}`, body);
  flows.work([workflow]);
  return workflow;
}

const codeOf = (error: unknown): string => (error as { code: string }).code;
const fail = (message: string) => (): never => {
  throw Object.assign(new Error(message), { code: 'DECLINED' });
};

test('a run of three steps costs four writes, and its id prevents a second start (slow)', async () => {
  const ran: string[] = [];
  const sum = defineWorkflow('sum', async (flow, first: number) => {
    let total = first;
    for (const name of ['a', 'b', 'c']) total += await flow.step(name, () => ran.push(name));
    return { total, at: new Date(5), id: flow.id };
  });
  flows.work([sum]);
  await flows.run(sum, 0);
  await cluster.advance(20);
  // The log's last index would also count the library's own entries, which depend on timing.
  let writeCount = 0;
  const countWrite = (): void => {
    writeCount += 1;
  };
  cluster.node().on('entryReplicated', countWrite);
  const expected = { total: 25, at: new Date(5), id: 'one' };
  assert.deepEqual(await flows.run(sum, 10, { id: 'one' }), expected);
  cluster.node().off('entryReplicated', countWrite);
  assert.equal(writeCount, 4);
  assert.deepEqual(await flows.run(sum, 10, { id: 'one' }), expected);
  assert.equal(ran.length, 6);
  await assert.rejects(flows.start(sum, 11, { id: 'one' }), {
    details: { refusal: 'OTHER_INPUT' },
  });
  assert.equal(await flows.remove(sum, 'one'), true);
  await assert.rejects(flows.result(sum, 'one'), { details: { refusal: 'NO_SUCH_RUN' } });
});

test('fourteen days of sleeps pass in one advance, without a replay (slow)', async () => {
  let startCount = 0;
  const workflow = working(async (flow) => {
    startCount += 1;
    const days: number[] = [];
    const firstMs = await flow.step('now', () => cluster.timeMs);
    for (let day = 1; day <= 14; day++) {
      await flow.sleep(`night ${day}`, '1d');
      days.push(
        await flow.step(`day ${day}`, () => Math.floor((cluster.timeMs - firstMs) / dayMs)),
      );
    }
    return days;
  });
  const id = await flows.start(workflow);
  await cluster.advance(14 * dayMs + 10_000);
  const { result } = (await flows.inspect(workflow, id)) ?? {};
  assert.deepEqual(
    result,
    Array.from({ length: 14 }, (_, at) => at + 1),
  );
  assert.equal(startCount, 1);
});

test('attempts back off, keep their idempotency key, and end at their timeout (slow)', async () => {
  const seen: [number, string][] = [];
  const workflow = working(async (flow) => {
    const options = { attempts: 3, backoff: '1h', timeout: 50 } as const;
    const last = await flow
      .step(
        'charge',
        ({ attempt, idempotencyKey, signal }) => {
          seen.push([attempt, idempotencyKey]);
          return attempt === 1 ? aborted(signal) : fail('no funds')();
        },
        options,
      )
      .catch((error: unknown) => `${codeOf(error)} ${(error as Error).message}`);
    await flow.step('once', fail('no'), { retryIf: () => false }).catch(() => {});
    return last;
  });
  const id = await flows.start(workflow);
  const { steps } = await reached({ cluster, flows }, [workflow, id], 'waiting');
  assert.match(steps[0]?.error ?? '', /has not ended within 50 ms/);
  await cluster.advance(3_500_000);
  assert.equal(seen.length, 1);
  await cluster.advance(2 * 3_600_000);
  assert.equal(await flows.result(workflow, id), 'DECLINED no funds');
  assert.deepEqual(
    seen,
    [1, 2, 3].map((attempt) => [attempt, seen[0]?.[1]]),
  );
});

test('signals are kept until they are awaited, and a wait times out (slow)', async () => {
  const workflow = working(async (flow) => {
    await flow.waitFor('go');
    const early = [
      await flow.waitFor('1', { signal: 'n' }),
      await flow.waitFor('2', { signal: 'n' }),
    ];
    return [...early, await flow.waitFor('late', { timeout: '14d' }).catch(codeOf)];
  });
  const id = await flows.start(workflow);
  for (const data of ['x', new Map([[1, 2n]])]) await flows.signal(workflow, id, 'n', data);
  await flows.signal(workflow, id, 'go');
  await assert.rejects(flows.result(workflow, id, { timeoutMs: 10 }), { code: 'WAIT_TIMEOUT' });
  await cluster.advance(15 * dayMs);
  assert.deepEqual(await flows.result(workflow, id), ['x', new Map([[1, 2n]]), 'WAIT_TIMEOUT']);
  await assert.rejects(flows.signal(workflow, id, 'go'), { details: { refusal: 'RUN_ENDED' } });
});

test('a failure undoes the steps, last first, and a retry runs those again with new keys', async () => {
  const log: string[] = [];
  const keys: string[] = [];
  const broken = new Set(['ship', 'refund']);
  const act = (name: string) => () =>
    broken.has(name) ? fail(`${name} is down`)() : log.push(name);
  const workflow = working(async (flow) => {
    await flow.step('reserve', act('reserve'), { undo: act('release') });
    await flow.step('mail', act('mail'));
    await Promise.all([
      flow.step('ship', act('ship'), { attempts: 1 }),
      flow.step('charge', ({ idempotencyKey }) => keys.push(idempotencyKey), {
        undo: act('refund'),
        attempts: 1,
      }),
    ]);
  });
  await assert.rejects(flows.run(workflow, undefined, { id: 'x' }), {
    code: 'WORKFLOW_FAILED',
    message: /at "ship": ship is down; the undo of "charge" has failed: refund is down$/,
  });
  broken.clear();
  await flows.retry(workflow, 'x');
  await assert.rejects(flows.result(workflow, 'x'), { message: /ship is down$/ });
  await assert.rejects(flows.retry(workflow, 'x'), { details: { refusal: 'RETRY_UNSAFE' } });
  await flows.retry(workflow, 'x', { force: true });
  await flows.result(workflow, 'x');
  assert.deepEqual(log, ['reserve', 'mail', 'release', 'refund', 'reserve', 'ship']);
  assert.equal(new Set(keys).size, 2);
});

test('a cancellation aborts a step, undoes the others, and cannot be caught', async () => {
  const log: string[] = [];
  const workflow = working(async (flow) => {
    await flow.step('reserve', () => 7, { undo: (seat) => log.push(`release ${seat}`) });
    try {
      await Promise.all([
        flow.sleep('nap', '1d'),
        flow.step('long', ({ signal }) => log.push('long') && aborted(signal)),
      ]);
    } catch {
      log.push('caught');
    }
  });
  const id = await flows.start(workflow);
  await until(cluster, () => log.length > 0);
  assert.equal(await flows.cancel(workflow, id), true);
  const details = { workflow: workflow.name, runId: id, runStatus: 'cancelled' };
  await assert.rejects(flows.result(workflow, id), { details });
  assert.deepEqual(log, ['long', 'release 7']);
  assert.equal(await flows.cancel(workflow, id), false);
});

test('a race ends the same way when another worker replays it', async () => {
  const gate = Promise.withResolvers<string>();
  const winners: unknown[] = [];
  const race = defineWorkflow('race', async (flow) => {
    winners.push(
      await Promise.race([flow.step('slow', () => gate.promise), flow.waitFor('quick')]),
    );
    await flow.waitFor('end');
  });
  const first = flows.work([race]);
  const id = await flows.start(race);
  await flows.signal(race, id, 'quick', 'signal');
  await until(cluster, () => winners.length > 0);
  gate.resolve('step');
  await first.stop();
  flows.work([race]);
  await flows.signal(race, id, 'end');
  await flows.result(race, id);
  assert.deepEqual(winners, ['signal', 'signal']);
});

test('a wait can be awaited after its lost race, and waits that begin together share a signal', async () => {
  const votes = defineWorkflow('votes', async (flow) => {
    const first = flow.waitFor('vote');
    await Promise.race([first, flow.step('remind', () => 0)]);
    await flow.waitFor('count');
    const next = (name: string) => flow.waitFor(name, { signal: 'vote' });
    return [await first, ...(await Promise.all([next('second'), next('third')]))];
  });
  flows.work([votes]);
  const id = await flows.start(votes);
  await reached({ cluster, flows }, [votes, id], 'waiting');
  for (const vote of [1, 2, 3]) await flows.signal(votes, id, 'vote', vote);
  await flows.signal(votes, id, 'count');
  assert.deepEqual(await flows.result(votes, id), [1, 2, 3]);
});

const later = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));
const mistakes: Record<string, readonly [RegExp, (flow: Flow) => Promise<unknown>]> = {
  'one name twice, even if caught': [
    /two steps or waits have the name "a"/,
    async (flow) => {
      for (const _ of [1, 2]) await flow.step('a', () => 1).catch(() => {});
    },
  ],
  'a result that is not data': [
    /result of the step "a" is not data: it has an instance of URL at to/,
    (flow) => flow.step('a', () => ({ to: new URL('x:') })),
  ],
  'a result that is too large': [
    /more than 262144 bytes/,
    (flow) => flow.step('a', () => 'x'.repeat(300_000)),
  ],
  'a function as the result of the run': [/result of the workflow is not data/, async () => later],
  'a step inside a step': [
    /"b" is inside the step "a"/,
    (flow) => flow.step('a', () => later().then(() => flow.step('b', () => 1))),
  ],
  'a step that is not awaited': [
    /without awaiting "a"/,
    async (flow) => {
      void flow.step('a', fail('unseen'), { attempts: 1 });
      await flow.step('b', later);
    },
  ],
  'steps in forEach': [
    /without awaiting "a"/,
    async (flow) => {
      for (const name of ['a']) void (async () => await flow.step(name, later))();
    },
  ],
  'I/O between steps': [/awaits something other than a step/, later],
  'a promise instead of a function': [
    /needs a function/,
    (flow) => flow.step('a', later() as never),
  ],
  'a duration without a unit': [
    /needs a Date, or milliseconds/,
    (flow) => flow.sleep('a', '3' as never),
  ],
  'an unknown option': [
    /option retries .* is unknown/,
    (flow) => flow.step('a', later, { retries: 1 } as never),
  ],
  'too many steps at once': [
    /2000 steps and waits at one time/,
    (flow) => Promise.all(Array.from({ length: 2_001 }, (_, at) => flow.step(`${at}`, later))),
  ],
};

for (const [name, [message, body]] of Object.entries(mistakes))
  test(`a mistake fails one run: ${name}`, () =>
    assert.rejects(flows.run(working(body)), { code: 'WORKFLOW_FAILED', message }));

test('a deployment that renames a step is found by check, and strands no run permanently', async () => {
  const ran: string[] = [];
  const version = (step: string, removed: string[] = []) =>
    defineWorkflow({ name: 'deployed', removed }, async (flow) => {
      if (step === 'charge' || !flow.hasPassed(step) || removed.length === 0)
        await flow.step(step, () => ran.push(step));
      await flow.waitFor('shipped');
    });
  const first = flows.work([version('charge')]);
  const run = ['deployed', await flows.start('deployed')] as const;
  await reached({ cluster, flows }, run, 'waiting');
  await first.stop();
  const problems = async (...all: Workflow[]): Promise<unknown[]> =>
    (await flows.check(all))
      .filter(({ id }) => id === run[1])
      .map(({ error }) => error?.split('. ')[0]);
  const problem = 'the run has "charge" in its history, but the code asks for "pay"';
  assert.deepEqual(await problems(version('pay')), [problem]);
  assert.deepEqual(await problems(), ['the code has no workflow deployed']);
  assert.deepEqual(await problems(version('pay', ['charge'])), []);

  const second = flows.work([version('pay')]);
  assert.ok((await reached({ cluster, flows }, run, 'stuck')).error?.startsWith(problem));
  await second.stop();
  flows.work([version('pay', ['charge'])]);
  await reached({ cluster, flows }, run, 'waiting');
  await flows.signal(...run, 'shipped');
  await flows.result(...run);
  assert.deepEqual(ran, ['charge']);
});

test('a worker keeps the functions of a bounded number of waiting runs (slow)', async () => {
  let startCount = 0;
  const workflow = working(async (flow) => {
    startCount += 1;
    await flow.waitFor('go');
  });
  const run = [workflow, await flows.start(workflow)] as const;
  await reached({ cluster, flows }, run, 'waiting');
  const others = await Promise.all(
    Array.from({ length: parkedLimits.countMax }, () => flows.start(workflow)),
  );
  await until(cluster, async () =>
    (await flows.counts()).some(({ waiting }) => waiting > others.length),
  );
  await flows.signal(...run, 'go');
  await flows.result(...run);
  assert.equal(startCount, parkedLimits.countMax + 2);
});

test('a worker keeps to its concurrency, and runs are listed in pages (slow)', async () => {
  let [count, most] = [0, 0];
  const limited = defineWorkflow('limited', (flow) =>
    flow.step('a', async () => {
      most = Math.max(most, ++count);
      await later();
      count -= 1;
    }),
  );
  flows.work([limited], { concurrency: 3 });
  await Promise.all(Array.from({ length: 20 }, () => flows.run(limited)));
  assert.equal(most, 3);
  const first = await flows.list({ workflow: 'limited', limit: 12 });
  const second = await flows.list({ workflow: 'limited', before: first.at(-1)?.cursor });
  assert.deepEqual([first.length, second.length], [12, 8]);
  assert.equal(
    (await flows.counts()).find(({ workflow }) => workflow === 'limited')?.completed,
    20,
  );
});

test('failed runs, and runs that no worker takes, are findings and metrics (slow)', async () => {
  const node = cluster.node();
  const failing = defineWorkflow('failing', () => Promise.reject(new Error('no')));
  flows.work([failing], { onError() {} });
  await assert.rejects(flows.run(failing), { code: 'WORKFLOW_FAILED' });
  const id = await flows.start('gone');
  await cluster.advance(61_000);
  const { findings } = await node.explain();
  const summaries = (cause: string): string[] =>
    findings.filter((each) => each.cause === cause).map(({ summary }) => summary);
  assert.deepEqual(summaries('runs-stranded'), [
    'the workflow "gone" has runs that no worker takes',
  ]);
  assert.match(summaries('runs-failed')[0] ?? '', /has runs that have failed/);
  const { points = [] } =
    node.metrics().find(({ name }) => name === 'kommander.workflow.runs') ?? {};
  assert.match(JSON.stringify(points), /"gone"/);
  await flows.cancel('gone', id);
  await assert.rejects(flows.result('gone', id), /was cancelled/);
});
