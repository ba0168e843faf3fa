// For the recovery from a lost quorum, reads what the stores of the surviving nodes have, checking
// every byte, and refuses those that do not belong together.

import { isKommanderError, KommanderError } from '../../base/errors.ts';
import type { PartitionMap } from '../../cluster/partition-map.ts';
import type { Roster } from '../../cluster/roster.ts';
import { decodeSystemState, type SystemState } from '../../cluster/system-state.ts';
import { isBehind, nextStart, storedStarts } from '../../node/control/gossip/starts.ts';
import { type CodeRecord, storedCodeRecord } from '../../node/shared/formats/code-record.ts';
import {
  type Admission,
  clusterIdOf,
  decodeGenesis,
  type Genesis,
  noncesOf,
  storedMap,
  storedRoster,
} from '../../node/shared/formats/genesis-record.ts';
import { metaKeys, storedRuntime } from '../../node/shared/formats/meta.ts';
import {
  machinePart,
  type NamedSnapshot,
  partOf,
  sessionTablePart,
} from '../../node/shared/formats/snapshot-descriptor.ts';
import { storedData } from '../../node/shared/state-stream.ts';
import { storedTime } from '../../node/shared/time/marks.ts';
import { checksumAfter } from '../../ports/checksum.ts';
import type { Timestamp } from '../../ports/clock.ts';
import type { SnapshotStore } from '../../ports/snapshot-store.ts';
import type { StoreItem } from '../../ports/store-items.ts';
import type { MemberStart, NodeId } from '../../ports/transport.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { describeFacts } from '../inspection.ts';
import { addItem, endReplica, newReplica, type Replica } from './replicas.ts';
import { itemsWithoutSkipped } from './skips.ts';

/** The closed store of a node of the old cluster. It is only read. */
export interface OldStore {
  readonly path: string;
  readonly snapshots: Pick<SnapshotStore, 'open'>;
  /**
   * A partition's Raft state comes before its runs (blocks of entries), which are together and
   * ascend.
   */
  items(only?: PartitionId): AsyncIterable<StoreItem>;
}

interface Identity extends Admission {
  readonly nodeId: NodeId;
  readonly incarnation: number;
  readonly clockFloor: Timestamp;
  /** The runtime of its last start; undefined if its metadata lacks that key. */
  readonly runtime: string | undefined;
  readonly code: CodeRecord;
  /**
   * What the node would announce at its next start, and what it last heard from each peer.
   * Comparing them reveals an outdated copy of a directory (`isOlderCopy`).
   */
  readonly start: MemberStart;
  readonly peerStarts: ReadonlyMap<NodeId, MemberStart>;
  readonly genesis: Genesis;
  readonly roster: Roster;
  readonly map: PartitionMap;
}

export interface Survivor extends Identity {
  readonly store: OldStore;
  readonly replicas: ReadonlyMap<PartitionId, Replica>;
  /** The two parts of the state in the snapshot of partition 0. */
  readonly system: SystemState;
  readonly systemSessionTable: Uint8Array | undefined;
}

/**
 * @returns ascending by node id
 * @throws WRONG_CLUSTER, INVALID_ARGUMENT, WAL_CORRUPT, WAL_VERSION, WAL_FAILED
 */
export async function survivorsIn(stores: readonly OldStore[]): Promise<Survivor[]> {
  const survivors: Survivor[] = [];
  for (const store of stores) {
    const items = await itemsWithoutSkipped((only) => store.items(only));
    const survivor = await survivorIn({ path: store.path, snapshots: store.snapshots, items });
    for (const other of survivors) checkSameCluster(other, survivor);
    survivors.push(survivor);
  }
  return survivors.sort((a, b) => (a.nodeId < b.nodeId ? -1 : 1));
}

/**
 * Whether another survivor knows a later state of this directory. It may then lack writes that it
 * has acknowledged.
 */
export function isOlderCopy({ nodeId, start }: Survivor, survivors: readonly Survivor[]): boolean {
  return survivors.some(({ peerStarts }) => {
    const known = peerStarts.get(nodeId);
    return known !== undefined && isBehind(start, known);
  });
}

/** The bytes of a stored snapshot. @throws SNAPSHOT_CORRUPT */
export async function* snapshotPieces(
  { snapshots }: OldStore,
  { name, ...facts }: NamedSnapshot,
): AsyncGenerator<Uint8Array> {
  const reader = await snapshots.open(name, facts);
  try {
    yield* storedData(reader, { offset: 0, byteLength: facts.byteLength });
  } finally {
    await reader.close();
  }
}

