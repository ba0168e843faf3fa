// Decodes the content of a closed node's store for the command-line tools: the node's metadata, the bases and the
// payloads of entries. Only the host knows these encodings.

import { MalformedBytesError, utf8Text } from '../base/bytes.ts';
import type { Timestamp } from '../ports/clock.ts';
import type { Endpoint, NodeId } from '../ports/transport.ts';
import type { LogBase, PartitionId } from '../ports/wal.ts';
import { ConfChangeKind, decodeConfChange } from '../raft/conf-change.ts';
import { type Entry, EntryKind, payloadOf, type ReplicaId } from '../raft/types.ts';
import { clusterIdOf, decodeGenesis, storedMap, storedRoster } from './formation/genesis-record.ts';
import { checkRestored, decodeMetadata, decodeNumber, metaKeys } from './meta.ts';
import { decodePayload } from './proposals/payload.ts';
import type { NamedSnapshot } from './snapshots/snapshot-descriptor.ts';
import { baseDescriptor } from './snapshots/stored-snapshots.ts';

/** The metadata of a node's store. */
export interface NodeFacts {
  readonly nodeId: NodeId | undefined;
  /** Undefined if the node never started with this store. */
  readonly clusterId: string | undefined;
  /** Number of starts of the node. */
  readonly incarnation: number;
  /** Not below any timestamp that the node has assigned to a stored entry. */
  readonly clockFloor: Timestamp;
  /** Whether all first members had accepted the genesis record, as far as this node knew. */
  readonly isFormed: boolean;
  /** The members, as far as this node knew. */
  readonly members: readonly {
    readonly nodeId: NodeId;
    readonly replicaId: ReplicaId;
    /** Undefined if the member list contained only ids. */
    readonly endpoint: Endpoint | undefined;
  }[];
  /** Number of application partitions of the cluster. */
  readonly partitionCount: number;
}

/** What the base of a partition says about the state at that index. */
export interface BaseFacts {
  /**
   * The stored snapshot; undefined if only the state machine's own store has the state, or there is no state machine.
   */
  readonly snapshot: NamedSnapshot | undefined;
}

/** A decoded entry. */
export interface EntryFacts {
  /**
   * `newTerm`: the empty entry with which a leader starts its term. `unknown`: the payload cannot be decoded.
   */
  readonly kind: 'normal' | 'newTerm' | 'confChange' | 'unknown';
  /** The application's type, or one of the library's. */
  readonly type: string | undefined;
  readonly timestamp: Timestamp | undefined;
  /**
   * The application's data, or a membership change as text, or the undecoded payload. Bytes are a view of the entry.
   */
  readonly data: Uint8Array | string;
}

/**
 * Decodes the node's metadata (`WalContents.meta`).
 *
 * @throws WAL_CORRUPT a value is malformed, or the restore of a backup into the store was interrupted
 * @throws WAL_VERSION a newer version wrote the genesis record
 */
export function describeFacts(meta: ReadonlyMap<string, Uint8Array>): NodeFacts {
  checkRestored(meta);
  const owner = meta.get(metaKeys.nodeId);
  const stored = meta.get(metaKeys.genesis);
  const genesis = stored === undefined ? undefined : decodeGenesis(stored);
  const members = genesis === undefined ? [] : storedRoster(genesis, meta).members;
  return {
    nodeId: owner === undefined ? undefined : decodeMetadata('a node id', () => utf8Text(owner)),
    clusterId: genesis === undefined ? undefined : clusterIdOf(genesis),
    incarnation: decodeNumber(meta.get(metaKeys.incarnation)),
    clockFloor: decodeNumber(meta.get(metaKeys.clockFloor)),
    isFormed: genesis?.isComplete ?? false,
    members: members.map(({ nodeId, replicaId, endpoint, nonce }) => ({
      nodeId,
      replicaId,
      endpoint,
      nonce,
    })),
    partitionCount: genesis === undefined ? 0 : storedMap(genesis, meta).entries.size,
  };
}

/**
 * Decodes the base of a stored partition (`StoredPartition.base`).
 *
 * @throws WAL_CORRUPT it is malformed
 * @throws WAL_VERSION a newer version wrote it
 */
export function describeBase(partitionId: PartitionId, base: LogBase): BaseFacts {
  return { snapshot: baseDescriptor(partitionId, base)?.stored };
}

/** Decodes an entry. Never throws. */
export function describeEntry(entry: Entry): EntryFacts {
  const payload = payloadOf(entry);
  try {
    if (entry.kind === EntryKind.confChange)
      return { ...plain, kind: 'confChange', data: changeText(payload) };
    if (payload.byteLength === 0) return { ...plain, kind: 'newTerm', data: payload };
    const { type, timestamp, data } = decodePayload(entry);
    return { kind: 'normal', type, timestamp, data };
  } catch (error) {
    if (!(error instanceof MalformedBytesError)) throw error;
    return { ...plain, kind: 'unknown', data: payload };
  }
}

const plain = { type: undefined, timestamp: undefined } as const;

function changeText(payload: Uint8Array): string {
  const { changes } = decodeConfChange(payload);
  if (changes.length === 0) return 'leave the joint configuration';
  const names = Object.entries(ConfChangeKind);
  return changes
    .map(({ kind, replica }) => `${names.find(([, code]) => code === kind)?.[0]} ${replica}`)
    .join(', ');
}
