// Determines a node's initial state: the bootstrap record (`genesis`), membership (`roster`) and
// partitions from its store, or new ones from its options. Options that contradict the store are
// refused.

import { must } from '../../../base/assert.ts';
import { utf8Text } from '../../../base/bytes.ts';
import { invalidOption, KommanderError } from '../../../base/errors.ts';
import { readmissionAdvice } from '../../../base/wording.ts';
import { type AcceptorState, decodeAcceptor } from '../../../cluster/acceptor.ts';
import { isRetired, type PartitionMap, partitionIdsOf } from '../../../cluster/partition-map.ts';
import { isRemoved, type Roster } from '../../../cluster/roster.ts';
import { genesisState } from '../../../cluster/system-state.ts';
import type { StoredPartition, WalContents } from '../../../ports/wal.ts';
import { drawNonce } from '../../../time/seed.ts';
import { baseDescriptor, newStoredPartition } from '../../replica/index.ts';
import type { FirstMembers, Genesis, NodeSettings } from '../../shared/index.ts';
import {
  acceptedAgain,
  checkRestored,
  decodeGenesis,
  decodeMetadata,
  metaKeys,
  newGenesis,
  storedRoster,
} from '../../shared/index.ts';
import { nodeRemoved } from '../gossip/roster.ts';

/** The cluster that a node belongs to. */
export interface FirstState {
  readonly genesis: Genesis;
  readonly roster: Roster;
  /** Where members are, according to the options or to the member that admitted this node. */
  readonly endpoints: FirstMembers;
}

/**
 * Returns the stored cluster, or a new cluster of the listed members. A node that must first find
 * its cluster (the option `join`) gets its Paxos acceptor state instead.
 *
 * @throws INVALID_OPTION, WAL_CORRUPT, WAL_VERSION, NODE_REMOVED
 */
export function firstStateOf(
  settings: NodeSettings,
  members: FirstMembers,
  contents: WalContents,
): FirstState | AcceptorState {
  const { nodeId } = settings;
  const stored = storedGenesis(settings, contents);
  const isUnbound = stored === undefined || isReplaceable(stored, contents);
  if (isUnbound && settings.join !== undefined)
    return acceptorOf(contents, stored?.admissions.get(nodeId)?.nonce);
  if (stored === undefined || (isUnbound && members.has(nodeId))) {
    const genesis = listedGenesis(settings, members, stored);
    return { genesis, roster: genesis.record, endpoints: members };
  }
  const roster = storedRoster(stored, contents.meta);
  // Once the members have changed, a list in the options only gives endpoints.
  if (roster.version === 0)
    checkFirstMembers(settings, settings.join === undefined ? members : new Map(), stored);
  const localAdmission = must(stored.admissions.get(nodeId), 'a node knows its own nonce');
  if (isRemoved(roster, localAdmission.replicaId)) throw nodeRemoved(nodeId);
  checkPartitions(settings, stored);
  return { genesis: stored, roster, endpoints: members };
}

function storedGenesis(
  { nodeId }: NodeSettings,
  { meta, partitions }: WalContents,
): Genesis | undefined {
  checkRestored(meta);
  const stored = meta.get(metaKeys.genesis);
  if (stored === undefined && partitions.length > 0) {
    throw new KommanderError(
      'the store has partitions but no bootstrap record: it is damaged, or it was not written by a Kommander node',
      { code: 'WAL_CORRUPT' },
    );
  }
  // Until the node has a cluster it may get another id, because its first id may be taken.
  if (stored === undefined) return undefined;
  const owner = meta.get(metaKeys.nodeId);
  const ownerId =
    owner === undefined ? undefined : decodeMetadata('a node id', () => utf8Text(owner));
  if (ownerId !== undefined && ownerId !== nodeId) {
    // This is another member's log and votes: with them, the node could vote twice or break the
    // promises of both.
    throw invalidOption('nodeId', `is "${nodeId}", but the data directory belongs to "${ownerId}"`);
  }
  return decodeGenesis(stored);
}

/**
 * @param nonce the nonce with which this directory accepted a member list earlier. It is reused,
 * because those members may have formed their cluster with it.
 */
function acceptorOf({ meta }: WalContents, nonce: string = drawNonce()): AcceptorState {
  const stored = meta.get(metaKeys.acceptor);
  if (stored === undefined) return { nonce, promised: 0, accepted: undefined };
  return decodeMetadata('the acceptor state', () => decodeAcceptor(stored));
}

function listedGenesis(
  { nodeId, partitions, keyRouting }: NodeSettings,
  members: FirstMembers,
  former: Genesis | undefined,
): Genesis {
  if (members.size === 0) {
    throw invalidOption(
      'members',
      'is missing: list all first members, the same on every node, or use join or bootstrapExpect; discovery finds endpoints but does not make nodes members',
    );
  }
  if (!members.has(nodeId))
    throw invalidOption(
      'members',
      `does not list this node, "${nodeId}": members, or a staticDiscovery in its place, names all nodes and not only the others`,
    );
  const record = genesisState(members, partitions, keyRouting);
  return former === undefined
    ? newGenesis(record, nodeId, drawNonce())
    : acceptedAgain(former, record, nodeId);
}

