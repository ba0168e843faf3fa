// What the library's transports ask a node in a handshake, so that no stranger gets the place of a
// member. A data directory is named by its nonce, a random id.

import type { NodeId } from './node-id.ts';

/** The process that has opened a connection. */
export interface Caller {
  readonly nodeId: NodeId;
  readonly startId: string;
  /**
   * Its own directory, followed by some of its cluster once that has formed. Absent if its
   * transport does not ask `namedTo`.
   */
  readonly directories?: readonly string[] | undefined;
}

export interface DirectoryChecks {
  /** The `directories` with which this node calls a peer. */
  namedTo(peer: NodeId): readonly string[] | undefined;
  /** Whether a caller belongs to another cluster with the same id. */
  isOfOtherCluster(caller: Caller): boolean;
  /** Whether a connected process with the caller's node id must give way, even if it is alive. */
  displaces(caller: Caller, connected: Caller): boolean;
}
