// Workflows reach their limits. Some seeds have little room for ended runs. In the others, large
// results, a backlog, unsettled runs or runs that have begun fill the heap or a quota. After the
// faults every accepted run must end, and the cluster must take new writes again. A run whose undo
// has failed must still be found, and the id of a dropped run must prevent a second start.

import { must } from '../../../src/base/assert.ts';
import { isKommanderError } from '../../../src/base/errors.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import type { Workflows } from '../../../src/workflows/index.ts';
import { limits } from '../../../src/workflows/service/state.ts';
import { type Model, type ModelClient, type ModelProcess, within } from './support/model.ts';
import { serviceParts } from './support/service-model.ts';
import { gaugeOf, openCountOf, watchBegun, watchHeap } from './workflow-limits/heap.ts';
import {
  cancelDue,
  newOrder,
  receiptOf,
  type Service,
  secondStartRule,
  serviceWithDeposits,
  tryStart,
  workflowsOf,
} from './workflow-limits/orders.ts';
import {
  type Counter,
  counters,
  isDoomed,
  lowConcurrency,
  memory,
  type Order,
  planOf,
  type Story,
} from './workflow-limits/story.ts';
import { throughNode } from './workflows/access.ts';
import { leaseMs, WorkerProcess } from './workflows/worker-process.ts';

interface Stage extends Story {
  readonly service: Service;
  readonly workers: Map<ModelProcess, WorkerProcess>;
  /** Resolves when the workers may begin. In a backlog, that is when no more is started. */
  readonly work: PromiseWithResolvers<void>;
}

/** The last check starts runs until memory is full, but for no longer than this. */
const fillingMsMax = 15_000;
/** The time of the log may stand still for a minute after a clock was corrected. */
const patienceMs = 90_000;
const snapshotMsMax = 5_000;

export const model: Model<StateMachine, Counter> = {
  profiles: ['swarm', 'ranges', 'pauses'],
  counters,
  needsRealTurns: true,
  cluster: (random) => ({
    nodes: 3,
    partitions: oneOf(random, [1, 2]),
    clients: 2,
    durationMs: 10_000,
    machines: 'inMemory',
    settings: {
      tickMs: 50,
      electionTicks: 6,
      heartbeatTicks: 2,
      checkpointEntries: oneOf(random, [200, 250_000]),
      appendBytesMax: 1_048_576,
      queuedEntriesMax: 1_024,
    },
  }),
  begin(run) {
    const plan = planOf(run);
    const usualLimits = { ...limits };
    Object.assign(limits, plan.lowered);
    const stage: Stage = {
      ...{ run, plan, orders: [], processes: new Map(), startingCount: 0 },
      ...{ service: serviceWithDeposits(), workers: new Map(), work: Promise.withResolvers() },
    };
    if (plan.filling !== 'backlog' && plan.filling !== 'begun') stage.work.resolve();
    if (plan.hasQuota) run.count('quota');
    return {
      ...serviceParts(() => stage.service),
      nodeOptions: (nodeId) => ({
        memoryGauge: gaugeOf(stage, nodeId),
        ...(plan.hasQuota && { quotaBytes: memory.quotaBytes }),
      }),
      actor: async (process) => startWorker(stage, process),
      client: (client) => operate(stage, client),
      finish: ([process]) => finish(stage, must(process, 'the cluster has a node')),
      end: () => void Object.assign(limits, usualLimits),
    };
  },
};

function startWorker(stage: Stage, process: ModelProcess): void {
  const { processes, service } = stage;
  const { nodeId } = process.node;
  processes.set(nodeId, process);
  void process.end.then(() => processes.get(nodeId) === process && processes.delete(nodeId));
  const access = throughNode(process.node, service);
  const worker = new WorkerProcess(process, access, { name: nodeId, version: 0 });
  stage.workers.set(process, worker);
  const slots = stage.plan.filling === 'begun' && { concurrency: lowConcurrency };
  void stage.work.promise.then(() =>
    worker.unlessKilled(async (flows) =>
      flows.work(workflowsOf(stage, service, worker), { leaseMs, ...slots, onError() {} }),
    ),
  );
}

function flowsOf({ workers }: Stage, process: ModelProcess): Workflows {
  return must(workers.get(process), 'every process has a worker').flows;
}

/**
 * A full node has no room to copy its state, so its reads wait for a whole snapshot, which can take
 * longer than their short timeout here.
 */
async function patiently<Answer>({ run }: Stage, read: () => Promise<Answer>): Promise<Answer> {
  for (const endMs = run.nowMs() + snapshotMsMax; ; await run.sleep(50)) {
    try {
      return await read();
    } catch (error) {
      if (!isKommanderError(error) || !error.retryable || run.nowMs() >= endMs) throw error;
    }
  }
}

async function operate(stage: Stage, client: ModelClient): Promise<void> {
  const { orders } = stage;
  const { random } = client;
  const again = orders[random.below(4 * orders.length + 1)];
  const drawn = again?.isAccepted ? [again] : drawOrders(stage, 1 + random.below(6));
  stage.startingCount += drawn.length;
  await client.call(async (process) => {
    await startAll(stage, flowsOf(stage, process), drawn);
    await cancelDue(stage, flowsOf(stage, process));
  });
  stage.startingCount -= drawn.length;
}