function checkFirstMembers(
  { nodeId }: NodeSettings,
  members: FirstMembers,
  genesis: Genesis,
): void {
  const firstMemberIds = genesis.record.members.map((member) => member.nodeId);
  if (!firstMemberIds.includes(nodeId)) {
    throw invalidOption(
      'nodeId',
      `is "${nodeId}", but the data directory belongs to a cluster of ${firstMemberIds.join(', ')}`,
    );
  }
  const listsOtherMembers =
    members.size > 0 && firstMemberIds.join() !== [...members.keys()].sort().join();
  if (listsOtherMembers) {
    const listedIds = [...members.keys()].sort().join(', ');
    throw invalidOption(
      'members',
      `lists ${listedIds}, but the cluster was formed by ${firstMemberIds.join(', ')}`,
    );
  }
}

/** @throws INVALID_OPTION the options name other partitions than the cluster was formed with */
export function checkPartitions(
  { partitions, requiresPartitions, keyRouting }: NodeSettings,
  genesis: Genesis,
): void {
  const { map } = genesis.record;
  const count = map.entries.size;
  if ((keyRouting ?? map.keyRouting) !== map.keyRouting)
    throw invalidOption(
      'keyRouting',
      `is '${keyRouting}', but the cluster was formed with '${map.keyRouting}'`,
    );
  // After a restore or recovery, the initial map may have named machines. `count` then covers the
  // partitions of all of them, and cannot be compared with the option.
  if (!requiresPartitions || map.machines.length > 0) return;
  // Nor does that map tell with how many of its ids the former cluster was formed.
  const mayBeFormerCount = genesis.origin !== undefined && partitions < map.nextPartitionId;
  if (count !== partitions && !mayBeFormerCount) {
    throw invalidOption('partitions', `is ${partitions}, but the cluster was formed with ${count}`);
  }
}

/**
 * Whether the stored record may still be replaced: the node was never admitted with it and its log
 * is empty. A mistake in the options of the first start can then be corrected with a restart,
 * without emptying the directory. A restored backup is bound to the members for which it was
 * restored.
 */
function isReplaceable({ isComplete, origin }: Genesis, { partitions }: WalContents): boolean {
  const isUntouched = partitions.every(
    ({ lastIndex, base, hardState }) => lastIndex === 0 && base.index === 0 && hardState.term === 0,
  );
  return !isComplete && origin === undefined && isUntouched;
}

/**
 * All partitions of the cluster. They are loaded from the store, or created with all initial
 * members as voters if the store is empty or has another bootstrap record.
 *
 * @throws WAL_CORRUPT a partition is missing, or its term and vote
 */
export function storedPartitions(
  genesis: Genesis,
  map: PartitionMap,
  contents: WalContents,
): { readonly partition: StoredPartition; readonly isNew: boolean }[] {
  const voters = genesis.record.members.map((member) => member.replicaId);
  const record = contents.meta.get(metaKeys.genesis);
  const isNewRecord =
    record === undefined || decodeGenesis(record).recordHash !== genesis.recordHash;
  if (isNewRecord) {
    const members = { voters, learners: [] };
    return partitionIdsOf(map).map((id) => ({
      partition: newStoredPartition(id, members),
      isNew: true,
    }));
  }
  const storedIds = new Set(contents.partitions.map(({ partitionId }) => partitionId));
  const mappedIds = new Set(partitionIdsOf(map));
  const partitionId = [...mappedIds].find((id) => !storedIds.has(id));
  // A partition is written in one batch with the map that names it, so a missing one was lost.
  // Recreating it could lead to a second vote in the same term.
  if (partitionId !== undefined) {
    throw new KommanderError(
      `partition ${partitionId} is missing in the store, although it was written together with the partition map. ${readmissionAdvice}`,
      { code: 'WAL_CORRUPT', details: { partitionId } },
    );
  }
  for (const stored of contents.partitions) {
    const { partitionId } = stored;
    const loss = mappedIds.has(partitionId) ? lossOfVote(stored) : undefined;
    if (loss === undefined) continue;
    throw new KommanderError(
      `the log store is damaged at partition ${partitionId}: ${loss}. ${readmissionAdvice}`,
      { code: 'WAL_CORRUPT', details: { partitionId } },
    );
  }
  return contents.partitions
    .filter((partition) => isInUse(map, partition))
    .sort((a, b) => a.partitionId - b.partitionId)
    .map((partition) => ({ partition, isNew: false }));
}

function isInUse(
  map: PartitionMap,
  { partitionId, base, lastIndex, hardState }: StoredPartition,
): boolean {
  if (isRetired(map, partitionId))
    return baseDescriptor(partitionId, base)?.range?.isEmptied !== true;
  // A split may be ahead of the map. A partition without a vote or a log is left over from a
  // bootstrap record that was replaced.
  return partitionId < map.nextPartitionId || lastIndex > 0 || hardState.term > 0;
}

/**
 * Says what is wrong if a partition's hard state is missing or older than its log, for opening and
 * for `wal verify`. A node stores a term before or with its entries, so a part of its store is
 * lost.
 */
export function lossOfVote({
  hardState,
  base,
  termRuns,
}: {
  readonly hardState?: { readonly term: number } | undefined;
  readonly base?: { readonly term: number } | undefined;
  readonly termRuns?: readonly { readonly term: number }[];
}): string | undefined {
  const logTerm = Math.max(base?.term ?? 0, termRuns?.at(-1)?.term ?? 0);
  if (hardState !== undefined && hardState.term >= logTerm) return undefined;
  return `there is no hard state of term ${logTerm} or later`;
}
