// The stored form of the members that a partition without a state machine has had between the start
// of its log and its base (`replica/snapshots/log-start.ts`).

import { type Codec, flag, list, record, versioned, whole } from '../../../base/codec.ts';
import { memberCountMax } from '../../../base/node-limits.ts';
import type { ConfState, LogIndex } from '../../../raft/types.ts';

/** The members until the entry at `endIndex` changed them. */
export interface EarlierMembers {
  readonly endIndex: LogIndex;
  readonly confState: ConfState;
}

export interface MembersRecord {
  /** The record has every change after `knownIndex`, up to `baseIndex`. */
  readonly knownIndex: LogIndex;
  readonly baseIndex: LogIndex;
  /** Ascending. */
  readonly changes: readonly EarlierMembers[];
}

/** During a readmission, a node has two replicas. */
const replicaIds = list(whole, 2 * memberCountMax);
const confState = record<ConfState>({
  voters: replicaIds,
  votersOutgoing: replicaIds,
  learners: replicaIds,
  learnersNext: replicaIds,
  autoLeave: flag,
});

export const membersRecordCodec: Codec<MembersRecord> = versioned(
  1,
  record<MembersRecord>({
    knownIndex: whole,
    baseIndex: whole,
    // Each stands for an entry that the log still has.
    changes: list(record<EarlierMembers>({ endIndex: whole, confState }), Number.MAX_SAFE_INTEGER),
  }),
);
