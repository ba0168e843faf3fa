// The inputs of a Raft core as plain JSON values without payloads ("hollow"). Each verb (exported
// function) of `raft.ts` that changes the state has one kind with the same name. Recordings and
// replays consist of these inputs, so a verb without a kind cannot be recorded; a test compares the
// two lists.

import type { LogIndex, ReplicaId } from '../types.ts';
import type {
  EntryRun,
  HollowInstallSnapshot,
  HollowMessage,
  HollowSnapshot,
  ProposedRun,
} from './hollow.ts';

export type CoreInput =
  | { readonly kind: PlainVerb }
  | { readonly kind: 'propose'; readonly entries: readonly ProposedRun[] }
  | { readonly kind: 'proposeConfChange'; readonly confChange: string }
  | { readonly kind: 'step'; readonly message: HollowMessage }
  | { readonly kind: 'applyConfChange'; readonly confChange: string; readonly index: LogIndex }
  | { readonly kind: 'transferLeadership' | 'handOverAtOnce'; readonly transferee: ReplicaId }
  | { readonly kind: 'readIndex'; readonly context: number }
  | { readonly kind: 'scaleElectionTimeout'; readonly scale: number }
  | {
      readonly kind:
        | 'reportUnreachable'
        | 'reportSilent'
        | 'noteSnapshotProgress'
        | 'offerSnapshot';
      readonly peer: ReplicaId;
    }
  | { readonly kind: 'seedLog'; readonly snapshot: HollowSnapshot }
  | { readonly kind: 'reportSnapshot'; readonly peer: ReplicaId; readonly succeeded: boolean }
  | { readonly kind: 'refuseSnapshot'; readonly message: HollowInstallSnapshot }
  | { readonly kind: 'compactLog' | 'trimLog'; readonly index: LogIndex };

/** Verbs without further arguments. */
export type PlainVerb =
  | 'tick'
  | 'takeReady'
  | 'advance'
  | 'campaign'
  | 'forgetLeader'
  | 'stepDown'
  | 'inheritLeadership'
  | 'leaveGroup'
  | 'restartElectionTimer'
  | 'skipElectionTimeout'
  | 'repeatVoteRequests'
  | 'storageReady';

/** Random numbers that the core drew, and answers of the store, in the order in which it asked. */
export type CoreAnswer =
  | { readonly kind: 'drawn'; readonly value: number }
  /** `undefined`: the store had to load them. */
  | { readonly kind: 'entries'; readonly entries: readonly EntryRun[] | undefined }
  | { readonly kind: 'snapshot'; readonly snapshot: HollowSnapshot | undefined };
