// The part of the page's state that concerns queues, schedules and locks.

import type { JobState } from '../recipes/queues/types.ts';
import type { Overview } from '../recipes/watching/overview.ts';

export interface RecipesState {
  readonly prefix: string;
  readonly overview?: Overview | undefined;
  /** Why `overview` is not current. */
  readonly error?: string | undefined;
  /** The node has no routes for recipes. */
  readonly isAbsent?: true;
  readonly panel?: JobPanel | undefined;
}

/** The open panel of one queue. */
export interface JobPanel {
  readonly name: string;
  readonly shown: JobState;
  readonly offset: number;
  /** An id or a unique id, whose job is shown in place of the list. */
  readonly sought: string;
}
