// The bootstrap record (`Genesis`) and its stored format. The record has the first members and the
// first partition map. A cluster starts only when all first members have accepted the same record,
// and the cluster's id is a hash of it. The roster is the membership as it has changed since.
//
// Each node stores the record together with two more things:
//
// - The admissions: for each member that has accepted the record, the nonce (random id) of its data
//   directory. They show when a member returns with another directory. `control/gossip` exchanges
//   this state between nodes.
// - The origin, if the cluster began with data from a backup, or from the surviving disks of a
//   cluster that lost its quorum (a recovery). The origin is part of the hash, so such a cluster
//   gets a new id.

import { createHash } from 'node:crypto';
import { assert, must } from '../../../base/assert.ts';
import { ByteReader, ByteWriter, MalformedBytesError } from '../../../base/bytes.ts';
import { decode } from '../../../base/codec.ts';
import { KommanderError } from '../../../base/errors.ts';
import { mapCodec } from '../../../cluster/map-format.ts';
import type { PartitionMap } from '../../../cluster/partition-map.ts';
import { decodeRoster, encodeRoster, type Roster } from '../../../cluster/roster.ts';
import {
  decodeSystemState,
  encodeSystemState,
  type SystemState,
} from '../../../cluster/system-state.ts';
import type { Timestamp } from '../../../ports/clock.ts';
import type { GenesisAcceptance, NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { ReplicaId } from '../../../raft/types.ts';
import { timestampWallMs } from '../../../time/timestamp.ts';
import { type Gaps, type GapTable, gapsCodec } from './gaps.ts';
import { decodeMetadata, metaKeys } from './meta.ts';

/** The nonce of a member's data directory, and the member's replica id with that directory. */
export type Admission = Omit<GenesisAcceptance, 'nodeId'>;

/**
 * The record that the cluster was formed with, and the directories that take part.
 * @owner control/gossip
 */
export interface Genesis {
  readonly record: SystemState;
  /**
   * Where the cluster's data came from: the restored backup's hash, a `cutOrigin`, or a
   * `recoveryOrigin`. Undefined if the cluster began empty.
   */
  readonly origin: string | undefined;
  /**
   * The log indexes that a restore or recovery has left out. Absent if the cluster began empty, or
   * its record has format version 2.
   */
  readonly gaps?: GapTable;
  /** The cluster is a restored copy for reading: nothing changes the state of its machines. */
  readonly isReadOnly?: true;
  readonly recordHash: string;
  /**
   * By member, including this node. Of two admissions of one member, the higher replica id wins.
   */
  readonly admissions: Map<NodeId, Admission>;
  /** While the cluster forms: the admissions in each peer's last gossip. They are not stored. */
  listedBy?: Map<NodeId, ReadonlyMap<NodeId, Admission>>;
  /** All first members have accepted the record, as far as this node knows. */
  isComplete: boolean;
}

const formatVersion = 1;
/** The version with an origin. Clusters that began empty keep version 1. */
const restoredVersion = 2;
/** The version with gaps. */
const gapsVersion = 3;
/** As `gapsVersion`, for a read-only copy. */
const readOnlyVersion = 4;
/** Maximum length of a member list in an error message. */
const formedByMax = 2_000;

/** Accepts a record on a node that starts with an empty directory. */
export function newGenesis(record: SystemState, nodeId: NodeId, nonce: string): Genesis {
  return acceptedGenesis({ record, nodeId, nonce, origin: undefined });
}

/** Accepts a record on a node whose directory was restored from the backup `origin`. */
export function restoredGenesis(acceptance: Acceptance & { readonly origin: string }): Genesis {
  return acceptedGenesis(acceptance);
}

/**
 * For a node that accepted `former`, was never admitted to a cluster, and now restarts with other
 * options: accepts the new record instead. The node keeps its nonce, which peers may know already.
 */
export function acceptedAgain(former: Genesis, record: SystemState, nodeId: NodeId): Genesis {
  const ownAdmission = must(former.admissions.get(nodeId), 'a node knows its own nonce');
  const genesis = newGenesis(record, nodeId, ownAdmission.nonce);
  return genesis.recordHash === former.recordHash ? former : genesis;
}

/** The record that nodes without a list of members have agreed on. It contains their nonces. */
export function chosenGenesis(record: SystemState): Genesis {
  const admissions = new Map<NodeId, Admission>();
  for (const { nodeId, nonce, replicaId } of record.members) {
    if (nonce !== undefined) admissions.set(nodeId, { nonce, replicaId });
  }
  const recordHash = hashOf({ record, origin: undefined });
  return {
    record,
    origin: undefined,
    recordHash,
    admissions,
    isComplete: true,
  };
}

interface Acceptance {
  readonly record: SystemState;
  readonly origin: string | undefined;
  readonly gaps?: GapTable;
  readonly isReadOnly?: true;
  readonly nodeId: NodeId;
  readonly nonce: string;
}

function acceptedGenesis({ nodeId, nonce, ...content }: Acceptance): Genesis {
  const { record } = content;
  return {
    ...content,
    recordHash: hashOf(content),
    admissions: new Map([[nodeId, { nonce, replicaId: replicaIdIn(record, nodeId) }]]),
    isComplete: record.members.length === 1,
  };
}

function replicaIdIn(record: SystemState, nodeId: NodeId): ReplicaId {
  const member = record.members.find((each) => each.nodeId === nodeId);
  return must(member, 'a node that accepts the record is a member in it').replicaId;
}

/**
 * The cluster's id, derived from the record and its origin. Nodes with different member lists or
 * backups get different ids and refuse each other.
 */
export function clusterIdOf(genesis: Genesis): string {
  return genesis.recordHash.slice(0, 32);
}

/** A cluster as one of its nodes knows it. */
interface KnownCluster {
  readonly genesis: Genesis;
  readonly roster: Roster;
}

/** The nonces of a cluster's directories. Unlike its id, they differ for each cluster formed. */
export function noncesOf({ genesis, roster }: KnownCluster): string[] {
  return [
    ...new Set([...genesis.admissions.values()].map(({ nonce }) => nonce).concat(roster.lineage)),
  ];
}

/**
 * Whether a node with the same cluster id, which knows these directories, belongs to another
 * cluster. A record of a later version than 0 contains nonces, which make the id unique.
 */
export function isTwin(cluster: KnownCluster, nonces: readonly string[]): boolean {
  if (!cluster.genesis.isComplete || cluster.genesis.record.version > 0) return false;
  const known = new Set(noncesOf(cluster));
  return !nonces.some((nonce) => known.has(nonce));
}

/**
 * The origin of a cluster that replaces `old` after the loss of a quorum. It also replaces the
 * clusters that `old` had replaced. Layout, separated by spaces: `recovery`, the old cluster's id,
 * `contentHash`, then the nonces of all replaced directories.
 */
export function recoveryOrigin(old: KnownCluster, contentHash: string): string {
  return [
    'recovery',
    clusterIdOf(old.genesis),
    contentHash,
    ...noncesOf(old),
    ...replacedNonces(old.genesis),
  ].join(' ');
}

/** Whether the cluster of `genesis` was recovered from `old`, directly or not. */
export function hasReplaced(genesis: Genesis, old: KnownCluster): boolean {
  const replaced = new Set(replacedNonces(genesis));
  return noncesOf(old).some((nonce) => replaced.has(nonce));
}

/** The nonces of the directories of the clusters that this one was recovered from. */
export function replacedNonces({ origin }: Genesis): string[] {
  return origin?.split(' ').slice(3) ?? [];
}

/** The id of the cluster that this one has replaced, if it was formed by a recovery. */
export function recoveredFrom({ origin }: Genesis): string | undefined {
  const [kind, clusterId] = origin?.split(' ') ?? [];
  return kind === 'recovery' ? clusterId : undefined;
}

/** The options that lead to this cluster id, for an error message. Long lists are shortened. */
export function describeFormation(genesis: Genesis): string {
  const { members, map } = genesis.record;
  const list = members
    .map(({ nodeId, endpoint }) => (endpoint === undefined ? nodeId : `${nodeId}=${endpoint}`))
    .join();
  const shown = list.length > formedByMax ? `${list.slice(0, formedByMax)}…` : list;
  const routing = map.keyRouting === 'key' ? '' : ', routed by prefix';
  return `${shown} with ${map.entries.size} partitions${routing}${restoredText(genesis)}`;
}

/** The origin of a cluster that is restored from a recovery point of a continuous backup. */
export function cutOrigin(clusterId: string, sequence: number, timestamp: Timestamp): string {
  return `${clusterId} ${sequence} ${timestamp}`;
}

/** Names the backup in an error: members restored from different ones have the same options. */
function restoredText(genesis: Genesis): string {
  const { origin, isReadOnly } = genesis;
  if (origin === undefined || recoveredFrom(genesis) !== undefined) return '';
  const [id = '', , timestamp] = origin.split(' ');
  const time = new Date(timestampWallMs(Number(timestamp))).toJSON();
  const source = time
    ? `the recovery point of about ${time}`
    : `the single backup ${id.slice(0, 8)}`;
  const restored = isReadOnly ? 'restored read-only' : 'restored';
  return `, ${restored} from ${source} (restore all first members from one backup, with the same --at, --attempt and --read-only)`;
}

/** The current replica id of every member, as far as this node knows. */
export function replicaIdsOf({ admissions }: Genesis, { members }: Roster): Map<NodeId, ReplicaId> {
  return new Map(
    members.map(({ nodeId, replicaId }) => [
      nodeId,
      admissions.get(nodeId)?.replicaId ?? replicaId,
    ]),
  );
}

/** The store's metadata that describes the members. */
export function membersMetadata({
  genesis,
  roster,
}: {
  readonly genesis: Genesis;
  readonly roster: Roster;
}): Map<string, Uint8Array> {
  const meta = new Map<string, Uint8Array>([[metaKeys.genesis, encodeGenesis(genesis)]]);
  if (roster.version > 0) meta.set(metaKeys.roster, encodeRoster(roster));
  return meta;
}

/** The newest roster that a store has. @throws WAL_CORRUPT */
export function storedRoster(genesis: Genesis, meta: ReadonlyMap<string, Uint8Array>): Roster {
  const bytes = meta.get(metaKeys.roster);
  return bytes === undefined
    ? genesis.record
    : decodeMetadata('the roster', () => decodeRoster(bytes));
}

/** The newest partition map that a store has. @throws WAL_CORRUPT */
export function storedMap(genesis: Genesis, meta: ReadonlyMap<string, Uint8Array>): PartitionMap {
  const bytes = meta.get(metaKeys.map);
  return bytes === undefined
    ? genesis.record.map
    : decodeMetadata('the partition map', () => decode(mapCodec, bytes));
}

export function encodeGenesis(genesis: Genesis): Uint8Array {
  const record = encodeSystemState(genesis.record);
  const writer = new ByteWriter();
  assert(!genesis.isReadOnly || genesis.gaps !== undefined, 'a read-only copy was restored');
  if (genesis.gaps !== undefined) writer.uint8(genesis.isReadOnly ? readOnlyVersion : gapsVersion);
  else writer.uint8(genesis.origin === undefined ? formatVersion : restoredVersion);
  writer.uint8(genesis.isComplete ? 1 : 0);
  if (genesis.origin !== undefined) writer.text(genesis.origin);
  if (genesis.gaps !== undefined) writer.block(encodeGaps(genesis.gaps));
  writer.block(record);
  writer.varint(genesis.admissions.size);
  for (const [nodeId, { nonce, replicaId }] of genesis.admissions) {
    writer.text(nodeId);
    writer.text(nonce);
    writer.varint(replicaId);
  }
  return writer.finish();
}

/** @throws WAL_CORRUPT, WAL_VERSION */
export function decodeGenesis(bytes: Uint8Array): Genesis {
  return decodeMetadata('the bootstrap record', () => readGenesis(bytes));
}

/** @throws MalformedBytesError, WAL_VERSION */
export function readGenesis(bytes: Uint8Array): Genesis {
  const reader = new ByteReader(bytes);
  const version = reader.uint8();
  if (version < formatVersion || version > readOnlyVersion) {
    throw new KommanderError(
      `the bootstrap record has version ${version}; this release reads versions 1 to ${readOnlyVersion}`,
      {
        code: 'WAL_VERSION',
        details: { version },
      },
    );
  }
  const completeness = reader.uint8();
  if (completeness > 1) throw new MalformedBytesError(`invalid completeness ${completeness}`);
  const origin = version >= restoredVersion ? reader.text() : undefined;
  const gaps = version >= gapsVersion ? decodeGaps(reader.block()) : undefined;
  const content = {
    record: decodeSystemState(reader.block()),
    origin,
    ...(gaps && { gaps }),
    ...(version === readOnlyVersion && { isReadOnly: true as const }),
  };
  const admissions = new Map<NodeId, Admission>();
  const count = reader.varint();
  for (let i = 0; i < count; i++) {
    const nodeId = reader.text();
    admissions.set(nodeId, { nonce: reader.text(), replicaId: reader.varint() });
  }
  if (reader.remaining !== 0)
    throw new MalformedBytesError('unexpected bytes after a bootstrap record');
  if (admissions.size !== count) throw new MalformedBytesError('the same node is admitted twice');
  const recordHash = hashOf(content);
  const isComplete = completeness === 1;
  return { ...content, recordHash, admissions, isComplete };
}

function encodeGaps(table: GapTable): Uint8Array {
  const writer = new ByteWriter();
  for (const [partitionId, gaps] of table) {
    writer.varint(partitionId);
    gapsCodec.write(writer, gaps);
  }
  return writer.finish();
}

function decodeGaps(bytes: Uint8Array): GapTable {
  const reader = new ByteReader(bytes);
  const table = new Map<PartitionId, Gaps>();
  while (reader.remaining > 0) {
    const partitionId = reader.varint();
    if (table.has(partitionId)) throw new MalformedBytesError('a partition has gaps twice');
    table.set(partitionId, gapsCodec.read(reader));
  }
  return table;
}

function hashOf(content: Pick<Genesis, 'record' | 'origin' | 'gaps' | 'isReadOnly'>): string {
  const { record, origin, gaps, isReadOnly } = content;
  const hash = createHash('sha256').update(encodeSystemState(record));
  if (origin !== undefined) hash.update(origin);
  if (gaps !== undefined) hash.update(encodeGaps(gaps));
  if (isReadOnly) hash.update('read-only');
  return hash.digest('hex');
}

/**
 * Whether the cluster was formed by `bootstrapExpect`, of several nodes. These nodes may have
 * discovered each other through a node that is not a member.
 */
export function isFoundedTogether({ record }: Genesis): boolean {
  return record.version > 0 && record.members.length > 1;
}