async function survivorIn(store: OldStore): Promise<Survivor> {
  const meta = new Map<string, Uint8Array>();
  const replicas = new Map<PartitionId, Replica>();
  let isSuspect = false;
  for await (const item of store.items()) {
    if (item.kind === 'metadata') {
      meta.set(item.name, new Uint8Array(item.value));
      continue;
    }
    const { partitionId } = item.kind === 'damage' ? item.damage : item;
    isSuspect ||= partitionId === undefined;
    if (partitionId === undefined) continue;
    const replica = replicas.get(partitionId) ?? newReplica(partitionId);
    replicas.set(partitionId, replica);
    addItem(replica, item);
  }
  const identity = identityIn(store, meta);
  for (const replica of replicas.values()) {
    endReplica(replica);
    replica.isSuspect ||= isSuspect;
    replica.hasState &&= await isIntact(store, replica.descriptor?.stored);
  }
  const [state, systemSessionTable] = await systemParts(store, replicas.get(0));
  const system = state === undefined ? identity.genesis.record : decodeSystemState(state);
  return { ...identity, store, replicas, system, systemSessionTable };
}

function identityIn({ path }: OldStore, meta: ReadonlyMap<string, Uint8Array>): Identity {
  const { nodeId = '', incarnation } = describeFacts(meta);
  const { floor: clockFloor } = storedTime(meta);
  const record = meta.get(metaKeys.genesis);
  const genesis = record && decodeGenesis(record);
  const admission = genesis?.admissions.get(nodeId);
  if (genesis?.isComplete !== true || admission === undefined)
    throw unusableStoreError(
      path,
      'has never taken part in a cluster, or its record of that is damaged; leave it out',
    );
  const [roster, map] = [storedRoster(genesis, meta), storedMap(genesis, meta)];
  const start = nextStart(meta, {
    nodeId,
    nonce: admission.nonce,
    incarnation: incarnation + 1,
    startId: '',
    syncedAt: 0,
  });
  const peerStarts = storedStarts(meta);
  const runtime = meta.has(metaKeys.fullRuntime) ? storedRuntime(meta) : undefined;
  const lastRun = { incarnation, clockFloor, runtime, code: storedCodeRecord(meta) };
  return { ...admission, ...lastRun, start, peerStarts, nodeId, genesis, roster, map };
}

async function isIntact(store: OldStore, snapshot: NamedSnapshot | undefined): Promise<boolean> {
  if (snapshot === undefined) return true;
  try {
    let checksum = 0;
    for await (const piece of snapshotPieces(store, snapshot))
      checksum = checksumAfter(checksum, piece);
    return checksum === snapshot.checksum;
  } catch (error) {
    if (isKommanderError(error, 'SNAPSHOT_CORRUPT')) return false;
    throw error;
  }
}

async function systemParts(
  store: OldStore,
  replica: Replica | undefined,
): Promise<(Uint8Array | undefined)[]> {
  if (replica?.descriptor?.stored === undefined || !replica.hasState) return [];
  const pieces: Uint8Array[] = [];
  for await (const piece of snapshotPieces(store, replica.descriptor.stored)) pieces.push(piece);
  const bytes = Buffer.concat(pieces);
  return [machinePart, sessionTablePart].map((name) => {
    const part = partOf(replica.descriptor, name);
    return part && bytes.subarray(part.offset, part.offset + part.byteLength);
  });
}

function checkSameCluster(one: Survivor, other: Survivor): void {
  const [expected, actual] = [clusterIdOf(one.genesis), clusterIdOf(other.genesis)];
  if (expected !== actual || !isSameHistory(one, other)) {
    const which =
      expected === actual
        ? 'which were formed from the same list of members'
        : `${expected} and ${actual}`;
    throw new KommanderError(
      `${one.store.path} and ${other.store.path} belong to different clusters, ${which}; give only the directories of one`,
      { code: 'WRONG_CLUSTER', details: { expected, actual } },
    );
  }
  if (one.nodeId === other.nodeId)
    throw unusableStoreError(
      other.store.path,
      `belongs to node ${one.nodeId}, as ${one.store.path} does; give only the newer one`,
    );
}

/**
 * Two clusters that were formed from the same member list have the same id. They are told apart by
 * the lineage of their membership, or by the nonces of their data directories.
 */
function isSameHistory(one: Survivor, other: Survivor): boolean {
  if (one.roster.version > 0 && other.roster.version > 0)
    return one.roster.lineage.join() === other.roster.lineage.join();
  return noncesOf(one).some((nonce) => noncesOf(other).includes(nonce));
}

function unusableStoreError(path: string, problem: string): KommanderError {
  return new KommanderError(`${path} ${problem}`, {
    code: 'INVALID_ARGUMENT',
    details: { argument: 'DIR', path },
  });
}
