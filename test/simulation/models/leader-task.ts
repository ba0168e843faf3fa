// The model of the leader task. One run of the task must end before the next begins. Only a run
// whose process was paused may overlap, and it must have the lower token. In the healed cluster the
// task must run again.

import type { Model } from './support/model.ts';
import {
  expectFault,
  leaseMs,
  patience,
  recipeModel,
  type Worker,
} from './support/recipe-model.ts';

const counters = { started: 'runs of the task', moved: 'runs on another node than the last' };
const stepMs = 10;

interface TaskRun {
  readonly worker: Worker;
  readonly token: number;
  steppedAtMs: number;
  hasStalled: boolean;
}

export const model: Model = recipeModel(counters, (run) => {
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
    },
  };
});
