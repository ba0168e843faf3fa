// Decodes the content of a closed node's store for the command-line tools: the node's metadata, the
// bases (where each stored log begins, and the state there) and the payloads of entries. A log
// store does not know these encodings.

import { inspect } from 'node:util';
import { MalformedBytesError, utf8Text } from '../base/bytes.ts';
import { decode } from '../base/codec.ts';
import { escapeControlCharacters } from '../base/shown-json.ts';
import { plainHashes } from '../cluster/hash-ranges.ts';
import { mapCommandCodec, type RangeStep, rangeStepCodec } from '../cluster/map-format.ts';
import { type PartitionMap, partitionIdsOf, partitionsOfSpace } from '../cluster/partition-map.ts';
import { baseDescriptor } from '../node/replica/snapshots/stored.ts';
import { firstRangeState } from '../node/replica/state/ranges.ts';
import {
  clusterIdOf,
  decodeGenesis,
  storedMap,
  storedRoster,
} from '../node/shared/formats/genesis-record.ts';
import {
  checkRestored,
  decodeMetadata,
  decodeNumber,
  metaKeys,
} from '../node/shared/formats/meta.ts';
import { decodePayload } from '../node/shared/formats/payload.ts';
import { type SessionEntry, sessionEntryCodec } from '../node/shared/formats/session-entries.ts';
import type { NamedSnapshot } from '../node/shared/formats/snapshot-descriptor.ts';
import { systemTypes } from '../node/shared/formats/system-types.ts';
import type { Timestamp } from '../ports/clock.ts';
import { type LeaderStep, serviceStepCodec, statementLimitIn } from '../ports/service-steps.ts';
import type { Endpoint, NodeId } from '../ports/transport.ts';
import type { LogBase, PartitionId } from '../ports/wal.ts';
import { ConfChangeKind, decodeConfChange } from '../raft/conf-change.ts';
import { type Entry, EntryKind, payloadOf, type ReplicaId } from '../raft/types.ts';
import type { Call } from '../services/call.ts';
import { callType, decodeCall } from '../services/service/formats.ts';
import { aliasMin } from '../services/service/versions.ts';

/** The metadata of a node's store. */
export interface NodeFacts {
  readonly nodeId: NodeId | undefined;
  /** Undefined if the node never started with this store. */
  readonly clusterId: string | undefined;
  /** Number of starts of the node. */
  readonly incarnation: number;
  /** Not below any timestamp that the node has assigned to a stored entry. */
  readonly clockFloor: Timestamp;
  /** Whether all first members had accepted the bootstrap record, as far as this node knew. */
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
  /** The partitions of the newest map that the node knew, including partition 0. */
  readonly partitionIds: readonly PartitionId[];
  /** The partitions of each name of the option `machines`; absent if the map has no names. */
  readonly machines?: Readonly<Record<string, readonly PartitionId[]>>;
  /** Other ids below this one were removed or merged. */
  readonly nextPartitionId: PartitionId;
}

/** What the base of a partition says about the state at that index. */
export interface BaseFacts {
  /**
   * The stored snapshot; undefined if only the state machine's own store has the state, or there is
   * no state machine.
   */
  readonly snapshot: NamedSnapshot | undefined;
  /** The version of the last split or merge in the state; 0 if there was none. */
  readonly rangeVersion: number;
  /** Set if this partition is frozen as the source of a merge: the id of the merge's target. */
  readonly sealedFor: PartitionId | undefined;
  /**
   * The node has given up the state: the replica was moved away, or the partition has left the map.
   */
  readonly isReleased: boolean;
}

/** A decoded entry. */
export interface EntryFacts {
  /**
   * `newTerm`: the empty entry with which a leader starts its term. `unknown`: the payload cannot
   * be decoded.
   */
  readonly kind: 'normal' | 'newTerm' | 'confChange' | 'unknown';
  /** The application's type, or one of the library's. */
  readonly type: string | undefined;
  readonly timestamp: Timestamp | undefined;
  /**
   * The application's data, or a change of members, map or range as text, or the undecoded payload.
   * Bytes are a view of the entry.
   */
  readonly data: Uint8Array | string;
  /**
   * Set for a merge: the source's final state, which the store needs in order to apply the entry.
   */
  readonly neededBase?: { readonly partitionId: PartitionId; readonly rangeVersion: number };
}

