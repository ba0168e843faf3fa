// The roster is the cluster's membership list: which nodes belong to the cluster, where they are,
// and which of them are joining or leaving. Partition 0 commits each version as a whole, and only
// on top of the version before it. So a change that arrives late, or twice, has no effect. Pure
// functions; which partitions a node holds is decided in their own logs.
//
// Raft knows a node by its replica id. A node that has lost its disk must not be trusted with its
// old votes, so it is "readmitted" under a new id: the old one plus `memberCountMax` (1,024).
// Replica 3 returns as 1,027. All ids of a node thus have the same remainder, called its slot. A
// nonce is the random id that every new data directory draws.

import { assert } from '../base/assert.ts';
import { ByteReader, ByteWriter, MalformedBytesError } from '../base/bytes.ts';
import { memberCountMax } from '../base/node-limits.ts';
import type { Timestamp } from '../ports/clock.ts';
import type { Endpoint, NodeId } from '../ports/node-id.ts';
import type { ReplicaId } from '../raft/types.ts';

/** The phases, in the order of their encoded numbers. */
const phases = ['member', 'joiningAsVoter', 'joiningAsLearner', 'leaving'] as const;
export type MemberPhase = (typeof phases)[number];

export interface RosterMember {
  readonly nodeId: NodeId;
  /**
   * The node's number in every Raft group: `firstReplicaId`, plus `memberCountMax` for each
   * readmission (a return with an empty disk). Never reused.
   */
  readonly replicaId: ReplicaId;
  /** Invariant: no two members have the same remainder by `memberCountMax`. */
  readonly firstReplicaId: ReplicaId;
  /** Undefined when discovery has to find it. */
  readonly endpoint: Endpoint | undefined;
  /** When the node announced this endpoint; 0 for its first one. */
  readonly movedAt: Timestamp;
  /**
   * The nonce of its data directory; undefined for an initial member from the option `members` that
   * was never readmitted.
   */
  readonly nonce: string | undefined;
  readonly phase: MemberPhase;
  /** The version of the roster in which that phase began. */
  readonly phaseVersion: number;
}

export interface Roster {
  /**
   * 0 while the roster lists only the initial members, in the format that every release can read.
   */
  readonly version: number;
  /** The highest replica id of a removed node, or 0. Nodes that join get higher ids. */
  readonly removedIdMax: ReplicaId;
  /**
   * Nonces of data directories that the cluster had at version 0, at most `lineageMax`. They tell
   * apart clusters that were formed from the same list of members, and so have the same id.
   */
  readonly lineage: readonly string[];
  /** Ascending by node id. */
  readonly members: readonly RosterMember[];
}

export const lineageMax = 8;

/** A member that has neither moved nor changed its phase. */
export function plainMember(
  member: Pick<RosterMember, 'nodeId' | 'replicaId' | 'endpoint' | 'nonce'>,
): RosterMember {
  const firstReplicaId = slotOf(member.replicaId);
  return { ...member, firstReplicaId, movedAt: 0, phase: 'member', phaseVersion: 0 };
}

function slotOf(replicaId: ReplicaId): number {
  return ((replicaId - 1) % memberCountMax) + 1;
}

export function memberNamed({ members }: Roster, nodeId: NodeId): RosterMember | undefined {
  return members.find((member) => member.nodeId === nodeId);
}

/** Whether the member has yet to get its replicas. */
export function isJoining(member: RosterMember | undefined): boolean {
  return member?.phase === 'joiningAsVoter' || member?.phase === 'joiningAsLearner';
}

/** The number that a member gets when it is readmitted. */
export function nextReplicaId(replicaId: ReplicaId): ReplicaId {
  return replicaId + memberCountMax;
}

/** Whether the member with the number `present` had the number `former` before. */
export function isFormerReplicaIdOf(present: ReplicaId, former: ReplicaId): boolean {
  return former < present && (present - former) % memberCountMax === 0;
}

/** Whether the replica belongs to a removed node. False if only a later version knows it. */
export function isRemoved({ members, removedIdMax }: Roster, replicaId: ReplicaId): boolean {
  const isOwner = ({ firstReplicaId }: RosterMember): boolean =>
    firstReplicaId === replicaId || isFormerReplicaIdOf(replicaId, firstReplicaId);
  return replicaId <= removedIdMax && !members.some(isOwner);
}

/** The next version, with one more node. */
export function withMember(
  roster: Roster,
  node: Pick<RosterMember, 'nodeId' | 'endpoint' | 'nonce' | 'phase'>,
): Roster {
  assert(roster.members.length < memberCountMax, 'the roster has room');
  assert(memberNamed(roster, node.nodeId) === undefined, 'the node id is free');
  const taken = new Set(roster.members.map((member) => slotOf(member.replicaId)));
  let replicaId = roster.removedIdMax + 1;
  while (taken.has(slotOf(replicaId))) replicaId += 1;
  const phaseVersion = roster.version + 1;
  const member = { ...node, replicaId, firstReplicaId: replicaId, movedAt: 0, phaseVersion };
  const members = [...roster.members, member].sort((a, b) => (a.nodeId < b.nodeId ? -1 : 1));
  return nextVersion(roster, members);
}

