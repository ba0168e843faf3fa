// The model of a queue with workers, delays, attempts and unique ids. No job is lost, is done
// twice, runs in two places at once, or has more attempts than it may. None is handed out early,
// which is judged by the log, because the clocks of the nodes differ. Even seeds have few and
// long jobs instead, and check their progress (`workers/long-jobs.ts`).

import { must } from '../../../src/base/assert.ts';
import { advanceTime } from '../../../src/base/log-time.ts';
import type { CommittedEntry } from '../../../src/ports/state-machine.ts';
import { type Queue, type RunningJob, recipeMachine } from '../../../src/recipes/index.ts';
import type { Grant, WorkerExchange } from '../../../src/recipes/queues/exchange.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import { timestampWallMs } from '../../../src/time/timestamp.ts';
import type { Model } from './support/model.ts';
import { leaseMs, patience, recipeModel, type Worker } from './support/recipe-model.ts';
import { type Command, noteCommand } from './workers/ledger.ts';
import { longJobCounters, longJobParts, newStory } from './workers/long-jobs.ts';

const counters = {
  ...longJobCounters,
  again: 'jobs that ran again',
  waited: 'jobs that were handed out after a delay or back-off',
  duplicate: 'pushes that met their unique id',
};

/** What is known of the job with one value. */
interface Known {
  isPushed: boolean;
  hasSucceeded: boolean;
  lastRun?: RunningJob<number>;
  /** The other fields are according to the log. */
  attempt: number;
  isDone: boolean;
  /** The lease that took the job last. */
  token?: number;
  /** That lease was given back unused, which undoes the attempt unless it had expired before. */
  isUnused?: boolean;
  dueMs: number;
}

const attempts = 3;
const backoffMs = 150;

const hasLongJobs = (seed: number): boolean => seed % 2 === 0;

