// A command may send messages, which are commands for other keys or services. They are stored in
// the sender's journal, a replicated list in which each has a position, as in a transactional
// outbox. The partition's leader reads them from there, validates their inputs, and sends them in
// batches to the receiving partitions. Then it appends a `forget` entry, which deletes them.
//
// A `Relay` is what the leader keeps in memory for that. None of it is needed for safety: a new
// leader, or a new partition map, begins with an empty relay.
//
// @owner node-services/messages

import type { SpanRange } from '../base/hash-spans.ts';
import { partOf } from '../base/parts.ts';
import type { PartitionMap } from '../cluster/partition-map.ts';
import type { Api } from '../node/api/index.ts';
import type { Partition } from '../node/replica/index.ts';
import type { Waits } from '../node/shared/index.ts';
import type { Timestamp } from '../ports/clock.ts';
import type { PartitionId } from '../ports/wal.ts';
import type { LogIndex, Term } from '../raft/types.ts';
import type { Delivered, Relayed } from '../services/service/message-formats.ts';

export interface Relay {
  readonly partition: Partition;
  readonly term: Term;
  readonly map: PartitionMap;
  /** The number of the sending service's block of key hashes in the partition map. */
  readonly space: number;
  readonly range: SpanRange;
  /** The sender's name, and the bytes of its messages, as of the last read. */
  service: string;
  unsentBytes: number;
  /**
   * The partition's journal, which holds its outgoing messages, has been read through `position`.
   * That includes all messages of the log entries up to `readIndex`.
   */
  position: number;
  readIndex: LogIndex;
  /** One read of the journal runs at a time; `again` asks for another one after it. */
  readState: 'idle' | 'busy' | 'again' | 'failed';
  /**
   * The messages that are not settled, by the key that has sent them, each in order. A message is
   * settled when it has been received or, if it is in `awaitingReplies`, when it has left the
   * journal.
   */
  readonly unsettledByKey: Map<string, Set<Relayed>>;
  /** The unsettled messages to services that this node lacks. */
  readonly unaddressed: Set<Relayed>;
  /**
   * The unsettled messages that have failed, and whose answers (the messages that tell their
   * senders) have yet to run.
   */
  readonly awaitingReplies: Set<Relayed>;
  /** The messages that wait for asynchronous validation, and those that are being validated. */
  readonly unparsed: Map<Relayed, Recipient>;
  readonly parsing: Map<Relayed, Recipient>;
  readonly recipients: Map<PartitionId, Recipient>;
  /** The messages that their recipients have received, and that are still in the journal. */
  readonly delivered: Delivered[];
  /** A `forget` entry is being written. */
  isForgetting: boolean;
  /** The callers who wait until their messages have run (`waitForMessages`). */
  readonly waits: Waits<true, WantedMessages>;
}

/** The messages that a key had sent when the entry `index` was applied. */
export interface WantedMessages {
  readonly key: string;
  readonly index: LogIndex;
  /** Messages to absent services count only from this timestamp on. */
  readonly sentAt: Timestamp;
  /** The last of their positions, once the journal has been read that far. */
  position?: number;
}

/** The messages for one receiving partition. One batch is under way at a time. */
export interface Recipient {
  readonly partitionId: PartitionId;
  readonly space: number;
  readonly range: SpanRange;
  /** The newest version of the receiving service that this node has. */
  readonly lastVersion: number;
  /** The receiver is known to have reached this version. */
  version: number;
  /** A message that needs a later service version. Cleared once the receiver's version is asked. */
  awaitingUpgrade: Relayed | undefined;
  /** Ascending by position. */
  readonly queue: Set<Relayed>;
  /**
   * A message that cannot run yet holds back the later ones from the same key hash. This has, for
   * each such hash, the position of its first waiting message.
   */
  readonly blockedPositions: Map<number, number>;
  isBusy: boolean;
  /** Nothing is sent until `retryTick`, when the held messages are tried again too. */
  isPaused: boolean;
  retryTick: number | undefined;
  /** The failed attempts since the last batch after which no message was held. */
  failureCount: number;
}

/** A command that has taken effect. */
export interface SendingCommand {
  /** The key of its service in the option `machines`, if it has one. */
  readonly machine: string | undefined;
  readonly key: string;
  readonly partitionId: PartitionId;
  readonly index: LogIndex;
}

/** The relays of a node, by their partitions. */
export function relaysOf(api: Api): Map<PartitionId, Relay> {
  return partOf(api, newRelays);
}

function newRelays(): Map<PartitionId, Relay> {
  return new Map();
}
