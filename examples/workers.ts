// All recipes together, on three nodes. The leader hands out jobs, every node works on them, a lock
// guards the printer, and a watcher sees the results.
//
//   npm run build && node examples/workers.ts

import { isKommanderError, openNode } from 'kommander';
import { staticDiscovery } from 'kommander/discovery/static';
import { openRecipes, type Recipes, recipeMachine } from 'kommander/recipes';
import { grpcTransport } from 'kommander/transport/grpc';
import { memoryWal } from 'kommander/wal/memory';

const members = { a: '127.0.0.1:8131', b: '127.0.0.1:8132', c: '127.0.0.1:8133' };
const customers = ['ada', 'bert', 'cleo'];

async function work(recipes: Recipes): Promise<never> {
  const queue = recipes.queue<string>('to bill');
  for (;;) {
    const job = await queue.take();
    try {
      const number = await recipes.sequence('invoices').next({ idempotencyKey: `job ${job.id}` });
      await recipes.lock('printer').run(() => console.log(`invoice ${number} for ${job.value}`));
      await recipes.map<number>('billed').set(job.value, number);
      await job.done();
    } finally {
      await job.release();
    }
  }
}

async function serve([nodeId, listen]: [string, string]) {
  const node = await openNode({
    nodeId,
    listen,
    wal: memoryWal(),
    transport: grpcTransport(),
    discovery: staticDiscovery(members),
    stateMachine: recipeMachine,
  });
  const recipes = openRecipes(node);
  recipes.leaderTask('billing', async ({ signal }) => {
    // With the key, a new leader does not push the same job again.
    for (const name of customers)
      await recipes.queue('to bill').push(name, { signal, idempotencyKey: `bill ${name}` });
  });
  work(recipes).catch((error: unknown) => {
    if (!isKommanderError(error, 'NODE_CLOSED')) throw error;
  });
  const billed = new Set<string>();
  for await (const { key } of recipes.map('billed').watch())
    if (billed.add(key).size === customers.length) break;
  return { node, recipes };
}

const services = await Promise.all(Object.entries(members).map(serve));
console.log('every node has seen all invoices');
await Promise.all(services.map(({ recipes }) => recipes.close()));
await Promise.all(services.map(({ node }) => node.close()));
