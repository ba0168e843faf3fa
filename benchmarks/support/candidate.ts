// What the cluster benchmark needs of anything that it measures: a release of this library, or a
// peer.

import type { Latencies } from './latencies.ts';

export interface Case {
  /** A `write` gives bytes to a machine that only counts; `taught.ts` has the third kind. */
  readonly operation: 'write' | 'read' | 'taught';
  /** Where the calls to a partition are made: at its leader, at a follower, or at all nodes. */
  readonly caller: 'leader' | 'follower' | 'all';
  /** Default 3. */
  readonly nodes?: number;
  readonly partitions: number;
  /** Further partitions, which get no calls. */
  readonly quietPartitions?: number;
  /** Bytes of an entry's data; 0 for reads. */
  readonly bytes: number;
  /** Calls under way at any time, in the whole cluster. */
  readonly inFlight: number;
  /** Makes it an open loop with this rate, in place of `inFlight`. */
  readonly duePerSecond?: number;
}

export interface Candidate {
  readonly name: string;
  /** Bounds the warm-up of a program that has little or nothing to compile. */
  readonly warmUpMsMax?: number;
  canRun(asked: Case): boolean;
  /** Starts the nodes and partitions of `asked`, with stores below `directory`. */
  start(asked: Case, directory: string): Promise<RunningCluster>;
}

/** Takes one load after another. Disposing of it ends its processes. */
export interface RunningCluster extends AsyncDisposable {
  readonly pids: readonly number[];
  readonly endpoints: readonly string[];
  startLoad(asked: Case): Promise<void>;
  /** One for each node, the leader of partition 1 first. */
  readings(): Promise<readonly Reading[]>;
  stopLoad(): Promise<void>;
  /**
   * Starts V8's profiler; the result stops it, and writes files whose paths begin with `prefix`.
   */
  profile?(prefix: string): Promise<() => Promise<void>>;
}

/**
 * What a process has done from its start to a moment of its own clock. Optional counts are not
 * known of every candidate.
 */
export interface Reading {
  readonly atMs: number;
  /** Of all threads, user and system. */
  readonly cpuMicros: number;
  /** Calls that succeeded. */
  readonly completedCount: number;
  /** Writes that reached its state machines. */
  readonly appliedCount: number;
  /** Calls that failed, by error code. */
  readonly failures: Readonly<Record<string, number>>;
  /** Only of the calls since the last reading. */
  readonly latencies: Latencies;
  readonly leaderChanges?: number;
  readonly syncCount?: number;
  readonly frameCount?: number;
  readonly messageCount?: number;
}

/** What a case is called in filters and tables. */
export function caseName({ operation, caller, partitions, bytes, inFlight }: Case): string {
  const what = operation === 'write' ? `write/${bytes}B` : operation;
  return `${what}/${caller}/${partitions}p/${inFlight}`;
}
