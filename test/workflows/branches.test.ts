// What a function does besides its steps stays within its run: its errors, and its async context.
// Slow: its cases share a cluster, which needs a process of its own.

import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { execFile } from 'node:child_process';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { defineWorkflow, type Flow } from '../../src/workflows/index.ts';
import { compiled } from './compiled.ts';
import { sharedStage } from './support.ts';

const stage = sharedStage();
let count = 0;

function declined(): never {
  throw new Error('the card was declined');
}

type Branch = (flow: Flow) => Promise<unknown>;

const branches: Record<string, Branch> = {
  'an async function': async (flow) => {
    await flow.step('charge', () => {});
    declined();
  },
  'a function that throws at once': async () => declined(),
  'a callback': (flow) => flow.step('charge', () => {}).then(declined),
  'a finally': (flow) => flow.step('charge', () => {}).finally(declined),
  'Promise.all': (flow) => Promise.all([flow.step('charge', () => {}).then(declined)]),
  'Promise.reject': () => Promise.reject(new Error('the card was declined')),
  'flow.map': (flow) => flow.map([1], () => flow.step('charge', () => {}).then(declined)),
  'a function that throws between two rounds': async () => {
    await new Promise((resolve) => setImmediate(resolve));
    declined();
  },
  'a compiled function': await compiled(
    `async (flow) => { await flow.step('charge', () => {}); throw new Error('the card was declined'); }`,
    'es2016',
  ),
};

for (const [name, branch] of Object.entries(branches))
  test(`the error of ${name} that is not awaited yet fails only its run`, async () => {
    const undone: string[] = [];
    const order = defineWorkflow(`order-${++count}`, async (flow) => {
      await flow.step('reserve', () => {}, { undo: () => undone.push('reserve') });
      const payment = branch(flow);
      await flow.step('pack', () => new Promise((resolve) => setImmediate(setImmediate, resolve)));
      await flow.sleep('time to change the order', '1h');
      await payment;
    });
    stage.work(order);
    await assert.rejects(stage.flows.run(order), { code: 'WORKFLOW_FAILED', message: /declined/ });
    assert.deepEqual(undone, ['reserve']);
  });

test('without the hooks of V8, the error of a branch fails only its run too (slow)', async () => {
  // The runner of tests would take the rejection for a failure, so this needs a process.
  const program = `
    import v8 from 'node:v8';
    import { testCluster } from '${new URL('../../src/testing/index.ts', import.meta.url).href}';
    import * as all from '${new URL('../../src/workflows/index.ts', import.meta.url).href}';
    v8.promiseHooks = {};
    const cluster = await testCluster({ nodes: 1, machines: { workflows: all.workflowMachine } });
    const order = all.defineWorkflow('order', async (flow) => {
      const payment = (async () => { throw new Error(await flow.step('charge', () => 'declined')); })();
      await flow.sleep('pause', '1h');
      await payment;
    });
    const flows = all.openWorkflows(cluster.node());
    flows.work([order], { onError() {} });
    await flows.run(order).catch((error) => console.log(error.code, error.cause.message));
    await flows.close();
    await cluster.close();`;
  const { stdout } = await promisify(execFile)(process.execPath, [
    '--input-type=module',
    '-e',
    program,
  ]);
  assert.equal(stdout, 'WORKFLOW_FAILED declined\n');
});

test('an async retryIf that throws fails only its run', async () => {
  const retryIf = (async () => declined()) as never;
  const order = defineWorkflow('unsure', (flow) =>
    flow.step('a', () => assert.fail('no'), { retryIf }),
  );
  stage.work(order);
  await assert.rejects(stage.flows.run(order), { code: 'WORKFLOW_FAILED', message: /declined/ });
});

test('an error that is caught, or has lost a race, fails nothing', async () => {
  const careful = defineWorkflow('careful', async (flow) => {
    const caught = Promise.reject(new Error('caught')).catch(() => 'fine');
    const loser = flow.sleep('slow', 20).then(declined);
    await Promise.race([loser, flow.sleep('quick', 1)]);
    await flow.sleep('rest', 100);
    return await caught;
  });
  stage.work(careful);
  assert.equal(await stage.flows.run(careful), 'fine');
});

test('a retry is refused if a branch has compensated before its error failed the run', async () => {
  const order = defineWorkflow('compensating', async (flow) => {
    const shipping = flow.step('ship', declined, { attempts: 1 }).catch(async (error: unknown) => {
      await flow.step('refund', () => {});
      throw error;
    });
    await flow.sleep('rest', '1h');
    await shipping;
  });
  stage.work(order);
  await assert.rejects(stage.flows.run(order, undefined, { id: 'a' }), /nothing awaited it/);
  await assert.rejects(stage.flows.retry(order, 'a'), /has done "refund"/);
});

test('a step and its undo run in the context of their caller, and a function in none', async () => {
  const tenant = new AsyncLocalStorage<string>();
  const seen: unknown[] = [];
  const look = () => void seen.push(tenant.getStore());
  const report = defineWorkflow('report', async (flow) => {
    await flow.step('outside', look);
    await tenant.run('acme', async () => {
      await flow.step('before', look, { undo: look });
      await flow.sleep('pause', '1s');
      await flow.step('after', () => [look(), declined()], { attempts: 2, backoff: 1 });
    });
  });
  stage.work(report);
  await assert.rejects(tenant.run('the caller', () => stage.flows.run(report)));
  assert.deepEqual(seen, [undefined, 'acme', 'acme', 'acme', 'acme']);
});
