// The model of the leader task. One run of the task must end before the next begins. Only a run
// whose process was paused may overlap, and it must have the lower token. In the healed cluster the
// task must run again, and a batch that keeps its node busy must come to its end.

import { openRecipes } from '../../../src/recipes/index.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import type { Model, ModelRun } from './support/model.ts';
import {
  expectFault,
  leaseMs,
  patience,
  recipeModel,
  type Worker,
} from './support/recipe-model.ts';

const counters = {
  started: 'runs of the task',
  moved: 'runs on another node than the last',
  batch: 'batches that kept their node busy, and ended',
};
const stepMs = 10;
/** A batch blocks its process in slices, each of which makes a loop count as busy. */
const batch = { sliceMs: 250, workMs: 6_000, pausesMs: [0, 3_000, 12_000], endMs: 60_000 };
/**
 * A busy leader gets one tick per slice. So the election timeout must last several slices, and have
 * so few ticks that the leader does not thin out its heartbeats (`sending/pacing.ts`).
 */
const batchSettings = { tickMs: 100, electionTicks: 9, heartbeatTicks: 1 };

interface TaskRun {
  readonly worker: Worker;
  readonly token: number;
  steppedAtMs: number;
  hasStalled: boolean;
}

const taskModel = recipeModel(counters, (run) => {
  const running = new Set<TaskRun>();
  let last: TaskRun | undefined;
  const hasStalled = (task: TaskRun): boolean =>
    task.hasStalled || run.nowMs() - task.steppedAtMs > 1.2 * stepMs;

  function begin(task: TaskRun): void {
    const other = [...running].find((each) => !each.worker.clock.isDead && !hasStalled(each));
    run.check(
      other === undefined && task.token > (last?.token ?? 0),
      'A leader task is stopped before another starts, with a higher token',
      () => `token ${task.token} starts after ${last?.token}; still running: ${other?.token}`,
    );
    run.count('started');
    if (last !== undefined && last.worker.node.nodeId !== task.worker.node.nodeId)
      run.count('moved');
    running.add(task);
    last = task;
  }

  const start = (worker: Worker) =>
    worker.recipes.leaderTask(
      'task',
      async ({ token, signal }) => {
        const task = { worker, token, steppedAtMs: run.nowMs(), hasStalled: false };
        begin(task);
        // The task uses nearly all the time that it is allowed for stopping.
        for (let restMs = leaseMs / 5; restMs > 0; restMs -= signal.aborted ? stepMs : 0) {
          await worker.sleep(stepMs);
          task.hasStalled = hasStalled(task);
          task.steppedAtMs = run.nowMs();
        }
        running.delete(task);
      },
      { leaseMs, onError: expectFault },
    );

  async function step(worker: Worker): Promise<void> {
    const task = start(worker);
    await Promise.race([worker.over, worker.sleep(worker.random.below(8_000))]);
    await task.stop();
  }

  return {
    steps: [step],
    async finish(workers) {
      const tasks = workers.map(start);
      const isRunning = (): boolean => tasks.some((task) => task.isRunning);
      for (let ms = 0; ms < patience.timeoutMs && !isRunning(); ms += 50) await run.sleep(50);
      run.check(isRunning(), 'A healed cluster runs its leader task', () => 'no node does');
      await Promise.all(tasks.map((task) => task.stop()));
      if (run.settings.nodeSettings.tickMs === batchSettings.tickMs) await checkBatch(run, workers);
    },
  };
});

export const model: Model = {
  ...taskModel,
  cluster: (random, profile, seed) => ({
    ...taskModel.cluster?.(random, profile, seed),
    ...(random.below(2) === 0 && { settings: batchSettings }),
  }),
};

/** The load begins after a pause, so a node cannot tell that it has come with the leadership. */
async function checkBatch(run: ModelRun<'batch'>, workers: readonly Worker[]): Promise<void> {
  const pauseMs = oneOf(run.random, batch.pausesMs);
  const abortedOn: string[] = [];
  let hasEnded = false;

  async function work(worker: Worker, signal: AbortSignal): Promise<void> {
    for (let ms = 0; ms < pauseMs && !signal.aborted; ms += 100) await worker.sleep(100);
    if (signal.aborted || hasEnded) return;
    for (let ms = 0; ms < batch.workMs && !signal.aborted; ms += batch.sliceMs)
      await worker.spend(batch.sliceMs);
    if (signal.aborted) abortedOn.push(worker.node.nodeId);
    else hasEnded = true;
  }

  // The wall clock of `worker.recipes` jumps, at which a holder may give up its lease.
  const opened = workers.map((worker) => {
    const recipes = openRecipes(worker.node, { clock: worker.clock });
    recipes.leaderTask('batch', ({ signal }) => work(worker, signal), { onError: expectFault });
    return recipes;
  });
  for (let ms = 0; ms < batch.endMs && !hasEnded; ms += 250) await run.sleep(250);
  const what = (): string => `after a pause of ${pauseMs} ms, it was aborted on [${abortedOn}]`;
  run.check(hasEnded, 'In a healed cluster, a leader task whose work takes time ends', what);
  run.check(abortedOn.length === 0, 'The load of a leader task does not move it', what);
  run.count('batch');
  await Promise.all(opened.map((recipes) => recipes.close()));
}
