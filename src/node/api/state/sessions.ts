// A session deduplicates retried writes. A node keeps a pool of sessions (`OwnSessions`) for writes
// with `retry` whose callers name no session. Concurrent writes for one partition are collected (a
// `Gathering`) and then sent as a group, which shares one session.

import type { PartitionId } from '../../../ports/wal.ts';
import type { Partition, Write } from '../../replica/index.ts';
import type { Probe, RoutedCommit } from '../../shared/index.ts';

/**
 * Where a request goes. With a hash, each attempt goes to the partition that owns the hash then.
 * Without one, it goes to the partition, as long as its range stays the same.
 */
export interface Destination {
  readonly partitionId: PartitionId;
  readonly hash: number | undefined;
}

export interface OwnSession {
  readonly session: string;
  sequence: number;
}

/** Makes a caller's result of a commit, so that the caller needs no second promise. */
export interface ResultHandler {
  /** What it throws is the caller's error. */
  finish(commit: RoutedCommit): unknown;
  noteFailure(error: unknown): void;
}

/** A write of a session, and its caller. */
export class SessionWrite implements Destination {
  declare readonly write: Write;
  declare partitionId: PartitionId;
  declare readonly hash: number | undefined;
  /** The version of the partition's range when the call was last routed. */
  declare rangeVersion: number;
  /** Resolves with the commit, or with what `ending` makes of it. */
  declare readonly promise: Promise<unknown>;
  declare isAnswered: boolean;
  declare ending: ResultHandler | undefined;
  declare private readonly probe: Probe;
  declare private readonly resolve: (result: unknown) => void;
  declare private readonly reject: (error: unknown) => void;

  constructor(write: Write, to: Destination, rangeVersion: number, probe: Probe) {
    this.isAnswered = false;
    this.ending = undefined;
    const { promise, resolve, reject } = Promise.withResolvers();
    this.write = write;
    this.partitionId = to.partitionId;
    this.hash = to.hash;
    this.rangeVersion = rangeVersion;
    this.promise = promise;
    this.probe = probe;
    this.resolve = resolve;
    this.reject = reject;
  }

  succeed(commit: RoutedCommit): void {
    if (this.isAnswered) return;
    this.isAnswered = true;
    this.probe.succeed(commit);
    try {
      this.resolve(this.ending === undefined ? commit : this.ending.finish(commit));
    } catch (error) {
      this.#end(error);
    }
  }

  fail(error: unknown): void {
    if (this.isAnswered) return;
    this.isAnswered = true;
    this.probe.fail(error);
    this.#end(error);
  }

  #end(error: unknown): void {
    this.ending?.noteFailure(error);
    this.reject(error);
  }
}

/** The writes for one partition that wait for the next turn, in the order of their calls. */
export interface Gathering {
  readonly calls: [SessionWrite, ...SessionWrite[]];
  commandCount: number;
  bytes: number;
}

/** A group that was sent. */
export interface SentGroup {
  /** Fails the calls that have timed out. */
  expire(nowMs: number): void;
}

export interface OwnSessions {
  /**
   * The unused sessions. A partition's pool grows to its peak number of concurrent groups and
   * single writes.
   */
  readonly idleSessions: WeakMap<Partition, OwnSession[]>;
  /** How many sessions were created since the node's start. */
  count: number;
  readonly gatherings: Map<PartitionId, Gathering>;
  readonly groups: Set<SentGroup>;
  /** The calls in `groups`. A partition may have twice `queuedEntriesMax`. */
  readonly groupedCounts: Map<PartitionId, number>;
}

export function newOwnSessions(): OwnSessions {
  return {
    idleSessions: new WeakMap(),
    count: 0,
    gatherings: new Map(),
    groups: new Set(),
    groupedCounts: new Map(),
  };
}
