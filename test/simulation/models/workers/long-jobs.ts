// The seeds of the model `workers` in which jobs last several leases. Their workers are stopped and
// killed again and again, also by jobs. In the healed cluster no place may then stay free while a
// job is due, unless the rule for suspects (`ledger.ts`) keeps it free.

import { must } from '../../../../src/base/assert.ts';
import type { QueueWorker, RunningJob } from '../../../../src/recipes/index.ts';
import { oneOf } from '../../../../src/testing/simulation/plan/options.ts';
import type { ModelRun } from '../support/model.ts';
import {
  expectFault,
  leaseMs,
  patience,
  type RecipeParts,
  type Worker,
} from '../support/recipe-model.ts';
import {
  checkJob,
  dueJobOf,
  type Ledger,
  type LongJob,
  ledgerCounters,
  queueName,
} from './ledger.ts';
import { WorkerProcess } from './worker-process.ts';

export const longJobCounters = {
  done: 'jobs that were done',
  failed: 'jobs that failed permanently',
  killed: 'workers that a job has killed',
  ...ledgerCounters,
} as const;

export interface Story extends Ledger {
  readonly run: ModelRun<keyof typeof longJobCounters>;
  /** When the jobs of this seed that kill their workers do so. Empty if there are none. */
  readonly killsAfterMs: readonly number[];
  /** From now on, jobs take no time. */
  isHurried: boolean;
}

interface Deployment {
  readonly process: WorkerProcess;
  readonly working: QueueWorker;
  readonly placeCount: number;
  readonly running: Set<LongJob>;
  /** Since when a place is free although a job is due: in true time, and by the log. */
  idleSince?: { readonly nowMs: number; readonly timeMs: number } | undefined;
}

/** Covers the switch to the version that lets suspects share a lease, and their delay. */
const idleMsMax = 5_000;
/** The jobs of the last check take this long, so that a free place stays free. */
const lastJobMs = 8_000;
const watchedMs = 25_000;
const openCountMax = 12;

export function newStory(run: Story['run']): Story {
  return {
    run,
    attempts: oneOf(run.random, [3, 10, 10]),
    killsAfterMs: oneOf(run.random, [[], [], [0], [1_500], [0, 300, 2_500]]),
    jobs: [],
    byId: new Map(),
    leases: new Map(),
    timeMs: 0,
    isHurried: false,
  };
}

export function longJobParts(story: Story): RecipeParts {
  async function produce(worker: Worker): Promise<void> {
    if (story.jobs.filter(isOpen).length >= openCountMax) return;
    await push(story, worker, oneOf(worker.random, [3, 5, 10]) * leaseMs);
    await worker.sleep(500);
  }

  async function workAWhile(worker: Worker): Promise<void> {
    const deployment = deploy(story, worker);
    const ends = [worker.sleep(worker.random.below(4_000)), deployment.process.end, worker.over];
    await Promise.race(ends);
    await retire(story, deployment);
  }

  return { steps: [produce, workAWhile], finish: (workers) => finish(story, workers) };
}

async function push(story: Story, { recipes, random }: Worker, durationMs: number): Promise<void> {
  const isKiller = story.killsAfterMs.length > 0 && random.below(8) === 0;
  const value = story.jobs.length;
  story.jobs.push({
    value,
    durationMs,
    killsAfterMs: isKiller ? oneOf(random, story.killsAfterMs) : undefined,
    ...{ status: 'unknown', attempt: 0, lostCount: 0, takenAtMs: 0, lease: undefined, costs: {} },
  });
  await recipes.queue(queueName).push(value);
}

