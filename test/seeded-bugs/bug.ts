// What a seeded bug is: a change of the sources, and the simulated run or test that finds it.

import type { ProfileName } from '../../src/testing/simulation/plan/profiles.ts';
import type { Change } from './change.ts';

export type SeededBug = Bug & (BySeed | ByTest);

interface BySeed {
  /**
   * A seed of the profile that finds the bug. A change of the sources may move it:
   * `npm run seeded-bugs -- --write` finds another.
   */
  readonly seed: number;
  readonly test?: never;
}

interface ByTest {
  /** For a bug that few seeds reach: a file in which a deterministic test fails with it. */
  readonly test: string;
  readonly seed?: never;
}

interface Bug {
  /** Kebab-case, unique. */
  readonly id: string;
  /** What is wrong then, in one sentence. */
  readonly says: string;
  /** The profile of the simulator that finds it. */
  readonly profile: ProfileName;
  /** The model that runs in it, if any. */
  readonly model?: string;
  /**
   * Replicas are compared in its run. Other runs go without, so that a change of the comparison
   * does not move their seeds.
   */
  readonly isCompared?: boolean;
  readonly places: readonly Place[];
}

/** Where something changes. Files may be moved: the function is looked for in all sources. */
export interface Place {
  readonly function: string;
  /** Another function of the same file, where several files have a function of that name. */
  readonly beside?: string;
  readonly change: Change;
}
