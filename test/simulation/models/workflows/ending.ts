// The end of a simulated run, in the healed cluster: steps that still hang must be visible, every
// run must end once they answer, and the ledger must be right. It must be right again after an
// operator has repaired everything, and retried every run that has failed.

import { standstillMsMax } from '../../../../src/base/log-time.ts';
import type { RunDetails, RunSummary, Workflows } from '../../../../src/workflows/index.ts';
import { type ModelClient, type ModelProcess, within } from '../support/model.ts';
import { answerOf } from '../support/model-run.ts';
import { audit } from './audit.ts';
import { awaitsDeployment } from './observer.ts';
import { cancel, flowsOn, retry } from './operators.ts';
import {
  type Attempt,
  expect,
  keyOf,
  lastingRules,
  type Order,
  orderWith,
  type RunName,
} from './orders.ts';
import { leaseMs } from './worker-process.ts';
import type { Crew } from './workers.ts';

/**
 * Milliseconds in which all runs must end, and those that are retried end again. Timers may stand
 * still for a minute after a clock was corrected. The simulator waits a little longer than this.
 */
const restMsMax = standstillMsMax + 35_000;
/** Milliseconds after which a step that runs must be visible, and a lost race must be over. */
const noticeMs = 3_000;
const pollMs = 250;

interface Desk {
  readonly crew: Crew;
  readonly client: Pick<ModelClient, 'call'>;
  /** When all runs must have ended. */
  readonly endMs: number;
  /** Repeats a query until it has an answer. */
  read<Value>(query: (flows: Workflows) => Promise<Value>): Promise<Value>;
}

export async function finish(crew: Crew, processes: readonly ModelProcess[]): Promise<void> {
  const { scene } = crew;
  const desk = deskOf(crew, processes);
  await checkHanging(desk);
  scene.isReleased = true;
  await auditAll(desk, scene.orders);
  for (const order of scene.orders) order.isRepaired = true;
  const failed = await desk.read((flows) => flows.list({ status: 'failed', limit: 1_000 }));
  const retried = await retryAll(desk, scene.run.random.below(2) ? failed : failed.toReversed());
  await auditAll(desk, retried);
  for (const { status } of await inspectAll(
    desk,
    retried.map(({ root }) => root),
  ))
    if (status === 'completed') scene.run.count('completedAfterRetry');
  for (const counts of await desk.read((flows) => flows.counts()))
    for (const status of ['completed', 'failed', 'cancelled'] as const)
      for (let count = 0; count < counts[status]; count++) scene.run.count(status);
  for (const worker of crew.workers.values()) worker.kill();
}

function deskOf(crew: Crew, processes: readonly ModelProcess[]): Desk {
  let turn = 0;
  const call: ModelClient['call'] = async (work) => {
    const process = processes[turn % processes.length] as ModelProcess;
    const answer = await within(process, () => answerOf(() => work(process)));
    if (answer?.kind !== 'done') turn += 1;
    return answer ?? { kind: 'lost' };
  };
  return {
    crew,
    client: { call },
    endMs: crew.scene.run.nowMs() + restMsMax,
    async read(query) {
      for (;;) {
        const answer = await call((process) => query(flowsOn(crew, process)));
        if (answer.kind === 'done') return answer.value;
        await crew.scene.run.sleep(pollMs);
      }
    },
  };
}

async function inspectAll(desk: Desk, names: Iterable<RunName>): Promise<RunDetails[]> {
  const all = Array.from(names, ({ workflow, id }) =>
    desk.read((flows) => flows.inspect(workflow, id)),
  );
  return (await Promise.all(all)).filter((details) => details !== undefined);
}

function attemptsOf({ workers }: Crew): Attempt[] {
  return [...workers.values()].flatMap(({ attempts }) => [...attempts]);
}

async function checkHanging(desk: Desk): Promise<void> {
  const { scene } = desk.crew;
  const { run } = scene;
  const earlier = attemptsOf(desk.crew);
  if (earlier.length === 0) return;
  // A worker may stay paused or cut off for a while after the faults have ended.
  await run.sleep(2.5 * leaseMs + noticeMs);
  for (const attempt of earlier) {
    const { order, member, name, signal } = attempt;
    const runs = await inspectAll(desk, [member]);
    if (signal.aborted || !attemptsOf(desk.crew).includes(attempt)) continue;
    run.count('hangingSeen');
    expect(scene, order, 'A step that hangs is visible', {
      holds: runs[0]?.steps.some((step) => step.name === name) === true,
      what: `${name} runs since ${attempt.sinceMs}`,
      runs,
    });
    // A cancellation may have come before the end was written. Then the undos wait for the step.
    if (runs[0]?.isStopping) continue;
    expect(scene, order, 'A step that has lost a race does not hold its run', {
      holds: run.nowMs() - (attempt.returnedMs() ?? Infinity) < noticeMs,
      what: `the function has returned at ${attempt.returnedMs()}, and ${name} is not aborted`,
      runs,
    });
  }
}

async function retryAll({ crew, client }: Desk, runs: readonly RunSummary[]): Promise<Order[]> {
  const retried = new Set<Order>();
  const all = runs.map(async (name) => {
    const order = orderWith(crew.scene, name);
    if (order === undefined) return;
    retried.add(order);
    // No code can help a run for which the rules have no answer.
    const isHopeless =
      name.status === 'stuck' &&
      !awaitsDeployment.test(name.error ?? '') &&
      !/fallen silent/.test(name.error ?? '');
    await (isHopeless ? cancel : retry)(crew, client, { order, name });
  });
  await Promise.all(all);
  return [...retried];
}

async function auditAll(desk: Desk, orders: readonly Order[]): Promise<void> {
  if (!(await comeToRest(desk))) return;
  const all = orders.map(async (order) => {
    const runs = await inspectAll(desk, order.runs.values());
    audit(desk.crew.scene, order, new Map(runs.map((details) => [keyOf(details), details])));
  });
  await Promise.all(all);
}

/** @returns whether all runs and attempts have ended, and stayed so while messages could arrive */
async function comeToRest(desk: Desk): Promise<boolean> {
  const { scene } = desk.crew;
  const { run } = scene;
  for (let quietCount = 0, pollCount = 0; run.nowMs() < desk.endMs; await run.sleep(pollMs)) {
    const counts = await desk.read((flows) => flows.counts());
    const isBusy = counts.some((it) => it.ready + it.running + it.waiting + it.stuck > 0);
    quietCount = isBusy || attemptsOf(desk.crew).length > 0 ? 0 : quietCount + 1;
    if (quietCount === 4) return true;
    if (++pollCount % 8 === 0 && counts.some(({ stuck }) => stuck > 0))
      await retryAll(desk, await desk.read((flows) => flows.list({ status: 'stuck' })));
  }
  for (const order of scene.orders) {
    const runs = await inspectAll(desk, order.runs.values());
    const open = runs.find(isOpen);
    const what = `${open && keyOf(open)} is ${open?.status}`;
    expect(scene, order, lastingRules.ends, { holds: open === undefined, what, runs });
  }
  const all = await desk.read((flows) => flows.list({ limit: 1_000 }));
  const left = [all.filter(isOpen), attemptsOf(desk.crew).map(({ name }) => name)];
  run.check(false, lastingRules.ends, () => `these are left: ${JSON.stringify(left)}`);
  return false;
}

function isOpen({ status }: RunSummary): boolean {
  return status !== 'completed' && status !== 'failed' && status !== 'cancelled';
}