/**
 * Decodes the node's metadata (`WalContents.meta`).
 *
 * @throws WAL_CORRUPT a value is malformed, or the restore of a backup into the store was
 *   interrupted
 * @throws WAL_VERSION a newer version wrote the bootstrap record
 */
export function describeFacts(meta: ReadonlyMap<string, Uint8Array>): NodeFacts {
  checkRestored(meta);
  const owner = meta.get(metaKeys.nodeId);
  const stored = meta.get(metaKeys.genesis);
  const genesis = stored === undefined ? undefined : decodeGenesis(stored);
  const members = genesis === undefined ? [] : storedRoster(genesis, meta).members;
  const map = genesis === undefined ? undefined : storedMap(genesis, meta);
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
    partitionCount: map?.entries.size ?? 0,
    partitionIds: map === undefined ? [] : partitionIdsOf(map),
    nextPartitionId: map?.nextPartitionId ?? 0,
    ...(map?.machines.some(Boolean) && { machines: partitionsByName(map) }),
  };
}

function partitionsByName(map: PartitionMap): Record<string, PartitionId[]> {
  return Object.fromEntries(
    map.machines.flatMap((name, space) => (name ? [[name, partitionsOfSpace(map, space)]] : [])),
  );
}

/**
 * Decodes the base of a stored partition (`StoredPartition.base`).
 *
 * @throws WAL_CORRUPT it is malformed
 * @throws WAL_VERSION a newer version wrote it
 */
export function describeBase(partitionId: PartitionId, base: LogBase): BaseFacts {
  const { stored: snapshot, range = firstRangeState } = baseDescriptor(partitionId, base) ?? {};
  const { version: rangeVersion, sealedFor, isEmptied: isReleased } = range;
  return { snapshot, rangeVersion, sealedFor, isReleased };
}

/** Decodes an entry. Never throws. */
export function describeEntry(entry: Entry): EntryFacts {
  const payload = payloadOf(entry);
  try {
    if (entry.kind === EntryKind.confChange)
      return { ...withoutTypeAndTime, kind: 'confChange', data: changeText(payload) };
    if (payload.byteLength === 0) return { ...withoutTypeAndTime, kind: 'newTerm', data: payload };
    const { type, timestamp, data } = decodePayload(entry);
    return { kind: 'normal', type, timestamp, ...contentOf(type, data) };
  } catch (error) {
    if (!(error instanceof MalformedBytesError)) throw error;
    return { ...withoutTypeAndTime, kind: 'unknown', data: payload };
  }
}

const withoutTypeAndTime = { type: undefined, timestamp: undefined } as const;

type Content = Pick<EntryFacts, 'data' | 'neededBase'>;

function contentOf(type: string, data: Uint8Array): Content {
  if (type === systemTypes.range) return stepContent(decode(rangeStepCodec, data));
  if (type === systemTypes.sessionTable)
    return { data: sessionTableText(decode(sessionEntryCodec, data)) };
  if (type === systemTypes.service) return { data: serviceText(decode(serviceStepCodec, data)) };
  if (type !== systemTypes.map) return { data: callText(type, data) ?? data };
  const { kind, ...fields } = decode(mapCommandCodec, data);
  const definedFields = Object.entries(fields).filter(([, value]) => value !== undefined);
  const texts = definedFields.map(
    ([name, value]) => `${name} ${JSON.stringify(value).replaceAll('"', '')}`,
  );
  return { data: `${kind}: ${texts.join(', ')}` };
}

function stepContent({ kind, range, sourceId, targetId, version }: RangeStep): Content {
  const { fromHash, endHash } = plainHashes(range);
  const data = `${kind}: hashes ${fromHash} … ${endHash - 1} go from partition ${sourceId} to ${targetId}, version ${version}`;
  if (kind !== 'merge') return { data };
  return { data, neededBase: { partitionId: sourceId, rangeVersion: version } };
}

