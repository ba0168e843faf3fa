// The model of schedules. Every process runs one schedule that is due each second, and stops and
// starts it at random. No attempt may begin twice or early, no due time may be left out, and a run
// whose outcome was written is never repeated.

import type { Schedule, ScheduledTask, ScheduleRun } from '../../../src/recipes/index.ts';
import { timestampWallMs } from '../../../src/time/timestamp.ts';
import type { Model } from './support/model.ts';
import {
  expectFault,
  leaseMs,
  patience,
  recipeModel,
  type Worker,
} from './support/recipe-model.ts';

const counters = { started: 'runs of the task', repeated: 'runs that repeat an interrupted one' };
type Given = Parameters<ScheduledTask>[0];

export const model: Model = recipeModel(counters, (run) => {
  const overlap = run.settings.seed % 2 === 0 ? 'allow' : 'wait';
  /** The attempts that have begun, by due time. */
  const begun = new Map<number, Set<number>>();
  /** The due times whose last attempt was granted. Its answer may have been lost. */
  const exhausted = new Set<number>();
  /** The attempt whose outcome was seen in a status, by due time. */
  const ended = new Map<number, number>();
  const running = new Map<Given, Worker>();
  let logMs = 0;
  // Due times are left out or repeated when the time of the log jumps by hours.
  let isTimeSteady = true;

  function begin(given: Given): void {
    const { dueMs, attempt } = given;
    const attempts = begun.get(dueMs) ?? new Set();
    const what = (): string => `attempt ${attempt} of ${dueMs} begins at ${logMs}`;
    const isRepeated = attempts.has(attempt) || attempt > (ended.get(dueMs) ?? Infinity);
    run.check(!(isRepeated && isTimeSteady), 'A due time runs once', what);
    run.check(dueMs <= logMs, 'No run begins before its due time', what);
    const rivals = [...running].filter(
      ([other, { clock }]) =>
        (overlap === 'wait' || other.dueMs === dueMs) && !clock.isDead && other.isHeld(),
    );
    run.check(rivals.length === 0 || !given.isHeld(), 'Runs overlap only where they may', what);
    begun.set(dueMs, attempts.add(attempt));
    run.count(attempt > 1 ? 'repeated' : 'started');
  }

  function start(worker: Worker): Schedule {
    const task: ScheduledTask = async (given) => {
      begin(given);
      running.set(given, worker);
      await worker.sleep(worker.random.below(run.isOver ? 10 : 1_300));
      running.delete(given);
      given.signal.throwIfAborted();
    };
    const options = { leaseMs, overlap, missedAfterMs: 1_800_000, onError: expectFault } as const;
    return worker.recipes.schedule('schedule', '* * * * * *', task, options);
  }

  async function serve(worker: Worker): Promise<void> {
    const schedule = start(worker);
    await Promise.race([worker.over, worker.sleep(worker.random.below(8_000))]);
    await schedule.stop({ timeoutMs: 1 + worker.random.below(1_000) });
  }

  async function observe({ recipes }: Worker): Promise<void> {
    const { last } = (await recipes.scheduleStatus('schedule')) ?? {};
    if (last?.outcome === 'succeeded') ended.set(last.dueMs, last.attempt);
  }

  return {
    steps: [serve, observe],
    applied({ timestamp }, result) {
      logMs = Math.max(logMs, timestampWallMs(timestamp));
      isTimeSteady &&= Math.abs(timestampWallMs(timestamp) - run.wallMs()) < 600_000;
      const granted = result as Partial<ScheduleRun> | undefined;
      if (granted?.attempt === 3) exhausted.add(granted.dueMs ?? 0);
    },
    async finish(workers) {
      // The log's time follows the median of the wall clocks. If that was set back, later due times
      // have not come yet. The faults may also have kept every entry from being applied.
      const wallsMs = workers.map(({ clock }) => clock.wallMs()).sort((one, other) => one - other);
      const medianMs = wallsMs[(wallsMs.length - 1) >> 1] ?? logMs;
      const untilMs = Math.min(logMs || run.wallMs(), medianMs) + 2_000;
      for (const worker of workers) start(worker);
      const leftOut = (): number | undefined => {
        const dueTimes = begun.size > 0 ? [...begun.keys()] : [untilMs - (untilMs % 1_000)];
        const lastMs = Math.max(...dueTimes, untilMs);
        for (let ms = Math.min(...dueTimes); ms <= lastMs; ms += 1_000)
          if (!(begun.has(ms) || exhausted.has(ms))) return ms;
        return undefined;
      };
      const isDone = (): boolean => !isTimeSteady || leftOut() === undefined;
      for (let ms = 0; ms < patience.timeoutMs && !isDone(); ms += 100) await run.sleep(100);
      run.check(isDone(), 'Every due time runs', () => `${leftOut()} has not`);
    },
  };
});
