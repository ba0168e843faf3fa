// The state of partition 0 (the system partition), and its binary formats: the cluster's id, its
// members and the partition map. The bootstrap record is its first version; from then on the
// replicated copy is authoritative.

import { ByteReader, ByteWriter, MalformedBytesError } from '../base/bytes.ts';
import { decode, encode } from '../base/codec.ts';
import { memberCountMax } from '../base/node-limits.ts';
import type { Endpoint, NodeId } from '../ports/transport.ts';
import type { ReplicaId } from '../raft/types.ts';
import {
  brokenRuleOf,
  evenRanges,
  type HashRange,
  type KeyRouting,
  partitionCountMax,
} from './hash-ranges.ts';
import { checkedMap, mapCodec } from './map-format.ts';
import { firstMap, type PartitionMap } from './partition-map.ts';
import { decodeRoster, encodeRoster, nextReplicaId, plainMember, type Roster } from './roster.ts';

/** A member with an emptied disk returns as a new replica. */
export interface Readmission {
  readonly nodeId: NodeId;
  /** Its new number. */
  readonly replicaId: ReplicaId;
  /** The nonce of its new directory. */
  readonly nonce: string;
}

export interface SystemState extends Roster {
  readonly map: PartitionMap;
}

const formatVersion = 1;
/** The format with a versioned roster. Until its roster changes, a cluster keeps format 1. */
const rosterFormatVersion = 2;
/** The format for a map that is more than a list of ranges. */
const mapFormatVersion = 3;

/**
 * The first state of a static cluster. Nodes with the same member list get the same state.
 *
 * @param members 1 … `memberCountMax` node ids, with or without their endpoints
 */
export function genesisState(
  members: ReadonlyMap<NodeId, Endpoint | undefined>,
  partitionCount: number,
  keyRouting: KeyRouting = 'key',
): SystemState {
  const sorted = [...members].sort(([a], [b]) => (a < b ? -1 : 1));
  return {
    version: 0,
    removedIdMax: 0,
    lineage: [],
    members: sorted.map(([nodeId, endpoint], position) =>
      plainMember({
        nodeId,
        replicaId: position + 1,
        endpoint,
        nonce: undefined,
      }),
    ),
    map: firstMap(evenRanges(partitionCount), keyRouting),
  };
}

/**
 * The state after a readmission. Its members are unchanged when the readmission does not follow the
 * member's current number.
 */
export function readmitted(state: SystemState, readmission: Readmission): SystemState {
  const { nodeId, replicaId, nonce } = readmission;
  const members = state.members.map((member) => {
    const isNext = member.nodeId === nodeId && nextReplicaId(member.replicaId) === replicaId;
    return isNext ? { ...member, replicaId, nonce } : member;
  });
  // Roster version 0 stays 0: releases without roster versions apply readmissions too, and all
  // replicas must reach the same state.
  return { ...state, version: state.version === 0 ? 0 : state.version + 1, members };
}

export function encodeReadmission({ nodeId, replicaId, nonce }: Readmission): Uint8Array {
  const writer = new ByteWriter();
  writer.uint8(formatVersion);
  writer.text(nodeId);
  writer.varint(replicaId);
  writer.text(nonce);
  return writer.finish();
}

/** @throws MalformedBytesError */
export function decodeReadmission(bytes: Uint8Array): Readmission {
  const reader = new ByteReader(bytes);
  const version = reader.uint8();
  if (version !== formatVersion) throw new MalformedBytesError(`readmission version ${version}`);
  const readmission = { nodeId: reader.text(), replicaId: reader.varint(), nonce: reader.text() };
  if (reader.remaining !== 0) throw new MalformedBytesError('extra bytes after a readmission');
  return readmission;
}

export function encodeSystemState(state: SystemState): Uint8Array {
  const writer = new ByteWriter();
  if (!isOnlyRanges(state.map)) {
    writer.uint8(mapFormatVersion);
    writer.block(encodeRoster(state));
    mapCodec.write(writer, state.map);
    return writer.finish();
  }
  if (state.version === 0) {
    writer.uint8(formatVersion);
    writer.varint(state.members.length);
    for (const member of state.members) {
      writer.text(member.nodeId);
      writer.varint(member.replicaId);
      writer.text(member.endpoint ?? '');
      writer.text(member.nonce ?? '');
    }
  } else {
    writer.uint8(rosterFormatVersion);
    writer.block(encodeRoster(state));
  }
  writer.varint(state.map.ranges.length);
  for (const range of state.map.ranges) {
    writer.varint(range.partitionId);
    writer.varint(range.endHash);
  }
  return writer.finish();
}

/** Whether the list of ranges describes the whole map. */
function isOnlyRanges(map: PartitionMap): boolean {
  if (map.version > 0) return false;
  let lastId = 0;
  for (const { partitionId, range, rangeVersion, origin, placement } of map.entries.values()) {
    if (range === undefined || rangeVersion > 0 || origin.kind !== 'genesis') return false;
    if (placement.replicationFactor !== undefined || placement.labels.length > 0) return false;
    lastId = partitionId;
  }
  const actual = encode(mapCodec, { ...map, entries: new Map() });
  const plain = encode(mapCodec, { ...firstMap([]), nextPartitionId: lastId + 1 });
  return actual.byteLength === plain.byteLength && actual.every((byte, at) => byte === plain[at]);
}

/** @throws MalformedBytesError */
export function decodeSystemState(bytes: Uint8Array): SystemState {
  const reader = new ByteReader(bytes);
  const version = reader.uint8();
  if (version === mapFormatVersion)
    return {
      ...decodeRoster(reader.block()),
      map: decode(mapCodec, reader.view(reader.remaining)),
    };
  if (version !== formatVersion && version !== rosterFormatVersion)
    throw new MalformedBytesError(`system state version ${version}`);
  const roster = version === formatVersion ? firstRoster(reader) : decodeRoster(reader.block());
  if (version === rosterFormatVersion && roster.version === 0)
    throw new MalformedBytesError('a first roster in the format of later ones');
  const rangeCount = reader.varint();
  if (rangeCount > partitionCountMax) throw new MalformedBytesError(`${rangeCount} hash ranges`);
  const ranges: HashRange[] = [];
  let fromHash = 0;
  for (let i = 0; i < rangeCount; i++) {
    const partitionId = reader.varint();
    const endHash = reader.varint();
    ranges.push({ partitionId, fromHash, endHash });
    fromHash = endHash;
  }
  if (reader.remaining !== 0) throw new MalformedBytesError('extra bytes after a system state');
  const broken = brokenRuleOf(ranges);
  if (broken !== undefined) throw new MalformedBytesError(`invalid hash ranges: ${broken}`);
  return { ...roster, map: checkedMap(firstMap(ranges)) };
}

function firstRoster(reader: ByteReader): Roster {
  const members = reader.list(memberCountMax, () =>
    plainMember({
      nodeId: reader.text(),
      replicaId: reader.varint(),
      endpoint: reader.text() || undefined,
      nonce: reader.text() || undefined,
    }),
  );
  return { version: 0, removedIdMax: 0, lineage: [], members };
}
