// One process of the benchmark `recipes`: a node with the recipes, or the client of a server. It
// makes the load when its parent asks for a round.

import { createRequire } from 'node:module';
import { join } from 'node:path';
import process from 'node:process';
import { assert, must } from '../../src/base/assert.ts';
import type { KommanderNode } from '../../src/index.ts';
import type { SharedRecipes } from '../../src/recipes/index.ts';
import { answerParent } from './answering.ts';
import { closedLoop } from './side-process.ts';

export type Load = 'push' | 'work' | 'lock';

export interface Measured {
  readonly count: number;
  readonly ms: number;
  /** Undefined for `work`. */
  readonly p99Ms?: number;
}

type Exchange<Request, Reply = void> = { readonly request: Request; readonly reply: Reply };

export interface RecipeRequests {
  readonly node: Exchange<{ nodeId: string; members: Record<string, string>; data: string }>;
  readonly client: Exchange<readonly string[]>;
  readonly bullmq: Exchange<{ port: number; packages: string }>;
  readonly etcd: Exchange<string>;
  readonly isLeader: Exchange<undefined, boolean>;
  readonly cpuMs: Exchange<undefined, number>;
  /** A round of `work` finishes the jobs that were pushed since the last one. */
  readonly round: Exchange<{ load: Load; inFlight: number; ms: number }, Measured>;
}

interface Calls {
  push?(value: object): Promise<unknown>;
  /** Resolves with the milliseconds until `count` jobs are done, and that is durable. */
  work?(count: number, concurrency: number): Promise<number>;
  lock?(name: string): Promise<unknown>;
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

let calls: Calls = {};
let node: KommanderNode | undefined;
let pushedCount = 0;

answerParent<RecipeRequests>({
  async node({ nodeId, members, data }) {
    const { openNode } = await import('../../src/index.ts');
    const { openRecipes, recipeMachine } = await import('../../src/recipes/index.ts');
    const listen = must(members[nodeId], 'the node is a member');
    const options = { nodeId, listen, members, data, stateMachine: recipeMachine, logger() {} };
    node = await openNode(options);
    calls = callsOf(openRecipes(node));
  },
  async client(urls) {
    const { createClient } = await import('../../src/client/with-recipes.ts');
    calls = callsOf(createClient({ urls }));
  },
  bullmq({ port, packages }) {
    const { Queue, Worker } = createRequire(join(packages, 'package.json'))('bullmq') as BullMq;
    const connection = { host: '127.0.0.1', port };
    const queue = new Queue('jobs', { connection, defaultJobOptions: { removeOnComplete: true } });
    calls = {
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
  },
  async etcd(hosts) {
    const { Etcd3 } = await import('etcd3');
    const client = new Etcd3({ hosts });
    // `client.lock()` would also grant a lease each time. These are the writes of Go's Mutex.
    const lease = await client.lease(60).grant();
    calls = {
      async lock(name) {
        const put = client.put(name).value('').lease(lease);
        const { succeeded } = await client.if(name, 'Create', '==', 0).then(put).commit();
        assert(succeeded, 'nobody else has the lock');
        await client.delete().key(name).exec();
      },
    };
  },
  isLeader: async () => (await node?.waitForLeader(1, { timeoutMs: 30_000 })) === node?.nodeId,
  cpuMs() {
    const { user, system } = process.cpuUsage();
    return (user + system) / 1_000;
  },
  async round({ load, inFlight, ms }) {
    if (load === 'lock') return await closedLoop(inFlight, ms, (at) => calls.lock?.(`lock/${at}`));
    if (load === 'push')
      return await closedLoop(inFlight, ms, () =>
        calls.push?.({ to: 'ada@example.org', order: ++pushedCount }),
      );
    const count = pushedCount;
    pushedCount = 0;
    return { count, ms: must(await calls.work?.(count, inFlight), 'it has a queue') };
  },
});

function callsOf(recipes: SharedRecipes): Calls {
  const queue = recipes.queue('jobs');
  return {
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
    lock: (name) => recipes.lock(name).run(() => {}),
  };
}

function countDown(count: number, onZero: (value: undefined) => void): () => void {
  let restCount = count;
  return () => (--restCount === 0 ? onZero(undefined) : undefined);
}
