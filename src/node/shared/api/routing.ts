// The public types for writes and reads by key.

import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type {
  CommitResult,
  ReadOptions,
  ReadResult,
  TicketOptions,
  TicketResult,
  WriteOptions,
} from './calls.ts';

/** A committed write by key, with the partition that owned the key at that time. */
export interface RoutedCommit extends CommitResult {
  readonly partitionId: PartitionId;
}

/** How current the answer of `node.query` has to be, and which replica gives it. */
export interface QueryOptions extends Omit<ReadOptions, 'key'> {
  /** Asks only the replica on the named node, once. Requires `consistency: 'local'`. */
  readonly replica?: NodeId;
}

/** The answer to a query, with the partition that gave it and its position in the log. */
export interface RoutedAnswer extends ReadResult {
  readonly partitionId: PartitionId;
  /** What `query` of the state machine returned. */
  readonly answer: Uint8Array;
}

/**
 * Calls to the partition that owns a key. Until its timeout, a call is retried after each error
 * that proves that the call had no effect, because the range or the leader has moved. Concurrent
 * calls may therefore take effect in any order.
 */
export interface Route {
  /** The partition that owns the key, by the newest map that this node knows. */
  readonly partitionId: PartitionId;
  /** Opens a ticket, which follows the key through splits and merges. */
  replicate(
    type: string,
    data: Uint8Array | string,
    options: Omit<TicketOptions, 'key'>,
  ): Promise<RoutedCommit & TicketResult>;
  replicate(
    entries: readonly { readonly type: string; readonly data: Uint8Array | string }[],
    options: Omit<TicketOptions, 'key'>,
  ): Promise<RoutedCommit & TicketResult>;
  /**
   * Like `replicate` of the node. A node without a replica passes the write to the leader, and gets
   * the result encoded with the state machine's `resultCodec`.
   */
  replicate(
    type: string,
    data: Uint8Array | string,
    options?: Omit<WriteOptions, 'key'>,
  ): Promise<RoutedCommit>;
  replicate(
    entries: readonly { readonly type: string; readonly data: Uint8Array | string }[],
    options?: Omit<WriteOptions, 'key'>,
  ): Promise<RoutedCommit>;
  /**
   * Calls `reader` when the owning partition's state machine on this node may be read. Calls it
   * again if the partition's range has changed meanwhile.
   *
   * @throws NO_REPLICA this node has no replica of the owner: use `query`
   */
  read<Result>(
    reader: (partitionId: PartitionId) => Result | Promise<Result>,
    options?: Omit<ReadOptions, 'key'>,
  ): Promise<Result>;
  /**
   * Passes `request` to `query` of the owning partition's state machine: on this node if it has a
   * replica, and on the leader otherwise.
   *
   * @throws NOT_OFFERED, REQUEST_REFUSED
   */
  query(request: Uint8Array, options?: Omit<ReadOptions, 'key'>): Promise<RoutedAnswer>;
}
