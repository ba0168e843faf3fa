// The public types for writes and reads by key.

import type { ProposalInput } from '../../../ports/state-machine.ts';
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

export interface RoutedCommit extends CommitResult {
  readonly partitionId: PartitionId;
}

export interface QueryOptions extends Omit<ReadOptions, 'key'> {
  /** Asks the replica of this node, once. Only with `consistency: 'local'`. */
  readonly replica?: NodeId;
}

export interface RoutedAnswer extends ReadResult {
  readonly partitionId: PartitionId;
  /** What `query` of the state machine returned. */
  readonly answer: Uint8Array;
}

/**
 * The way to the partition that owns a key. Until its time-out, each call is repeated after errors that prove that it had no
 * effect: the range or the leader has moved. So calls that run at the same time may take effect in any order.
 */
export interface Route {
  /** The owner, by the newest map that this node knows. */
  readonly partitionId: PartitionId;
  /** Opens a ticket, which follows the key through splits and merges. */
  replicate(
    type: string,
    data: Uint8Array,
    options: Omit<TicketOptions, 'key'>,
  ): Promise<RoutedCommit & TicketResult>;
  replicate(
    entries: readonly ProposalInput[],
    options: Omit<TicketOptions, 'key'>,
  ): Promise<RoutedCommit & TicketResult>;
  /**
   * As `replicate` of the node. A node without a replica has the leader do it: the result then travels by the
   * state machine's `resultCodec`.
   */
  replicate(
    type: string,
    data: Uint8Array,
    options?: Omit<WriteOptions, 'key'>,
  ): Promise<RoutedCommit>;
  replicate(
    entries: readonly ProposalInput[],
    options?: Omit<WriteOptions, 'key'>,
  ): Promise<RoutedCommit>;
  /**
   * Calls `reader` when the owner's state machine on this node may be read, and again if its range has changed meanwhile.
   *
   * @throws NO_REPLICA this node has no replica of the owner: use `query`
   */
  read<Result>(
    reader: (partitionId: PartitionId) => Result | Promise<Result>,
    options?: Omit<ReadOptions, 'key'>,
  ): Promise<Result>;
  /**
   * Has `query` of the owner's state machine answer: on this node if it has a replica, and on the leader otherwise.
   *
   * @throws NOT_OFFERED, REQUEST_REFUSED
   */
  query(request: Uint8Array, options?: Omit<ReadOptions, 'key'>): Promise<RoutedAnswer>;
}