const workersModel = recipeModel(counters, (run) => {
  const time = { timeMs: 0, leadMs: 0 };
  const story = hasLongJobs(run.settings.seed) ? newStory(run) : undefined;
  const byValue: Known[] = [];
  const byId = new Map<unknown, Known>();
  /** The last exchange of each lease. */
  const turns = new Map<number, number>();
  /** The ids that the one job of the queue `unique` was given. */
  const uniqueIds = new Set<number>();
  const queueOf = ({ recipes }: Worker, name = 'jobs'): Queue<number> =>
    recipes.queue(name, { leaseMs });
  const check = (holds: boolean, rule: string, known: Known): void =>
    run.check(holds, rule, () => `job ${byValue.indexOf(known)} is ${JSON.stringify(known)}`);

  function applied(entry: CommittedEntry, result: unknown): void {
    // The log has a time from the switch on, which is its first step.
    if (entry.type !== 'command' || time.timeMs > 0)
      advanceTime(time, timestampWallMs(entry.timestamp));
    if (entry.type !== 'command') return;
    const command = recipeMachine.decode(entry) as Command;
    if (story !== undefined) {
      story.timeMs = time.timeMs;
      return noteCommand(story, command, result);
    }
    if (command.isUnused)
      for (const known of byValue) if (known.token === command.token) known.isUnused = true;
    if (command.name !== 'jobs' || result === undefined) return;
    const { timeMs } = time;
    if (command.kind === 'queue.exchange') return noteExchange(command, result as Grant, timeMs);
    const alone = { ...command, json: `${command.value}` };
    const jobs = command.jobs ?? (command.value === undefined ? [] : [alone]);
    for (const [at, { json, delayMs }] of jobs.entries()) {
      const known = must(byValue[Number(json)], 'it was pushed');
      check(![...byId.values()].includes(known), 'A push adds one job', known);
      byId.set([result].flat()[at], known);
      if (delayMs !== undefined) known.dueMs = timeMs + delayMs;
    }
  }

  function noteExchange(asked: WorkerExchange, grant: Grant, timeMs: number): void {
    const { turn, done, failed, unstarted = [] } = asked;
    if (turn <= (turns.get(grant.token) ?? -1)) return;
    turns.set(grant.token, turn);
    const knownOf = (id: number): Known => must(byId.get(id), 'the job was pushed');
    for (const known of done.map(knownOf)) {
      check(known.hasSucceeded && !known.isDone, 'A job is done once, after it succeeded', known);
      known.isDone = true;
      run.count('done');
    }
    for (const known of failed.map(([id]) => knownOf(id)))
      known.dueMs = timeMs + backoffMs * 2 ** (known.attempt - 1);
    for (const known of unstarted.map(knownOf)) known.attempt -= 1;
    for (const [id, attempt] of JSON.parse(grant.jobs) as [number, number][]) {
      const known = knownOf(id);
      if (known.isUnused && attempt === known.attempt) known.attempt -= 1;
      Object.assign(known, { token: grant.token, isUnused: false });
      check(!known.isDone, 'A job that is done is not handed out', known);
      check(++known.attempt <= attempts, 'A job has no more attempts than it may', known);
      check(timeMs >= known.dueMs, 'No job is early', known);
      if (known.dueMs > 0) run.count('waited');
    }
  }

  async function produce(worker: Worker): Promise<void> {
    const pushing = Array.from({ length: 1 + worker.random.below(4) }, async () => {
      const known = { isPushed: false, hasSucceeded: false, attempt: 0, isDone: false, dueMs: 0 };
      const delayMs = worker.random.below(3) === 0 ? 700 : undefined;
      await queueOf(worker).push(byValue.push(known) - 1, { delayMs });
      known.isPushed = true;
    });
    await Promise.all([...pushing, worker.sleep(200)]);
  }

  async function pushUnique(worker: Worker): Promise<void> {
    const id = await queueOf(worker, 'unique').push(0, { uniqueId: 'one' });
    if (uniqueIds.has(id)) run.count('duplicate');
    const what = (): string => `the ids are ${[...uniqueIds].join(', ')}`;
    run.check(uniqueIds.add(id).size === 1, 'A queue has one job with a unique id', what);
    await worker.sleep(1_000);
  }

  async function handle(job: RunningJob<number>, sleep: Worker['sleep']): Promise<void> {
    const known = must(byValue[job.value], 'it was pushed');
    const { attempt = 0, token = 0 } = known.lastRun ?? {};
    check(job.attempt > attempt && job.token > token, 'Attempts and tokens only rise', known);
    known.lastRun = job;
    if (job.attempt > 1) run.count('again');
    await sleep(oneOf(run.random, [0, 0, 20, leaseMs]));
    check(!job.isHeld() || known.lastRun === job, 'A job has one holder at a time', known);
    if (job.value % 5 === 0 || run.random.below(6) === 0) throw new Error('failed');
    known.hasSucceeded = true;
  }

  function work(worker: Worker, sleep: Worker['sleep'], concurrency: number) {
    const options = { concurrency, attempts, backoffMs, onError() {} };
    return queueOf(worker).work((job) => handle(job, sleep), options);
  }

  async function workAWhile(worker: Worker): Promise<void> {
    const working = work(worker, (ms) => worker.sleep(ms), oneOf(worker.random, [1, 3, 20]));
    await worker.sleep(worker.random.below(3_000));
    await working.stop({ timeoutMs: oneOf(worker.random, [10, 1_000]) });
  }

  if (story !== undefined) return { ...longJobParts(story), applied };
  return {
    steps: [produce, pushUnique, workAWhile],
    applied,
    async finish([worker]) {
      const queue = queueOf(worker);
      const working = work(worker, (ms) => worker.sleep(ms), 20);
      // The time of the log may stand still for a minute after a clock was corrected.
      for (let ms = 0; ms < 100_000; ms += 250) {
        const { ready, taken, delayed } = await queue.counts(patience);
        if (ready + taken + delayed === 0) break;
        await run.sleep(250);
      }
      await working.stop();
      const failed = await queue.failed({ ...patience, limit: 1_000 });
      for (const [value, known] of byValue.entries()) {
        const isFailed = failed.some((job) => job.value === value);
        if (isFailed) run.count('failed');
        check(!isFailed || known.attempt === attempts, 'A job has all its attempts', known);
        check(!known.isPushed || known.isDone !== isFailed, 'A job is done, or has failed', known);
      }
    },
  };
});

export const model: Model = {
  ...workersModel,
  cluster: (random, profile, seed) => ({
    ...workersModel.cluster?.(random, profile, seed),
    // These seeds spend most of their time in the last check.
    ...(hasLongJobs(seed) && { nodes: 3, durationMs: 10_000 }),
  }),
};
