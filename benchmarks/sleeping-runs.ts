// How long do workflows pause while very many runs sleep, and what do runs and ids cost? One
// durable node with the default options gets runs that take a step and then sleep for a month. Four
// callers write all the time. It prints their longest wait, and the most CPU time that the thread
// has spent between two answers, which other programs on the machine do not lengthen. Expected:
// under 2 s for a million runs, and under 100 MB for a million ids.
//
//   npm run bench -- sleeping-runs [--runs 100000] [--ids 0]

import process from 'node:process';
import { setTimeout } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { type KommanderNode, openNode } from '../src/index.ts';
import {
  defineWorkflow,
  openWorkflows,
  type Workflows,
  workflowMachine,
} from '../src/workflows/index.ts';
import { reportUsage } from './support/arguments.ts';
import { describeMachine } from './support/machine-load.ts';
import { withStoreRoot } from './support/store-root.ts';

const { values: options } = parseArgs({
  options: {
    runs: { type: 'string', default: '100000' },
    ids: { type: 'string', default: '0' },
  },
});
const [runCount, idCount] = [Number(options.runs), Number(options.ids)];
const inFlight = 256;
const callerCount = 4;
/** The default of `trailingEntries`. */
const trailingCount = 4_096;
const limits = { timeoutMs: 600_000 };

const trial = defineWorkflow('trial', async (flow, { user }: { user: string }) => {
  await flow.step('welcome', () => user.length);
  await flow.sleep('trial', '30d');
});
const order = defineWorkflow('order', async (_flow, at: number) => ({ invoice: `invoice-${at}` }));

async function main(root: string): Promise<void> {
  console.log(describeMachine(root));
  const machines = { workflows: workflowMachine };
  await using node = await openNode({ data: root, machines, logger: () => {} });
  await using workflows = openWorkflows(node);
  const during = (name: string, work: () => Promise<unknown>) => report(workflows, name, work);
  workflows.work([trial, order], { concurrency: inFlight });
  if (idCount > 0) {
    const finish = (at: number) => workflows.run(order, at, { id: `order-${at}` });
    // Only the runs beyond those that are kept whole add to the memory of ids.
    const keptCount = 70_000;
    await repeat(keptCount, (at) => finish(idCount + at));
    const beforeBytes = await heapBytes();
    await during(`${idCount} runs finish`, () => repeat(idCount, finish));
    console.log(`  ${(((await heapBytes()) - beforeBytes) / idCount).toFixed(0)} bytes per id`);
  }
  if (runCount === 0) return;
  const beforeBytes = await heapBytes();
  await during(`${runCount} runs fall asleep`, async () => {
    await repeat(runCount, (at) => workflows.start(trial, { user: `user-${at}` }));
    while ((await workflows.counts()).some(({ ready, running }) => ready + running > 0))
      await setTimeout(100);
  });
  console.log(`  ${(((await heapBytes()) - beforeBytes) / runCount).toFixed(0)} bytes per run`);
  await during('a checkpoint', () => checkpoint(node));
  await during('a list', () => workflows.list());
  await during('a new worker', async () => {
    workflows.work([trial]);
    await setTimeout(5_000);
  });
}

async function repeat(count: number, call: (at: number) => Promise<unknown>): Promise<void> {
  let next = 0;
  const caller = async (): Promise<void> => {
    while (next < count) await call(next++);
  };
  await Promise.all(Array.from({ length: inFlight }, caller));
}

/** Ends when the snapshot is stored, which lets the log be compacted. */
async function checkpoint(node: KommanderNode): Promise<void> {
  const partitionId = node.partitionOf('', workflowMachine);
  const status = () => node.status().partitions.find((each) => each.partitionId === partitionId);
  const { index } = await node.checkpoint(partitionId, limits);
  while ((status()?.compactedIndex ?? 0) < index - trailingCount) await setTimeout(100);
}

async function report(
  workflows: Workflows,
  name: string,
  work: () => Promise<unknown>,
): Promise<void> {
  let [waitMs, gapCpuMs, answeredCpuMs] = [0, 0, cpuMs()];
  let isWorking = true;
  const write = async (): Promise<void> => {
    while (isWorking) {
      const calledMs = performance.now();
      // The refusal is a write too. A call that has timed out has only waited longer.
      await workflows.cancel(trial, 'none').catch(() => {});
      waitMs = Math.max(waitMs, performance.now() - calledMs);
      gapCpuMs = Math.max(gapCpuMs, cpuMs() - answeredCpuMs);
      answeredCpuMs = cpuMs();
      await setTimeout(10);
    }
  };
  const beganMs = performance.now();
  const callers = Array.from({ length: callerCount }, write);
  await work().finally(() => (isWorking = false));
  await Promise.all(callers);
  const seconds = ((performance.now() - beganMs) / 1_000).toFixed(1);
  console.log(
    `${name}, ${seconds} s: longest write ${waitMs.toFixed(0)} ms, CPU of gap ${gapCpuMs.toFixed(0)} ms`,
  );
}

function cpuMs(): number {
  const { user, system } = process.threadCpuUsage();
  return (user + system) / 1_000;
}

/** What is alive, after the events of the runs have left the journal. */
async function heapBytes(): Promise<number> {
  setFlagsFromString('--expose-gc');
  await setTimeout(6_000);
  (runInNewContext('gc') as () => void)();
  return process.memoryUsage().heapUsed;
}

await withStoreRoot('sleeping-runs', main).catch(reportUsage);
