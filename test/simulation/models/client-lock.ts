// The model of the lock of a program that runs no node. The client's own code waits, renews and
// gives up, and reaches the serving code of any node over a link that loses, repeats and delays
// requests and answers. A resource that is used only while `isHeld()` never sees a fencing token go
// back, and a dead client does not keep the lock for ever.

import { UntypedKommanderError } from '../../../src/base/errors.ts';
import { onAbort } from '../../../src/base/on-abort.ts';
import { newContext } from '../../../src/recipes/calls/context.ts';
import { longPollingLink } from '../../../src/recipes/calls/long-polls.ts';
import { type Lease, recipeMachine, type SharedRecipes } from '../../../src/recipes/index.ts';
import type { WaitOptions } from '../../../src/recipes/library.ts';
import { sleep } from '../../../src/recipes/library.ts';
import type { NodeContext } from '../../../src/recipes/node/partition.ts';
import {
  awaitChange,
  checkedCall,
  serveRecipes,
} from '../../../src/recipes/node/remote-recipes.ts';
import { sharedRecipes } from '../../../src/recipes/shared.ts';
import type { Model, ModelProcess } from './support/model.ts';
import { expectFault, patience } from './support/recipe-model.ts';

const counters = {
  held: 'times a client held the lock',
  lost: 'leases that their clients lost',
  dropped: 'requests and answers that were lost',
};

const leaseMs = 800;
/** Milliseconds after which a client asks the next node. */
const attemptMs = 150;
/** Milliseconds for which a node holds a query. */
const heldMs = 1_000;

export const model: Model = {
  profiles: ['pauses', 'swarm'],
  counters,
  cluster: () => ({ partitions: 1, machines: 'inMemory' }),
  begin(run) {
    const servers = new Map<string, NodeContext>();
    let writeCount = 0;
    let last: Lease | undefined;

    function use(lease: Lease): void {
      const lastToken = last?.token ?? 0;
      run.check(
        lease === last || lease.token > lastToken,
        'The lock of a client has one holder at a time, and its fencing token never goes back',
        () => `token ${lease.token} is held after token ${lastToken}`,
      );
      last = lease;
    }

    /** A client that lives and pauses with a process, but asks any node. */
    function clientIn({ clock, random, node }: ModelProcess, closed: AbortSignal): SharedRecipes {
      function carry(to: Pick<NodeContext, 'clock'>, deliver: () => void): void {
        const fate = run.isOver ? 99 : random.below(100);
        if (fate < 5) run.count('dropped');
        else to.clock.setTimer(random.below(fate < 10 ? 2 * leaseMs : 5), deliver);
      }

      function exchange(
        serve: (server: NodeContext) => Promise<unknown>,
        { timeoutMs = 3_000, signal }: WaitOptions = {},
        patienceMs = attemptMs,
      ): Promise<unknown> {
        const { promise, resolve, reject } = Promise.withResolvers<unknown>();
        const ended = new AbortController();
        const endMs = clock.monotonicMs() + timeoutMs;
        const answer = (result: unknown): void => carry({ clock }, () => resolve(result));
        const attempts = async (): Promise<void> => {
          while (!ended.signal.aborted && clock.monotonicMs() < endMs) {
            const server = [...servers.values()][random.below(servers.size)];
            if (server) carry(server, () => void serve(server).then(answer, expectFault));
            await sleep(clock, patienceMs, ended.signal);
          }
          reject(new UntypedKommanderError('no node has answered', { code: 'OUTCOME_UNKNOWN' }));
        };
        const stopListening = onAbort(signal, () => ended.abort());
        void attempts();
        return promise.finally(() => {
          ended.abort();
          stopListening();
        });
      }

      const link = longPollingLink({
        ownerId: `client of ${node.nodeId}`,
        clock,
        write(call, options) {
          const isRepeatable = call.kind.startsWith('lease.');
          const once = isRepeatable ? {} : { idempotencyKey: `write ${++writeCount}` };
          const checked = checkedCall(call).call;
          return exchange((at) => at.write(checked, { timeoutMs: 1_000, ...once }), options);
        },
        query: (call, { consistency = 'linearizable', ...limits } = {}) =>
          exchange((at) => at.query(call, { consistency }), limits),
        awaitChange(call, unlike, signal) {
          const limits = { timeoutMs: heldMs, signal: new AbortController().signal };
          const checked = checkedCall(call).call;
          const serve = (at: NodeContext) => awaitChange(at, { call: checked, unlike }, limits);
          return exchange(serve, { signal }, heldMs + attemptMs);
        },
        isTransient: ({ retryable }) => retryable,
        warn: () => {},
      });
      return sharedRecipes(newContext(link, closed));
    }

    async function step(client: SharedRecipes, process: ModelProcess): Promise<void> {
      const { random } = process;
      const lock = client.lock('lock', { leaseMs });
      const limits = { timeoutMs: 1 + random.below(5_000) };
      const lease = await (random.below(4) === 0 ? lock.tryAcquire(limits) : lock.acquire(limits));
      if (lease === undefined) return;
      run.count('held');
      for (let rest = 1 + random.below(60); rest > 0 && lease.isHeld(); rest--) {
        use(lease);
        await process.sleep(20);
      }
      if (!lease.isHeld() && !run.isOver) run.count('lost');
      await lease.release();
    }

    function serve({ node, clock }: ModelProcess): () => Promise<void> {
      const served = serveRecipes(node, clock);
      servers.set(node.nodeId, served.context());
      return () => served.close();
    }

    const closed = new UntypedKommanderError('the client is closed', { code: 'NODE_CLOSED' });
    return {
      stateMachine: recipeMachine,
      async actor(process) {
        if (run.isOver) return;
        const close = serve(process);
        const closing = new AbortController();
        const work = async (): Promise<void> => {
          const client = clientIn(process, closing.signal);
          while (!run.isOver) {
            await step(client, process).catch(expectFault);
            await process.sleep(1 + process.random.below(200));
          }
        };
        const working = Promise.all([work(), work()]);
        await Promise.race([working, process.over]);
        closing.abort(closed);
        await Promise.all([working, close()]);
      },
      async finish(processes) {
        servers.clear();
        const closers = processes.map(serve);
        const client = clientIn(processes[0] as ModelProcess, new AbortController().signal);
        const lease = await client.lock('lock').acquire(patience);
        use(lease);
        await lease.release();
        await Promise.all(closers.map((close) => close()));
      },
    };
  },
};
