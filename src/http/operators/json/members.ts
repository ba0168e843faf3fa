// The answers of the routes for members, as the commands and the dashboard read them.

import type { ClusterMember } from '../../../node/shared/api/node.ts';
import type { MembershipChange } from '../../../ports/calls.ts';

/** The answer of `GET /v1/members`. */
export interface MembersJson {
  /** The node that answers. */
  readonly node?: string;
  readonly version?: number;
  readonly partitionCount?: number;
  /** The state of the answering node; absent if the node is running. */
  readonly state?: string;
  /** Partitions whose members no leader has confirmed. */
  readonly unconfirmed?: readonly number[];
  readonly members: readonly {
    readonly node: string;
    readonly replica: number;
    readonly endpoint: string | null;
    readonly phase?: ClusterMember['phase'];
    readonly reachable: boolean;
    readonly refused: boolean;
    readonly voterOf: readonly number[];
    readonly learnerOf: readonly number[];
    readonly readmittingIn: readonly number[];
  }[];
}

/** The answer of `POST /v1/members`. */
export interface StepsJson {
  readonly removed: readonly string[];
  readonly steps: readonly {
    readonly partition: number;
    readonly changes: readonly { readonly kind: MembershipChange['kind']; readonly node: string }[];
    readonly waitsFor: readonly string[];
    readonly voters: readonly string[];
    readonly learners: readonly string[];
  }[];
  readonly partitions: readonly {
    readonly partition: number;
    readonly voters: readonly string[];
    readonly learners: readonly string[];
  }[];
}
