// One process of the benchmarks `recipes` and `idle-workers`: a node with the recipes, or the
// client of a server.

import { createRequire } from 'node:module';
import { join } from 'node:path';
import { assert } from '../../src/base/assert.ts';
import type * as Client from '../../src/client/with-recipes.ts';
import type * as Kommander from '../../src/index.ts';
import type * as Recipes from '../../src/recipes/index.ts';
import { answerAsSide, importFrom, type Opened, type Opening } from './side-process.ts';

interface Queue {
  readonly push: (value: object) => Promise<unknown>;
  /** Resolves with the milliseconds until `count` jobs are done, and that is durable. */
  readonly work: (count: number, concurrency: number) => Promise<number>;
}

/** What is used of BullMQ, which is installed only for a run. */
interface BullMq {
  Queue: new (name: string, options: object) => { add(name: string, data: object): Promise<void> };
  Worker: new (
    name: string,
    handler: () => Promise<void>,
    options: object,
  ) => NodeJS.EventEmitter & Record<'waitUntilReady' | 'run' | 'close', () => Promise<void>>;
}

answerAsSide(async (opening) => {
  const { side, library, node: settings, urls = [] } = opening;
  if (side === 'bullmq') return loadsOfQueue(bullMqQueue(opening));
  if (side === 'etcd') return await etcdLocks(urls);
  if (settings === undefined) {
    const { createClient } = await importFrom<typeof Client>(library, 'client/with-recipes.js');
    return loadsOf(createClient({ urls }), opening);
  }
  const { openNode } = await importFrom<typeof Kommander>(library, 'index.js');
  const recipes = await importFrom<typeof Recipes>(library, 'recipes/index.js');
  const options = { ...settings, stateMachine: recipes.recipeMachine, worker: side === 'thread' };
  const node = await openNode({ ...options, logger() {} });
  return { node, ...loadsOf(recipes.openRecipes(node), opening) };
});

/** A round of `work` finishes the jobs that were pushed since the last one. */
function loadsOfQueue({ push, work }: Queue): Opened {
  let pushedCount = 0;
  return {
    calls: { push: () => push({ to: 'ada@example.org', order: ++pushedCount }) },
    drains: {
      async work(concurrency) {
        const count = pushedCount;
        pushedCount = 0;
        return { count, ms: await work(count, concurrency) };
      },
    },
  };
}

function loadsOf(recipes: Recipes.SharedRecipes, { idleWorkerCount = 0 }: Opening): Opened {
  const queue = recipes.queue('jobs');
  const loads = loadsOfQueue({
    push: (value) => queue.push(value),
    async work(count, concurrency) {
      const startMs = performance.now();
      const { promise, resolve } = Promise.withResolvers();
      const note = countDown(count, resolve);
      const worker = queue.work(async () => note(), { concurrency });
      await promise;
      await worker.stop();
      const ms = performance.now() - startMs;
      assert(
        Object.values(await queue.counts()).every((each) => each === 0),
        'all jobs are done',
      );
      return ms;
    },
  });
  const lock = (caller: number): Promise<void> => recipes.lock(`lock/${caller}`).run(() => {});
  return {
    ...loads,
    calls: { ...loads.calls, lock, job: jobCallOf(recipes) },
    async prepare() {
      for (let at = 0; at < idleWorkerCount; at++) recipes.queue(`idle/${at}`).work(() => {});
    },
  };
}

/** The call adds a job to its caller's queue, and ends when the worker of that queue has it. */
function jobCallOf(recipes: Recipes.SharedRecipes): (caller: number) => Promise<unknown> {
  const onJobs = new Map<number, () => void>();
  return (caller) => {
    const queue = recipes.queue(`jobs/${caller}`);
    if (!onJobs.has(caller)) queue.work(() => onJobs.get(caller)?.());
    const taken = new Promise<void>((resolve) => onJobs.set(caller, resolve));
    return Promise.all([queue.push({ to: 'ada@example.org' }), taken]);
  };
}

function bullMqQueue({ library, urls = [] }: Opening): Queue {
  const { Queue, Worker } = createRequire(join(library, 'package.json'))('bullmq') as BullMq;
  const connection = { host: '127.0.0.1', port: Number(new URL(`${urls[0]}`).port) };
  const queue = new Queue('jobs', { connection, defaultJobOptions: { removeOnComplete: true } });
  return {
    push: (value) => queue.add('job', value),
    async work(count, concurrency) {
      const worker = new Worker('jobs', async () => {}, {
        connection,
        concurrency,
        autorun: false,
      });
      await worker.waitUntilReady();
      const startMs = performance.now();
      await new Promise((resolve, reject) => {
        worker.on('completed', countDown(count, resolve)).on('error', reject);
        worker.run().catch(reject);
      });
      const ms = performance.now() - startMs;
      await worker.close();
      return ms;
    },
  };
}

async function etcdLocks(urls: readonly string[]): Promise<Opened> {
  const { Etcd3 } = await import('etcd3');
  const client = new Etcd3({ hosts: [...urls] });
  // `client.lock()` would also grant a lease each time. These are the writes of Go's Mutex.
  const lease = await client.lease(60).grant();
  async function lock(caller: number): Promise<void> {
    const name = `lock/${caller}`;
    const put = client.put(name).value('').lease(lease);
    const { succeeded } = await client.if(name, 'Create', '==', 0).then(put).commit();
    assert(succeeded, 'nobody else has the lock');
    await client.delete().key(name).exec();
  }
  return { calls: { lock } };
}

function countDown(count: number, onZero: (value: undefined) => void): () => void {
  let restCount = count;
  return () => (--restCount === 0 ? onZero(undefined) : undefined);
}
