// One process of the benchmark `workflows`: a node, a client with a worker, or DBOS.

import { createRequire } from 'node:module';
import { join } from 'node:path';
import process from 'node:process';
import { assert } from '../../src/base/assert.ts';
import type * as Client from '../../src/client/with-recipes.ts';
import type * as Kommander from '../../src/index.ts';
import type * as Workflows from '../../src/workflows/index.ts';
import { answerAsSide, importFrom, type Opened, type Opening } from './side-process.ts';

type Checkout = (order: number) => Promise<number>;

/** What is used of DBOS, which is installed only for a run. */
interface Dbos {
  setConfig(config: object): void;
  launch(): Promise<void>;
  registerWorkflow(run: Checkout, config: { name: string }): Checkout;
  runStep(run: () => Promise<number>, config: { name: string }): Promise<number>;
}

const steps = ['reserve', 'charge', 'ship'];
const token = 'a-token-that-is-good-enough-for-a-benchmark';
const concurrency = 4_096;

answerAsSide(async (opening) => {
  const { side, library, node: settings, urls = [] } = opening;
  if (side === 'dbos') return { calls: callsOf(await dbosCheckout(opening)) };
  const { defineWorkflow, openWorkflows, workflowMachine } = await importFrom<typeof Workflows>(
    library,
    'workflows/index.js',
  );
  const checkout = defineWorkflow('checkout', async (flow, order: number) => {
    let total = order;
    for (const name of steps) total = await flow.step(name, async () => total + 1);
    return total;
  });
  const loadOf = (flows: ReturnType<typeof openWorkflows>): Opened => ({
    prepare: async () => flows.work([checkout], { concurrency }),
    calls: callsOf((order) => flows.run(checkout, order)),
  });
  if (settings === undefined) {
    const { createClient } = await importFrom<typeof Client>(library, 'client/with-recipes.js');
    return loadOf(openWorkflows(createClient({ urls, token })));
  }
  const { openNode } = await importFrom<typeof Kommander>(library, 'index.js');
  const http = side === 'client' ? { http: { listen: '127.0.0.1:0', tokens: [token] } } : {};
  const machines = { workflows: workflowMachine };
  const node = await openNode({ ...settings, ...http, machines, logger() {} });
  return { node, machine: 'workflows', ...loadOf(openWorkflows(node)) };
});

function callsOf(checkout: Checkout): Opened['calls'] {
  let count = 0;
  return {
    async run() {
      const order = ++count;
      assert((await checkout(order)) === order + steps.length, 'every step has run once');
    },
  };
}

async function dbosCheckout({ library, urls = [] }: Opening): Promise<Checkout> {
  // These could connect it to its makers' cloud, or to a collector of traces.
  for (const name of Object.keys(process.env))
    if (name.startsWith('DBOS')) delete process.env[name];
  const load = createRequire(join(library, 'package.json'));
  const { DBOS } = load('@dbos-inc/dbos-sdk') as { DBOS: Dbos };
  const checkout = DBOS.registerWorkflow(
    async (order) => {
      let total = order;
      for (const name of steps) total = await DBOS.runStep(async () => total + 1, { name });
      return total;
    },
    { name: 'checkout' },
  );
  const database = { systemDatabaseUrl: urls[0], systemDatabasePoolSize: 64 };
  const quiet = { enableOTLP: false, tracingEnabled: false, logLevel: 'error' };
  DBOS.setConfig({ name: 'bench', ...database, ...quiet });
  await DBOS.launch();
  return checkout;
}
