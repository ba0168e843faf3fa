// The sessions that a node keeps for writes with `retry` whose callers name none.

import type { Partition } from '../../replica/index.ts';

export interface OwnSession {
  readonly session: string;
  sequence: number;
}

export interface OwnSessions {
  /** A partition has as many as it has had writes at a time. */
  readonly idle: WeakMap<Partition, OwnSession[]>;
  /** How many were made since the start. */
  count: number;
}
