// The process of a queue's worker. It runs beside a node, and shares that node's pauses and its
// death. Besides, it can die while the cluster stays healthy.

import { sleep } from '../../../../src/base/sleep.ts';
import type { KommanderNode } from '../../../../src/index.ts';
import { openRecipes, type Recipes } from '../../../../src/recipes/index.ts';
import {
  type ProcessClock,
  processClock,
} from '../../../../src/testing/simulation/platform/process-clock.ts';
import type { ModelProcess } from '../support/model.ts';

export class WorkerProcess {
  readonly recipes: Recipes;
  readonly #clock: ProcessClock;
  readonly #death = Promise.withResolvers<void>();

  constructor(host: ModelProcess) {
    const clock = processClock({ time: host.clock, onActivity() {}, wallOffsetMs: 0, rate: 1 });
    this.#clock = clock;
    const partition = (...given: Parameters<KommanderNode['partition']>): object => {
      const real = host.node.partition(...given);
      const replicate = (...write: Parameters<typeof real.replicate>) =>
        clock.isDead ? new Promise(() => {}) : real.replicate(...write);
      return replacing(real, { replicate });
    };
    this.recipes = openRecipes(replacing(host.node, { partition }), { clock });
    void host.end.then(() => this.kill());
  }

  get isDead(): boolean {
    return this.#clock.isDead;
  }

  /** Resolves when the process is dead. */
  get end(): Promise<void> {
    return this.#death.promise;
  }

  /** Waits for ever after the death. */
  sleep(ms: number): Promise<void> {
    return sleep(this.#clock, ms);
  }

  kill(): void {
    this.#clock.kill();
    this.#death.resolve();
  }
}

function replacing<Target extends object>(target: Target, methods: object): Target {
  return new Proxy({} as Target, {
    get(_, name) {
      const value: unknown = Reflect.get(Object.hasOwn(methods, name) ? methods : target, name);
      return typeof value === 'function' ? (value.bind(target) as unknown) : value;
    },
  });
}
