// The input and the output of the balancer's plans: the layout of the cluster, and moves.

import type { NodeId } from '../ports/node-id.ts';
import type { MemberRole } from './member-plan.ts';
import type { PlacedNode, PlacedPartition } from './placement.ts';

export type MoveKind = 'leader' | 'replica';

/** A partition with its leader and its load. */
export interface LedPartition extends PlacedPartition {
  readonly leader: NodeId;
  /** The partition's load as a whole number that ignores noise (`load.ts`); 0 if it is quiet. */
  readonly loadLevel: number;
  /** The partition counts towards the load of its nodes, but cannot be changed now. */
  readonly isFixed: boolean;
  /** Its leader changes only if the placement rules take that node's replica away. */
  readonly keepsLeader?: boolean;
  /**
   * The nodes that the partition has lately left because of their load. It does not return merely
   * to even out numbers.
   */
  readonly recentlyLeft: readonly { readonly kind: MoveKind; readonly nodeId: NodeId }[];
}

/** The cluster at one moment, without partition 0. */
export interface Layout {
  readonly nodes: readonly PlacedNode[];
  readonly partitions: readonly LedPartition[];
}

export interface Move {
  readonly kind: MoveKind;
  /** The partition before the move. */
  readonly partition: LedPartition;
  readonly from: NodeId | undefined;
  readonly to: NodeId | undefined;
  /** The roles that change. */
  readonly roles: ReadonlyMap<NodeId, MemberRole>;
  /** Who leads afterwards. */
  readonly leader: NodeId;
  /**
   * `rule`: the placement or the health of a node requires it. `load` and `number`: it evens out
   * the load, or the number of replicas or leaders per node.
   */
  readonly cause: 'rule' | 'load' | 'number';
  readonly reason: string;
}

export function afterMove({ partition, roles, leader }: Move): LedPartition {
  const having = (role: MemberRole, present: readonly NodeId[]): NodeId[] =>
    [...new Set([...present, ...roles.keys()])]
      .filter((id) => (roles.get(id) ?? role) === role)
      .sort();
  const voters = having('voter', partition.voters);
  return { ...partition, leader, voters, learners: having('learner', partition.learners) };
}
