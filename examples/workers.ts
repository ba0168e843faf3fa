// All recipes together, on three nodes in memory. The leader hands out jobs, every node works on
// them, a lock guards the printer, and a watcher sees the results.
//
//   npm run example -- workers

import type { KommanderNode } from 'kommander';
import { openRecipes, type Recipes, type RunningJob, recipeMachine } from 'kommander/recipes';
import { testCluster } from 'kommander/testing';

const customers = ['ada', 'bert', 'cleo'];

async function bill(recipes: Recipes, job: RunningJob<string>): Promise<void> {
  const number = await recipes.sequence('invoices').next({ idempotencyKey: `job ${job.id}` });
  await recipes.lock('printer').run(() => console.log(`invoice ${number} for ${job.value}`));
  await recipes.map<number>('billed').set(job.value, number);
}

async function serve(node: KommanderNode): Promise<Recipes> {
  const recipes = openRecipes(node);
  recipes.leaderTask('billing', async ({ signal }) => {
    // With the key, a new leader does not push the same job again.
    for (const name of customers)
      await recipes.queue('to bill').push(name, { signal, idempotencyKey: `bill ${name}` });
  });
  recipes.queue<string>('to bill').work((job) => bill(recipes, job));
  const billed = new Set<string>();
  for await (const { key } of recipes.map('billed').watch())
    if (billed.add(key).size === customers.length) break;
  return recipes;
}

const cluster = await testCluster({ stateMachine: recipeMachine });
const services = await Promise.all(cluster.nodes.map(serve));
console.log('every node has seen all invoices');
await Promise.all(services.map((recipes) => recipes.close()));
await cluster.close();
