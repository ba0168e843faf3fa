// Refuses a merge in which the source's copies of the entries of `initial` would overwrite the
// target's entries, or bring back those that it has deleted. The check reads only the keys of
// `initial`, and nothing that a replica applies depends on it.

import { flag, record, whole } from '../../../base/codec.ts';
import { partitionRefused } from '../../../cluster/map-commands.ts';
import type { RangeChange } from '../../../cluster/partition-map.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { askPeers, type Topic } from '../../peers/index.ts';
import {
  findForeignEntries,
  partitionOf,
  rangeInMap,
  strandedAdvice,
} from '../../replica/index.ts';
import { findMembers } from '../members/member-lookup.ts';
import { type Operation, roundTripLimits } from '../operation.ts';
import type { Control } from '../state/context.ts';

interface CopiesRequest {
  readonly partitionId: PartitionId;
  /** The other side of the merge. */
  readonly otherId: PartitionId;
}

interface Copies {
  /** Whether the partition has entries whose keys the other side owns. */
  readonly hasOthers: boolean;
  /** The keys of `initial` outside the range whose entries are no mere copies. */
  readonly changedCount: number;
  /** Whether the state is in a version that cannot take the step `confine`. */
  readonly isPlain: boolean;
}

export const copiesTopic: Topic<CopiesRequest, Copies, Control> = {
  name: 'initial-copies',
  callLimit: 'upkeep',
  isReadOnly: true,
  request: record<CopiesRequest>({ partitionId: whole, otherId: whole }),
  response: record<Copies>({ hasOthers: flag, changedCount: whole, isPlain: flag }),
  answer: copiesHere,
};

async function copiesHere(
  { replicas }: Control,
  { partitionId, otherId }: CopiesRequest,
): Promise<Copies> {
  const partition = partitionOf(replicas, partitionId);
  const { entries } = await findForeignEntries(replicas, partition);
  const other = rangeInMap(replicas, otherId);
  return {
    hasOthers: entries.some(({ key }) => other?.has(key)),
    changedCount: entries.filter(({ isCopy }) => !isCopy).length,
    isPlain: partition.versionState?.facts.isPlain === true,
  };
}

/** @throws PARTITION_REFUSED, PARTITION_BUSY; as `findMembers` */
export async function checkCopies(
  operation: Operation,
  { sourceId, targetId }: Pick<RangeChange, 'sourceId' | 'targetId'>,
): Promise<void> {
  const { replicas } = operation.control;
  const mayHaveCopies = (id: PartitionId): boolean =>
    replicas.partitions.get(id)?.versionState?.facts._hasInitialEntries === true;
  if (!mayHaveCopies(sourceId) && !mayHaveCopies(targetId)) return;
  await unchangedCopies(operation, { partitionId: targetId, otherId: sourceId });
  const source = await unchangedCopies(operation, { partitionId: sourceId, otherId: targetId });
  if (source.hasOthers && source.isPlain)
    throw partitionRefused(
      sourceId,
      `its copies of the entries of \`initial\` would overwrite those of partition ${targetId}. Version 1 of a machine with \`apply\` keeps these copies, so deploy a version 2 first`,
    );
}

/** @throws PARTITION_REFUSED the partition has a copy that was changed */
async function unchangedCopies(operation: Operation, request: CopiesRequest): Promise<Copies> {
  const { control } = operation;
  const partition = partitionOf(control.replicas, request.partitionId);
  const { leader, voters } = await findMembers(operation, partition);
  const call = { topic: copiesTopic, request, limits: roundTripLimits(operation) };
  let answers = await askPeers(control.peers, [leader], call);
  if (answers.size === 0) answers = await askPeers(control.peers, voters, call);
  // If no voter answers, this node does. Without a replica it assumes all copies.
  const [copies = await copiesHere(control, request)] = answers.values();
  if (copies.changedCount === 0) return copies;
  throw partitionRefused(
    request.partitionId,
    `it has changed entries of \`initial\` whose keys belong to other partitions, and a merge could delete them: ${copies.changedCount}. ${strandedAdvice}`,
  );
}