/** Bytes that are shown of each command. */
const shownBytesMax = 256;

function serviceText(step: LeaderStep): string {
  const bytes = statementLimitIn(step);
  if (bytes !== undefined)
    return `fire the timers that are due, and ${bytes > 0 ? `limit a statement to ${bytes} bytes` : 'lift the limit for statements'}`;
  if (step.kind === 'fire' || step.kind === 'fireExcept') return 'fire the timers that are due';
  if (step.kind === 'orderFailedTimers') return 'keep failed timers in order from now on';
  if (step.kind === 'keepFailedTimers') return 'keep failed timers from now on';
  if (step.kind === 'guard') return 'keep the events of consumers from now on';
  if (step.kind === 'check') return 'check what commands store and show from now on';
  if (step.kind === 'transact') return 'run commands as transactions from now on';
  if (step.kind === 'confine')
    return `run version ${step.version} with only its own entries of initial, and drop ${step.copies.length} copies`;
  if (step.kind === 'sweep') return 'trim the journal';
  if (step.kind === 'shed') return 'drop finished runs, because memory is full';
  if (step.kind === 'room')
    return `keep runs within ${step.runBytes} bytes, and unsettled ones within ${step.unsettledBytes}`;
  if (step.kind === 'journal') return `run version ${step.version}, with an upgraded journal`;
  return `${step.kind === 'begin' ? 'begin with' : 'switch to'} version ${step.version}`;
}

/**
 * Describes a call of a service. Undefined if the entry is not one: an application without services
 * may use the same type.
 */
function callText(type: string, data: Uint8Array): string | undefined {
  if (type !== callType) return undefined;
  let call: Call;
  try {
    call = decodeCall(data);
  } catch {
    return undefined;
  }
  const { name, key, inputs } = call;
  const shown = inputs.map((input) => inspect(input, { breakLength: Infinity }));
  const keyText = key === '' ? '' : `, key ${JSON.stringify(key)}`;
  const from = call.caller === undefined ? '' : `, caller ${JSON.stringify(call.caller)}`;
  const inputsText = shown.join(' | ').slice(0, shownBytesMax);
  return escapeControlCharacters(`${name}(${inputsText})${keyText}${from}, ${versionsText(call)}`);
}

/**
 * A caller that does not know the version number of its build sends an alias instead: `aliasMin`
 * plus the first digits of the build's hash.
 */
function versionsText({ firstVersion: first, lastVersion: last }: Call): string {
  if (last < aliasMin) return first === last ? `version ${first}` : `versions ${first} … ${last}`;
  const build = `build ${(last - aliasMin).toString(16).padStart(12, '0')}…`;
  return first < aliasMin ? `version ${first} or ${build}` : build;
}

function sessionTableText(entry: SessionEntry): string {
  const shown = (bytes: Uint8Array): string =>
    Buffer.from(bytes.subarray(0, shownBytesMax)).toString();
  const commands =
    'commands' in entry
      ? entry.commands.map(({ type, data }) => `${type} ${callText(type, data) ?? shown(data)}`)
      : [];
  const rest = commands.length === 0 ? '' : `: ${commands.join(', ')}`;
  if ('id' in entry)
    return escapeControlCharacters(
      `${entry.kind} ${entry.id.session} #${entry.id.sequence}${rest}`,
    );
  if (entry.kind === 'decide')
    return escapeControlCharacters(`decide ${entry.ticket} ${entry.decision}${rest}`);
  if (entry.kind === 'expireOwn')
    return `expire the library's own cached responses through entry ${entry.throughIndex}, and overdue tickets`;
  if (entry.kind === 'expire')
    return `expire cached responses through entry ${entry.throughIndex}, and overdue tickets`;
  return escapeControlCharacters(Object.values(entry).join(' '));
}

function changeText(payload: Uint8Array): string {
  const { changes } = decodeConfChange(payload);
  if (changes.length === 0) return 'leave the joint configuration';
  const names = Object.entries(ConfChangeKind);
  return changes
    .map(({ kind, replica }) => `${names.find(([, code]) => code === kind)?.[0]} ${replica}`)
    .join(', ');
}
