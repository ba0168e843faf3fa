// The work that the core hands to its node: what to store, send and apply. Asynchronous mode: a
// storage request carries the messages that may be sent once it is durable (thesis 10.2.1: the
// leader writes in parallel with its followers). Synchronous mode: the node stores everything in
// the `Ready`, sends the messages, applies the entries, and calls `advance`.

import type {
  Entry,
  HardState,
  LogIndex,
  Message,
  PeerMessage,
  ReplicaId,
  Role,
  Snapshot,
  StorageApplied,
} from './types.ts';

/** State that need not be durable. */
export interface SoftState {
  readonly leader: ReplicaId | undefined;
  readonly role: Role;
}

/** A linearizable read may be served once the state machine has applied the entry at `index`. */
export interface ReadState {
  readonly context: number;
  readonly index: LogIndex;
}

/** Work for the log store, which carries out requests in order. */
export interface StorageAppend {
  /** Replaces the stored hard state. */
  readonly hardState: HardState | undefined;
  /** Contiguous. They replace all stored entries from the first one's index on. */
  readonly entries: readonly Entry[];
  /** Replaces the whole log, which then begins after it. Store it before `entries`. */
  readonly snapshot: Snapshot | undefined;
  /** Whether the request must survive a power loss before the responses are sent. */
  readonly mustSync: boolean;
  /** See `Ready.mustKeepCommit`. */
  readonly mustKeepCommit: boolean;
  /** Sent in this order once the request is durable. Those for this replica go to `step`. */
  readonly responses: readonly Message[];
}

/** Work for the state machine, which carries out requests in order. */
export interface StorageApply {
  readonly entries: readonly Entry[];
  /** To be passed to `step` once the entries are applied. */
  readonly response: StorageApplied;
}

export interface Ready {
  /** Present when it changed. */
  readonly softState: SoftState | undefined;
  /** Present when it changed. */
  readonly hardState: HardState | undefined;
  /** Entries to store. */
  readonly entries: readonly Entry[];
  /** Snapshot to install before everything else. */
  readonly snapshot: Snapshot | undefined;
  /** Entries to apply. */
  readonly committedEntries: readonly Entry[];
  /** Sent at once in asynchronous mode, else once `entries` and `hardState` are durable. */
  readonly messages: readonly PeerMessage[];
  readonly readStates: readonly ReadState[];
  /**
   * Whether `hardState` and `entries` must survive a power loss before the messages are sent. A
   * `snapshot` always must.
   */
  readonly mustSync: boolean;
  /**
   * Whether the commit index in `hardState` must survive a power loss as well. It must when it
   * passes a configuration change. A replica that forgot that the change was committed would use
   * the old members again, and after the next change the old members might have a quorum that the
   * present ones know nothing of.
   */
  readonly mustKeepCommit: boolean;
  /** Asynchronous mode only. */
  readonly storageAppend: StorageAppend | undefined;
  /** Asynchronous mode only. */
  readonly storageApply: StorageApply | undefined;
}
