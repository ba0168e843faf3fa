// The state that a partition and a node keep for changes of the members.

import { LazyMap } from '../../../base/lazy-collections.ts';
import type { MembershipResult } from '../../../ports/calls.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { LogIndex, ReplicaId, Term } from '../../../raft/types.ts';
import { Waits } from '../../shared/index.ts';
import type { Proposal } from './proposals.ts';

/** What the leader has told a replica that will never get the entry of its removal. */
export interface MissedRemoval {
  readonly members: readonly NodeId[];
  /**
   * The end of the replica's log at that time. Only a member gets entries, so a replica whose log
   * ends elsewhere was added again.
   */
  readonly lastIndex: LogIndex;
  readonly lastTerm: Term;
}

/** When the node next looks for partitions with two voters. */
export interface VoterCheck {
  /** Undefined if no members have changed since the last check. */
  dueTick: number | undefined;
  hasWarned: boolean;
}

/** A leader's test of whether a set of voters can work (`membership/working-majority.ts`). */
export interface VoterProbe {
  /** The empty entry that a voter must store. */
  readonly index: LogIndex;
  /** What it must have applied. */
  readonly appliedIndex: LogIndex;
  /** The replicas whose last answer has shown that. */
  readonly applying: Set<ReplicaId>;
  /** When each replica may be asked again. */
  readonly askTicks: Map<ReplicaId, number>;
  /** When the change is refused instead of waiting; undefined until the entry is committed. */
  verdictTick: number | undefined;
  endTick: number;
}

export interface Membership {
  /**
   * By term, configuration and new voters. Each ends a few election timeouts after its last use.
   */
  readonly probes: LazyMap<string, VoterProbe>;
  /** The change that has last waited for its probe. It still does if it is in the queue. */
  probedChange: Proposal | undefined;
  missedRemoval: MissedRemoval | undefined;
  /**
   * Callers whose change was applied at this position, and whose group must still leave the joint
   * configuration.
   */
  readonly waits: Waits<MembershipResult, { readonly index: LogIndex; readonly term: Term }>;
  /** The commit index at the last check for readmissions; undefined on followers. */
  readmissionCommitIndex: LogIndex | undefined;
  /**
   * The empty entry that this leader has appended to learn when a quorum knows the members at
   * `confIndex`.
   */
  settlingEntry:
    | { readonly term: Term; readonly confIndex: LogIndex; readonly index: LogIndex }
    | undefined;
  /**
   * How often in a row each peer has denied entries that it had acknowledged to this leader, and
   * the tick of the last denial.
   */
  readonly denials: LazyMap<NodeId, { readonly count: number; readonly tick: number }>;
}

export function newMembership(): Membership {
  return {
    probes: new LazyMap(),
    probedChange: undefined,
    waits: new Waits(),
    missedRemoval: undefined,
    readmissionCommitIndex: undefined,
    settlingEntry: undefined,
    denials: new LazyMap(),
  };
}
