// What the models of the recipes share: every process opens the real recipes with its own clock,
// and works with them.

import { isKommanderError } from '../../../../src/base/errors.ts';
import type { StateMachine } from '../../../../src/ports/state-machine.ts';
import { openRecipes, type Recipes, recipeMachine } from '../../../../src/recipes/index.ts';
import type { Model, ModelParts, ModelProcess, ModelRun } from './model.ts';

export interface Worker extends ModelProcess {
  readonly recipes: Recipes;
}

export interface RecipeParts extends Pick<ModelParts<StateMachine>, 'applied'> {
  /** Every process repeats each step, with pauses, until the faults end and the recipes close. */
  readonly steps: readonly ((worker: Worker) => Promise<unknown>)[];
  /** The last check, with recipes that are opened again. */
  finish(workers: readonly [Worker, ...Worker[]]): Promise<void>;
}

/** Short enough to expire in many faults. */
export const leaseMs = 400;
/** Milliseconds between two jumps of the recipes' wall clock, forward and back in turn. */
const jumpGapMs = 1_300;
/** For calls of the last check, which the healed cluster must answer. */
export const patience = { timeoutMs: 30_000 } as const;

export function recipeModel<Counter extends string>(
  counters: Readonly<Record<Counter, string>>,
  begin: (run: ModelRun<Counter>) => RecipeParts,
): Model {
  return {
    profiles: ['pauses', 'swarm', 'snapshots'],
    counters,
    cluster: () => ({ partitions: 1, machines: 'inMemory' }),
    begin(run) {
      const parts = begin(run);
      return {
        stateMachine: recipeMachine,
        applied: (entry, result) => parts.applied?.(entry, result),
        async actor(process) {
          if (run.isOver) return;
          const worker = workerOf(process);
          const working = parts.steps.map(async (step) => {
            while (!run.isOver) {
              await step(worker).catch(expectFault);
              await process.sleep(1 + process.random.below(200));
            }
          });
          await Promise.all([...working, process.over.then(() => worker.recipes.close())]);
        },
        async finish(processes) {
          const workers = processes.map(workerOf) as [Worker, ...Worker[]];
          await parts.finish(workers);
          await Promise.all(workers.map(({ recipes }) => recipes.close()));
        },
      };
    },
  };
}

function workerOf(process: ModelProcess): Worker {
  // The clock jumps of the profiles are too rare to prove that no wall clock makes a lease expire.
  // A holder may still give up its own lease.
  const phaseMs = process.random.below(2 * jumpGapMs);
  const isAhead = (): boolean =>
    (process.clock.monotonicMs() + phaseMs) % (2 * jumpGapMs) >= jumpGapMs;
  const wallMs = (): number => process.clock.wallMs() + (isAhead() ? 3_600_000 : 0);
  const clock = { ...process.clock, wallMs };
  return { ...process, recipes: openRecipes(process.node, { clock }) };
}

const mistakes: ReadonlySet<string> = new Set([
  'INVALID_ARGUMENT',
  'COMMAND_FAILED',
  'REQUEST_REFUSED',
  'STATE_FULL',
  'REVISION_GONE',
]);

/** Throws an error that no fault explains. */
export function expectFault(error: unknown): void {
  if (!isKommanderError(error) || mistakes.has(error.code)) throw error;
}