function deploy(story: Story, host: Worker, placeCounts = [1, 4, 12]): Deployment {
  const process = new WorkerProcess(host);
  const placeCount = oneOf(host.random, placeCounts);
  const running = new Set<LongJob>();

  async function handle({ value, isHeld }: RunningJob<number>): Promise<void> {
    const job = must(story.jobs[value], 'it was pushed');
    const { lease, killsAfterMs, durationMs } = job;
    running.add(job);
    for (let ms = 0; ms < (killsAfterMs ?? durationMs) && !story.isHurried; ms += 100)
      await process.sleep(100);
    if (killsAfterMs !== undefined) {
      // A handler that outlasts its lease would hit jobs of which the queue cannot suspect it.
      if (isHeld() && !process.isDead && lease !== undefined) {
        lease.killer = value;
        story.run.count('killed');
        process.kill();
      }
      if (process.isDead) await new Promise(() => {});
    }
    running.delete(job);
  }

  const options = { concurrency: placeCount, attempts: story.attempts, onError() {} };
  const working = process.recipes.queue<number>(queueName, { leaseMs }).work(handle, options);
  return { process, working, placeCount, running };
}

/** Kills the process, often after a stop that has given up on its handlers. */
async function retire({ run }: Story, { process, working }: Deployment): Promise<void> {
  const timeoutMs = oneOf(run.random, [10, 300]);
  if (run.random.below(2) === 0) await Promise.race([working.stop({ timeoutMs }), process.end]);
  process.kill();
}

async function finish(story: Story, hosts: readonly [Worker, ...Worker[]]): Promise<void> {
  const { run, jobs } = story;
  const { random } = run;
  const [host] = hosts;
  const deploySomewhere = (): Deployment => deploy(story, oneOf(random, hosts), [4, 12, 12, 20]);
  for (let count = oneOf(random, [4, 12]); count > 0; count--) await push(story, host, lastJobMs);
  for (let count = random.below(5); count > 0; count--) {
    const deployment = deploySomewhere();
    await run.sleep(oneOf(random, [500, 2_500]));
    await retire(story, deployment);
    await run.sleep(2 * leaseMs);
  }

  let deployments = Array.from({ length: oneOf(random, [1, 1, 2]) }, deploySomewhere);
  // The time of the log may stand still for a minute after a clock was corrected.
  for (let ms = 0; ms < 75_000 && jobs.some(isOpen); ms += 250) {
    story.isHurried = ms >= watchedMs;
    // The log has a time only while it gets entries.
    void host.recipes.queue('unique').push(0, { uniqueId: 'one' }).catch(expectFault);
    await run.sleep(250);
    deployments = deployments.map((each) => (each.process.isDead ? deploySomewhere() : each));
    if (!story.isHurried) for (const deployment of deployments) checkPlaces(story, deployment);
  }
  for (const { process } of deployments) process.kill();

  const failed = await host.recipes.queue(queueName).failed({ ...patience, limit: 1_000 });
  for (const job of jobs) {
    const isFailed = failed.some(({ value }) => value === job.value);
    const holds = !isOpen(job) && isFailed === (job.status === 'failed');
    checkJob(story, holds, 'A long job is done, or has failed after all its attempts', job);
    if (job.status !== 'unknown') run.count(isFailed ? 'failed' : 'done');
  }
}

function checkPlaces(story: Story, deployment: Deployment): void {
  const { run, timeMs } = story;
  const { running, placeCount } = deployment;
  const due = running.size < placeCount ? dueJobOf(story, [...running], placeCount) : undefined;
  const since = due && (deployment.idleSince ?? { nowMs: run.nowMs(), timeMs });
  deployment.idleSince = since;
  if (due === undefined || since === undefined) return;
  const textOf = ({ value, attempt, lostCount }: LongJob): string =>
    `${value} (${attempt} of ${story.attempts} attempts, ${lostCount} lost)`;
  run.check(
    Math.min(run.nowMs() - since.nowMs, timeMs - since.timeMs) <= idleMsMax,
    'No place of a worker stays free while a job is due',
    () => `job ${textOf(due)} waits; ${placeCount} places hold [${[...running].map(textOf)}]`,
  );
}

function isOpen({ status }: LongJob): boolean {
  return status === 'waiting' || status === 'taken';
}
