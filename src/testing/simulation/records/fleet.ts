// A fleet is a simulated cluster whose nodes join, leave and move. This is the simulator's record
// of it: how the cluster begins, what its operator wants, and what the cluster has committed, as
// seen from outside.

import type { Random } from '../../../base/random.ts';
import type { MemberRole } from '../../../cluster/member-plan.ts';
import type { Roster } from '../../../cluster/roster.ts';
import type { WantedRole } from '../../../cluster/wanted-members.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { ConfState, LogIndex, ReplicaId } from '../../../raft/types.ts';
import { oneOf, randomStreamOf, type SimulationSettings } from '../plan/options.ts';
import type { DurableView } from './durable-view.ts';
import { type MachineGroup, newMachineGroup } from './machine-group.ts';

/** How a node is started: with `members`, with `bootstrapExpect`, or with `join` and this role. */
export type Entrance = 'listed' | 'founder' | MemberRole;

/** A change that the operator repeats until it succeeds, for the wishes that refer to it. */
export interface Order {
  readonly kind: 'setRole' | 'remove' | 'leave' | 'replace' | 'setList';
  /** When the next call is made; infinite while one is under way. */
  dueMs: number;
  callCount: number;
}

/** What the operator wants of a member. */
export interface Wish {
  role: WantedRole;
  /** Undefined once a call has succeeded. */
  order: Order | undefined;
  /**
   * An unfinished call asked for another role, and may take effect last. The wish is then repeated
   * after the faults.
   */
  isContested: boolean;
  /** Some call has asked for its removal. */
  mayBeRemoved: boolean;
}

/** A call that is under way. Returns the role that the call wants for a node, if any. */
export type OpenCall = (nodeId: NodeId) => WantedRole | undefined;

/** The newest configuration that any replica of a partition has applied. */
export interface Configuration {
  readonly index: LogIndex;
  readonly confState: ConfState;
  /** The last configuration that was not joint. */
  readonly lastNonJoint: ConfState;
  /** The index of the change that made each replica a member. */
  readonly addedAt: ReadonlyMap<ReplicaId, LogIndex>;
  /** The index of the change after the last configuration in which each replica voted. */
  readonly votedUntil: ReadonlyMap<ReplicaId, LogIndex>;
}

export interface Fleet {
  readonly random: Random;
  /** The nodes that run from the beginning. */
  readonly firstNodes: readonly NodeId[];
  /** The option `bootstrapExpect` of founders. */
  readonly expectedCount: number;
  /** With `anchor`, discovery reports only the first node's address, which must not change. */
  readonly discovery: 'names' | 'addresses' | 'anchor';
  readonly joinMethods: Map<NodeId, Entrance>;
  /** One for each member of `membership`. */
  readonly wantedRoles: Map<NodeId, Wish>;
  readonly calls: Set<OpenCall>;
  /** When the last call ended. */
  calledAtMs: number;
  /** The hash of the cluster's bootstrap record, which must be the same on all nodes. */
  recordHash: string | undefined;
  /**
   * The newest roster (membership list) that any node has had; undefined until the cluster is
   * formed.
   */
  membership: Roster | undefined;
  /** All rosters seen, by version. */
  readonly membershipByVersion: Map<number, Roster>;
  /** The node that each replica id was given to. */
  readonly owners: Map<ReplicaId, NodeId>;
  /** The disk that each replica took part with, also if it was emptied since. */
  readonly disks: Map<ReplicaId, DurableView>;
  readonly configurations: Map<PartitionId, Configuration>;
  /**
   * For each node, the last time at which a call may have asked to take its vote away, or at which
   * it was silent during its join.
   */
  readonly unwantedAtMs: Map<NodeId, number>;
  /** By the version of each merge: the fewest voters that its target has had since it began. */
  readonly targetCounts: Map<number, number>;
  /** Undefined unless the nodes have the option `voters`. */
  readonly group: MachineGroup | undefined;
}

const discoveries = ['names', 'addresses', 'anchor'] as const;

export function newFleet(settings: SimulationSettings): Fleet {
  const { seed, nodeIds, hasTrials, keepsVoters, profile } = settings;
  const random = randomStreamOf(seed, 'fleet');
  const entrance = profile.startsLarge ? 'listed' : oneOf(random, ['listed', 'founder'] as const);
  const expectedCount = profile.startsLarge
    ? Math.ceil(0.75 * nodeIds.length)
    : oneOf(random, hasTrials || keepsVoters ? [3] : [1, 2, 3, 3]);
  // Stay below twice `expectedCount`: that many founders could form two clusters
  // (`foundingQuorum`).
  const extraCount = entrance === 'founder' ? random.below(expectedCount) : 0;
  const firstNodes = nodeIds.slice(0, expectedCount + extraCount);
  return {
    random,
    firstNodes,
    expectedCount,
    discovery: oneOf(random, keepsVoters ? discoveries.slice(0, 2) : discoveries),
    joinMethods: new Map(firstNodes.map((nodeId) => [nodeId, entrance])),
    wantedRoles: new Map(),
    calls: new Set(),
    calledAtMs: 0,
    recordHash: undefined,
    membership: undefined,
    membershipByVersion: new Map(),
    owners: new Map(),
    disks: new Map(),
    configurations: new Map(),
    unwantedAtMs: new Map(),
    targetCounts: new Map(),
    group: keepsVoters ? newMachineGroup() : undefined,
  };
}

/** Whether all others need this node's address, so that it is never moved, removed or emptied. */
export function isAnchor({ discovery, firstNodes }: Fleet, nodeId: NodeId): boolean {
  return discovery === 'anchor' && nodeId === firstNodes[0];
}

/** Replaces the wish for a member. Calls that are under way continue with what they wanted. */
export function setWish(
  fleet: Fleet,
  nodeId: NodeId,
  { role, order }: Pick<Wish, 'role' | 'order'>,
): void {
  const former = fleet.wantedRoles.get(nodeId);
  const competingRoles = [...fleet.calls].flatMap((roleOf) => roleOf(nodeId) ?? []);
  if (former?.order !== undefined) competingRoles.push(former.role);
  fleet.wantedRoles.set(nodeId, {
    role,
    order,
    isContested: former?.isContested === true || competingRoles.some((rival) => rival !== role),
    mayBeRemoved: former?.mayBeRemoved === true || [role, ...competingRoles].includes('removed'),
  });
}
