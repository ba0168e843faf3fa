// Readmits a member that has lost its disk (hazard 52). The lost disk held the replica's votes and
// acknowledged entries, so the member returns as a new replica with a new id, which inherits
// neither. The readmission is committed in partition 0. Each partition's leader then changes its
// group step by step (`readmission-step.ts`), and a new leader continues where the last one
// stopped.
//
// The member first restarts with an empty data directory, and presents that directory's nonce (its
// random id) to its peers. An administrator then calls `readmit` on one of them (`node.ts`), which
// uses this file to check the request and to build the entry.

import { KommanderError } from '../../../base/errors.ts';
import { nextReplicaId, type RosterMember } from '../../../cluster/roster.ts';
import { encodeReadmission, type Readmission } from '../../../cluster/system-state.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { ReplicaId } from '../../../raft/types.ts';
import { isConnected, otherDirectoryOf, releaseRefusal } from '../../peers/index.ts';
import type { Partition } from '../../replica/index.ts';
import { formerReplicas } from '../../replica/index.ts';
import type { ReadmissionResult } from '../../shared/index.ts';
import { OutgoingPayload, systemTypes, typeBytes } from '../../shared/index.ts';
import type { Control } from '../state/context.ts';

/**
 * The readmission to commit in partition 0; undefined if the member's current directory was already
 * readmitted.
 *
 * @throws INVALID_ARGUMENT, UNKNOWN_NODE, READMISSION_REFUSED
 */
export function readmissionOf(control: Control, nodeId: NodeId): Readmission | undefined {
  const { peers } = control;
  const member = memberOf(control, nodeId);
  if (nodeId === control.settings.nodeId)
    throw refused(nodeId, 'a node cannot readmit itself; send the request to another node');
  // The data directory that the node has presented in place of its admitted one, if any.
  const directory = otherDirectoryOf(peers, nodeId);
  if (directory === undefined) {
    // A member whose id has changed was readmitted before, so this is a repeated request.
    if (member.replicaId !== member.firstReplicaId) return undefined;
    throw refused(
      nodeId,
      'it has not connected to this node with an empty directory; start it with one, then try again',
    );
  }
  if (!directory.isEmpty) {
    throw refused(
      nodeId,
      'its directory contains old data; empty the directory, start the node (with the option join or --join, if it formed the cluster alone), then try again',
    );
  }
  const refusal = isConnected(peers, nodeId) ? releaseRefusal(peers, nodeId) : undefined;
  if (refusal !== undefined) throw refused(nodeId, refusal);
  // The readmission is committed, but the readmitted node has not heard of it yet.
  if (member.nonce === directory.nonce) return undefined;
  return { nodeId, replicaId: nextReplicaId(member.replicaId), nonce: directory.nonce };
}

export function readmissionPayload(readmission: Readmission): OutgoingPayload {
  return new OutgoingPayload(typeBytes(systemTypes.readmission), encodeReadmission(readmission));
}

/**
 * The member after its readmission. @throws READMISSION_REFUSED another caller readmitted it with a
 * different directory
 */
export function readmissionResult(
  control: Control,
  nodeId: NodeId,
  readmission: Readmission | undefined,
): ReadmissionResult {
  const { replicaId, nonce } = memberOf(control, nodeId);
  if (readmission !== undefined && nonce !== readmission.nonce) {
    throw refused(
      nodeId,
      'another caller has readmitted it with a different directory in the meantime; see status()',
    );
  }
  return { nodeId, replicaId };
}

function memberOf(control: Control, nodeId: NodeId): RosterMember {
  const { members } = control.cluster.roster;
  const member = members.find((each) => each.nodeId === nodeId);
  if (member !== undefined) return member;
  const names = members.map((each) => each.nodeId).join(', ');
  throw new KommanderError(`"${nodeId}" is not a member; the members are ${names}`, {
    code: 'UNKNOWN_NODE',
    details: { nodeId },
  });
}

/** The partitions in which a member is a voter, a learner or being readmitted. */
export interface MemberParts {
  readonly voterOf: readonly PartitionId[];
  readonly learnerOf: readonly PartitionId[];
  readonly readmittingIn: readonly PartitionId[];
}

export function partitionRolesOf(
  control: Control,
  nodeId: NodeId,
  partitions: readonly Partition[],
): MemberParts {
  const replicaId = control.peers.replicaIds.get(nodeId) ?? 0;
  const isIn = (list: (partition: Partition) => readonly ReplicaId[]): PartitionId[] =>
    partitions.filter((each) => list(each).includes(replicaId)).map(({ id }) => id);
  return {
    voterOf: isIn(({ raft }) => raft.confState.voters),
    learnerOf: isIn(({ raft }) => raft.confState.learners),
    readmittingIn: partitions
      .filter(({ raft }) => formerReplicas(raft.confState, replicaId).length > 0)
      .map(({ id }) => id),
  };
}

function refused(nodeId: NodeId, reason: string): KommanderError {
  return new KommanderError(`"${nodeId}" was not readmitted: ${reason}`, {
    code: 'READMISSION_REFUSED',
    details: { nodeId, reason },
  });
}
