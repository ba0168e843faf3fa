// What the core reports while it decides, as structured events instead of text. Nodes log them,
// tests print them, and a replay (`recording`) shows them. `config.trace?.(event)` builds no event
// when nothing is listening.

import type { ConfState, LogIndex, Message, ReplicaId, Role, Term } from './types.ts';

export type TraceEvent =
  | { readonly type: 'roleChanged'; readonly role: Role; readonly term: Term }
  | { readonly type: 'leaderChanged'; readonly leader: ReplicaId | undefined; readonly term: Term }
  | { readonly type: 'voteCast'; readonly candidate: ReplicaId; readonly term: Term }
  | { readonly type: 'received'; readonly message: Message }
  | { readonly type: 'ignored'; readonly message: Message; readonly reason: IgnoreReason }
  | { readonly type: 'sent'; readonly message: Message }
  | { readonly type: 'committed'; readonly commitIndex: LogIndex }
  | { readonly type: 'proposalDropped'; readonly reason: DropReason }
  | { readonly type: 'confChangeRefused'; readonly reason: string }
  | { readonly type: 'confChanged'; readonly confState: ConfState }
  | { readonly type: 'campaignSkipped'; readonly reason: string }
  | { readonly type: 'snapshotRestored'; readonly index: LogIndex }
  | { readonly type: 'snapshotIgnored'; readonly index: LogIndex; readonly reason: string }
  | { readonly type: 'transferStarted' | 'transferAborted'; readonly transferee: ReplicaId };

export type IgnoreReason =
  | 'olderTerm'
  /** The replica hears from a leader. This is not the lease for reads. */
  | 'leaseHeld'
  | 'unknownPeer'
  | 'notForThisRole'
  | 'tooManyReads'
  | 'impossibleAck'
  | 'staleVote';

export type DropReason = 'notLeader' | 'notMember' | 'transferring' | 'uncommittedFull';
