// Protobuf field numbers of frames (batches of messages between nodes) and their items, for the
// hand-written encoder and decoder, as `proto/kommander/v1/raft.proto` publishes them. Tags are
// field * 8 + wire type.

export const wireType = { varint: 0, fixed64: 1, bytes: 2, fixed32: 5 } as const;

export const frameField = { timestamp: 1, items: 2, proof: 3, signature: 15 } as const;

/**
 * Fields of `FrameItem`. The fields of all other messages and kinds are known to the generated code
 * alone.
 */
export const itemField = {
  partitionId: 1,
  appendEntries: 2,
  appendEntriesResponse: 3,
  requestVote: 4,
  requestVoteResponse: 5,
  heartbeat: 6,
  heartbeatResponse: 7,
  readIndex: 11,
  readIndexResponse: 12,
  snapshotPiece: 13,
  propose: 14,
  proposeResponse: 15,
  heartbeats: 19,
  heartbeatResponses: 20,
} as const;

/** The tags that every frame has, computed once. */
export const commonTag: Readonly<Record<'timestamp' | 'items' | 'partitionId', number>> = {
  timestamp: varintTag(frameField.timestamp),
  items: bytesTag(frameField.items),
  partitionId: varintTag(itemField.partitionId),
};

export function varintTag(field: number): number {
  return field * 8 + wireType.varint;
}

export function bytesTag(field: number): number {
  return field * 8 + wireType.bytes;
}
