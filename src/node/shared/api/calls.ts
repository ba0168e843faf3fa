// The public types of writes and reads: their arguments, options and results.

import type { Consistency } from '../../../ports/calls.ts';
import type { Timestamp } from '../../../ports/clock.ts';
import type { LogIndex, Term } from '../../../raft/types.ts';

export interface CommitResult {
  /** Log index of the entry, or of the last one if several were written. */
  readonly index: LogIndex;
  readonly term: Term;
  readonly timestamp: Timestamp;
  /**
   * What `apply` returned for the entry on this node. For a list of entries: an array with one result per entry.
   */
  readonly result: unknown;
  /** For a write with a session: an earlier attempt took effect, and these are its position and its result. */
  readonly repeated?: boolean;
  /** With `autoCommit: false`: what `commit` and `rollback` take, on any node. There is no result yet. */
  readonly ticket?: string;
}

export interface TicketResult extends CommitResult {
  readonly ticket: string;
}

export interface WaitOptions {
  /** Ends the wait with ABORTED. A write that was already submitted may still commit. */
  readonly signal?: AbortSignal;
  /** Milliseconds, 1 … 2^31 - 1. Default: `proposalTimeoutMs` of the node. */
  readonly timeoutMs?: number;
}

export interface ReplicateOptions extends WaitOptions {
  /**
   * If this node is not the leader: forward the write to it (true, the default), or fail with NOT_LEADER.
   */
  readonly forward?: boolean;
  /**
   * Fails with PARTITION_MOVED unless the partition owns this key. Without it, the call counts as routed by this node's
   * present map, which is right only if `partitionOf` was asked just before, with no `await` between.
   */
  readonly key?: string | Uint8Array;
}

export interface WriteOptions extends ReplicateOptions {
  /**
   * Repeats the write until its outcome is known. It takes effect at most once, and a list of entries as a whole. `timeoutMs`
   * is then for all attempts, and six times `proposalTimeoutMs` by default. Concurrent writes may change their order.
   */
  readonly retry?: boolean;
  /**
   * 1 to 255 bytes that name this write. As `retry`, and other calls with this key, on any node, get the first result for
   * at least `sessionMs`.
   */
  readonly idempotencyKey?: string;
  /** Lets one key serve many writes, one after the other: each has a higher number (default 0). */
  readonly sequence?: number;
  /** With false, the entries are replicated as with `retry`, but take effect only when their ticket is committed. */
  readonly autoCommit?: boolean;
  /** Milliseconds until an open ticket is rolled back, 1 … 604_800_000 (default 60_000). */
  readonly ticketMs?: number;
  /** The write adds no data, as a delete does, so it is taken although memory is full. Default: the state machine decides. */
  readonly frees?: boolean;
}

export interface TicketOptions extends WriteOptions {
  readonly autoCommit: false;
}

export interface ReadOptions extends WaitOptions {
  /**
   * `linearizable` (default): the read sees every write acknowledged before the call (ReadIndex, thesis 6.4).
   * `lease`: the same without asking a quorum each time, provided that no node's clock is fast or slow by more than 5 %.
   * `bounded`: the read sees every write acknowledged more than `maxStalenessMs` before the call.
   * `local`: the read sees what this node has applied so far.
   */
  readonly consistency?: Consistency;
  /** Milliseconds, 0 … 2^31 - 1. Required with `bounded`, and refused with the others. */
  readonly maxStalenessMs?: number | undefined;
  /** As in `replicate`. */
  readonly forward?: boolean;
  /** As in `replicate`. */
  readonly key?: string | Uint8Array;
}

/** The position that the local state machine has reached. */
export interface ReadResult {
  /** Everything up to this index, inclusive, is applied on this node. */
  readonly index: LogIndex;
  readonly term: Term;
}
