// What the benchmark `named-logs` asks its processes.

import type { RetentionLimits, StartOptions } from '../../src/index.ts';

/** Callers write to the partitions in turn, until `ms` or `count` is reached, or `stopWrites`. */
export interface Load {
  readonly partitionIds: readonly number[];
  readonly inFlight: number;
  readonly bytes: number;
  readonly retry: boolean;
  /** Entries in each write. */
  readonly batch?: number;
  readonly pauseMs?: number;
  readonly ms?: number;
  readonly count?: number;
}

interface Asked<Request, Reply = undefined> {
  readonly request: Request;
  readonly reply: Reply;
}

export interface LogRequests {
  open: Asked<StartOptions>;
  create: Asked<{ readonly names: readonly string[]; readonly keep: RetentionLimits }, number[]>;
  lead: Asked<number>;
  write: Asked<Load, { count: number; longestMs: number }>;
  stopWrites: Asked<undefined>;
  /** Waits until this node's own replicas have all that is committed. */
  catchUp: Asked<readonly number[]>;
  find: Asked<{ readonly partitionId: number; readonly timeMs: number }>;
  keptBytes: Asked<number, number>;
  /** Since the start of the process. */
  usage: Asked<undefined, { cpuMs: number; readBytes: number; writtenBytes: number }>;
  /** `usedBytes` are the heap and the buffers, after a collection. */
  memory: Asked<undefined, { residentBytes: number; usedBytes: number }>;
}