function drawOrders(stage: Stage, countMax: number): Order[] {
  const room = stage.plan.openCountMax - openCountOf(stage) - stage.startingCount;
  return Array.from({ length: Math.min(countMax, room) }, () => newOrder(stage));
}

/** @returns whether all were accepted */
async function startAll(stage: Stage, flows: Workflows, orders: Order[]): Promise<boolean> {
  const answers = await Promise.all(orders.map((order) => tryStart(stage, flows, order)));
  if (answers.includes(false)) stage.work.resolve();
  return !answers.includes(false);
}

async function finish(stage: Stage, process: ModelProcess): Promise<void> {
  const { run } = stage;
  const flows = flowsOf(stage, process);
  const ending = new AbortController();
  const watching = [watchHeap, watchBegun].map((watch) => watch(stage, process, ending.signal));
  const endMs = run.nowMs() + patienceMs;
  await within(process, async () => {
    await fill(stage, flows);
    stage.work.resolve();
    await expectEnds(stage, flows, endMs);
    await expectRoom(stage, process, endMs);
    await checkUnsettled(stage, process);
    await checkIds(stage, flows);
  });
  ending.abort();
  await Promise.all(watching);
  for (const worker of stage.workers.values()) worker.kill();
}

async function fill(stage: Stage, flows: Workflows): Promise<void> {
  const { run, plan, orders } = stage;
  const countMax = orders.length + (plan.filling === 'lists' ? 40 : 150);
  for (const endMs = run.nowMs() + fillingMsMax; run.nowMs() < endMs; await run.sleep(100)) {
    await cancelDue(stage, flows);
    if (orders.length >= countMax || !(await startAll(stage, flows, drawOrders(stage, 12)))) return;
  }
}

async function expectEnds(stage: Stage, flows: Workflows, endMs: number): Promise<void> {
  const { run, orders } = stage;
  let counts = await patiently(stage, () => flows.counts());
  const haveEnded = (): boolean =>
    counts.every(({ ready, running, waiting, stuck }) => ready + running + waiting + stuck === 0);
  for (
    ;
    !haveEnded() && run.nowMs() < endMs;
    counts = await patiently(stage, () => flows.counts())
  ) {
    await cancelDue(stage, flows);
    await run.sleep(500);
  }
  const rule = 'After the faults, every accepted run ends';
  run.check(haveEnded(), rule, () => JSON.stringify(counts));
  for (const order of orders.filter(({ isAccepted }) => isAccepted)) {
    // A step with one attempt fails if its worker was lost, perhaps before it began.
    const hasRun = order.chargeKey !== undefined || isDoomed(order);
    run.check(hasRun, rule, () => `${order.id} has never run`);
    run.count('accepted');
  }
}

async function expectRoom(stage: Stage, { node }: ModelProcess, endMs: number): Promise<void> {
  const { run, service } = stage;
  const handle = node.service(service);
  let refusal: unknown;
  // A quota may be noticed only at the next checkpoint, so one write would prove little.
  for (let passedCount = 0; passedCount < 4; await run.sleep(500)) {
    passedCount += 1;
    await handle.deposit('last').catch((error: unknown) => {
      if (!isKommanderError(error, 'MEMORY_FULL')) throw error;
      [passedCount, refusal] = [0, error];
    });
    const rule = 'A cluster that workflows have filled takes new writes again';
    run.check(passedCount > 0 || run.nowMs() < endMs, rule, () => String(refusal));
  }
}

async function checkUnsettled(stage: Stage, process: ModelProcess): Promise<void> {
  const { run, orders } = stage;
  const flows = flowsOf(stage, process);
  const listed = await patiently(stage, () => flows.list({ unsettled: true, limit: 1_000 }));
  for (const order of orders.filter(({ hasFailedUndo }) => hasFailedUndo)) {
    const { id } = order;
    const details = await patiently(stage, () => flows.inspect('order', id));
    const isNamed = details?.remaining.some(({ name }) => name === 'charge') === true;
    const [charge, first] = details?.steps ?? [];
    run.check(
      isNamed && charge?.result === receiptOf(stage, order) && listed.some((it) => it.id === id),
      'A run with remaining effects can be found, with the results that their undos need',
      () => `${id} is ${details?.status ?? 'gone'}, with ${JSON.stringify(details?.remaining)}`,
    );
    run.count('unsettled');
    if (String(first?.result).includes('dropped')) run.count('shrunk');
  }
}

async function checkIds(stage: Stage, flows: Workflows): Promise<void> {
  const { run, orders } = stage;
  const listed = await patiently(stage, () => flows.list({ workflow: 'order', limit: 1_000 }));
  const kept = new Set(listed.map(({ id }) => id));
  for (const order of orders.filter(({ id, isAccepted }) => isAccepted && !kept.has(id))) {
    if (!(await tryStart(stage, flows, order))) continue;
    const details = await patiently(stage, () => flows.inspect('order', order.id));
    run.check(details === undefined, secondStartRule, () => `${order.id} is ${details?.status}`);
    run.count('dropped');
  }
}