/** The next version, in which members have these phases; undefined if they have them already. */
export function withPhases(
  roster: Roster,
  phaseOf: (member: RosterMember) => MemberPhase,
): Roster | undefined {
  const isSame = (member: RosterMember): boolean => phaseOf(member) === member.phase;
  if (roster.members.every(isSame)) return undefined;
  const phaseVersion = roster.version + 1;
  const members = roster.members.map((member) =>
    isSame(member) ? member : { ...member, phase: phaseOf(member), phaseVersion },
  );
  return nextVersion(roster, members);
}

/** The next version, in which a member has moved; undefined if it has this endpoint already. */
export function withEndpoint(
  roster: Roster,
  { nodeId, endpoint, movedAt }: Pick<RosterMember, 'nodeId' | 'endpoint' | 'movedAt'>,
): Roster | undefined {
  const former = memberNamed(roster, nodeId);
  if (former === undefined || former.endpoint === endpoint) return undefined;
  // `movedAt` must grow with every move, even if the node's clock has gone back, as it may when the
  // node returns with an empty disk.
  const moved = { ...former, endpoint, movedAt: Math.max(movedAt, former.movedAt + 1) };
  const members = roster.members.map((member) => (member === former ? moved : member));
  return nextVersion(roster, members);
}

/** The next version, without these nodes; undefined if it has none of them. */
export function withoutMembers(roster: Roster, nodeIds: readonly NodeId[]): Roster | undefined {
  const removed = roster.members.filter(({ nodeId }) => nodeIds.includes(nodeId));
  if (removed.length === 0) return undefined;
  const isLeaving = removed.every(({ phase }) => phase === 'leaving');
  assert(isLeaving, 'a node is leaving before it is removed');
  const members = roster.members.filter((member) => !removed.includes(member));
  assert(members.length > 0, 'a member remains');
  const removedIdMax = Math.max(roster.removedIdMax, ...removed.map((each) => each.replicaId));
  return { ...nextVersion(roster, members), removedIdMax };
}

function nextVersion(
  { version, removedIdMax, lineage }: Roster,
  members: Roster['members'],
): Roster {
  return { version: version + 1, removedIdMax, lineage, members };
}

/** The roster after the entry with `proposed` was applied. */
export function committedRoster(present: Roster, proposed: Roster): Roster {
  if (proposed.version !== present.version + 1) return present;
  // While the roster has version 0, a readmission changes a member without raising the version. So
  // a proposal with the right version may still lack a readmission. The higher replica id is kept.
  const members = proposed.members.map((member) => {
    const known = memberNamed(present, member.nodeId);
    if (known === undefined || known.replicaId <= member.replicaId) return member;
    return { ...member, replicaId: known.replicaId, nonce: known.nonce };
  });
  return { ...proposed, members };
}

const formatVersion = 1;

export function encodeRoster({ version, removedIdMax, lineage, members }: Roster): Uint8Array {
  const writer = new ByteWriter();
  writer.uint8(formatVersion);
  writer.varint(version);
  writer.varint(removedIdMax);
  writer.varint(lineage.length);
  for (const nonce of lineage) writer.text(nonce);
  writer.varint(members.length);
  for (const member of members) {
    writer.text(member.nodeId);
    writer.varint(member.replicaId);
    writer.varint(member.firstReplicaId);
    writer.text(member.endpoint ?? '');
    writer.varint(member.movedAt);
    writer.text(member.nonce ?? '');
    writer.uint8(phases.indexOf(member.phase));
    writer.varint(member.phaseVersion);
  }
  return writer.finish();
}

/** @throws MalformedBytesError */
export function decodeRoster(bytes: Uint8Array): Roster {
  const reader = new ByteReader(bytes);
  const format = reader.uint8();
  if (format !== formatVersion) throw new MalformedBytesError(`a roster of format ${format}`);
  const version = reader.varint();
  const removedIdMax = reader.varint();
  const lineage = reader.list(lineageMax, () => reader.text());
  const members = reader.list(memberCountMax, () => ({
    nodeId: reader.text(),
    replicaId: reader.varint(),
    firstReplicaId: reader.varint(),
    endpoint: reader.text() || undefined,
    movedAt: reader.varint(),
    nonce: reader.text() || undefined,
    phase: reader.choice(phases),
    phaseVersion: reader.varint(),
  }));
  if (reader.remaining !== 0) throw new MalformedBytesError('extra bytes after a roster');
  const names = new Set(members.map(({ nodeId }) => nodeId));
  const slots = new Set(members.map(({ replicaId }) => slotOf(replicaId)));
  if (members.length === 0 || slots.has(0) || Math.min(names.size, slots.size) < members.length)
    throw new MalformedBytesError('a roster needs members, each with ids of its own');
  return { version, removedIdMax, lineage, members };
}

/** Whether the replica will never vote again, because its node was removed or readmitted. */
export function isRetired(roster: Roster, replicaId: ReplicaId): boolean {
  const isReplaced = roster.members.some((each) => isFormerReplicaIdOf(each.replicaId, replicaId));
  return isReplaced || isRemoved(roster, replicaId);
}
