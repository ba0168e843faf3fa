// Replicas with other commands in one version exchange no message, so they never form a quorum
// together. To Raft, that is a partition of the network (docs/internals/edits.md).

import { spaceOf } from '../../cluster/partition-map.ts';
import type { MachineFingerprint } from '../../ports/fingerprints.ts';
import type { NodeId } from '../../ports/transport.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { factoryOf, nameOfMachine } from '../shared/index.ts';
import type { Replicas } from './state/context.ts';
import type { Edit } from './state/edits.ts';
import type { Partition } from './state/partition.ts';

/** Whether the partition's messages pass from the peer. */
export function passesCodeGate(replicas: Replicas, partition: Partition, peer: NodeId): boolean {
  const { own, isChecking, peers } = replicas.edits;
  if (own.length === 0 || partition.versionState === undefined) return true;
  if (isChecking) return false;
  if (!peers.get(peer)?.edits.length) return true;
  const { version } = partition.versionState.facts;
  return !editsOfPeer(replicas, partition.id, peer).some((edit) => edit.version === version);
}

/** Whether they pass to the peer, which must first know which entries it must not run. */
export function mayTellEntries(replicas: Replicas, partition: Partition, peer: NodeId): boolean {
  const { own, marks, marksRevision, peers } = replicas.edits;
  if (own.length === 0) return true;
  const isTold =
    !marks.has(partition.id) || (peers.get(peer)?.toldRevision ?? marksRevision) === marksRevision;
  return isTold && passesCodeGate(replicas, partition, peer);
}

/** Whether the replica's log has commands of which it does not know if a peer has run them. */
export function isUnsettled({ edits: { marks } }: Replicas, partitionId: PartitionId): boolean {
  return marks.get(partitionId)?.unsettledIndex !== undefined;
}

/** The commands of the partition's service in which the peer differs from this node. */
export function editsOfPeer(replicas: Replicas, partitionId: PartitionId, peer: NodeId): Edit[] {
  return ofPartition(replicas, partitionId, replicas.edits.peers.get(peer)?.edits ?? []);
}

/** Those of the items that concern the partition's service. */
export function ofPartition<Item extends Pick<MachineFingerprint, 'machine'>>(
  replicas: Replicas,
  partitionId: PartitionId,
  items: readonly Item[],
): Item[] {
  const name = items.length === 0 ? undefined : serviceNameOf(replicas, partitionId);
  return items.filter(({ machine }) => machine === name);
}

/** The name that fingerprints have for the partition's machine; undefined without a machine. */
export function serviceNameOf(replicas: Replicas, partitionId: PartitionId): string | undefined {
  if (partitionId === 0) return undefined;
  const { settings, cluster, ranges } = replicas;
  const space = spaceOf(cluster.map, partitionId) ?? ranges.hashSpaces.get(partitionId);
  const factory = factoryOf(settings, cluster.map, space);
  return factory && (nameOfMachine(settings, factory) ?? '');
}
