// Encodes and decodes those items (the messages in a frame, the batch that is sent to a peer) that
// are rare enough for the code generated from `proto/kommander/v1/raft.proto`. `FrameEncoder` and
// `FrameDecoder` write and read by hand what every write, read or tick may need, several times as
// fast. The fields of a message have the same names here and in the .proto, so a new message needs
// no code but its case in `decodeItem`.

import { create, fromBinary, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import { MalformedBytesError } from '../../base/bytes.ts';
import { type ErrorDetails, isErrorCode, isErrorDetails } from '../../base/errors.ts';
import { messageOf } from '../../base/thrown.ts';
import type { FrameItem, ProposeResponseItem } from '../../ports/transport.ts';
import type { PeerMessage, Snapshot } from '../../raft/types.ts';
import {
  FrameItemSchema,
  type FrameItem as GeneratedItem,
  type Snapshot as GeneratedSnapshot,
  type Refusal,
} from '../generated/kommander/v1/raft_pb.ts';
import { checkReplica, ownedBytes } from './wire-reader.ts';

type ItemInit = MessageInitShape<typeof FrameItemSchema>;

/** Encodes an item as a `FrameItem`. */
export function encodeItem(item: FrameItem): Uint8Array {
  // A kind or message without a field of its name does not compile.
  const name: NonNullable<GeneratedItem['item']['case']> =
    item.kind === 'raft' ? item.message.type : item.kind;
  const init = {
    partitionId: 'partitionId' in item ? item.partitionId : 0,
    item: { case: name, value: fieldsOf(item) },
  };
  // 64-bit fields are declared as bigint; numbers are written as well.
  return toBinary(FrameItemSchema, create(FrameItemSchema, init as unknown as ItemInit));
}

function fieldsOf(item: FrameItem): object {
  if (item.kind === 'raft') return item.message;
  if (!('refused' in item) || item.refused === undefined) return item;
  const { details, ...refused } = item.refused;
  return { ...item, refused: { ...refused, detailsJson: JSON.stringify(details) } };
}

/**
 * Decodes a `FrameItem`, without the checks that are the same for all kinds. What it returns may
 * hold views of `bytes`.
 *
 * @returns undefined when it is of a kind that is not read here
 * @throws MalformedBytesError
 */
export function decodeItem(bytes: Uint8Array): FrameItem | undefined {
  const { partitionId, item } = parse(bytes);
  const raft = (message: PeerMessage): FrameItem => ({ kind: 'raft', partitionId, message });
  switch (item.case) {
    case 'timeoutNow':
      return raft({ type: item.case, ...plain(item.value) });
    case 'transferLeadership':
      checkReplica(item.value.transferee);
      return raft({ type: item.case, ...plain(item.value) });
    case 'installSnapshot': {
      const snapshot = snapshotFrom(item.value.snapshot);
      return raft({ type: item.case, ...plain(item.value), snapshot });
    }
    case 'snapshotPiece': {
      const snapshot = plain(required(item.value.snapshot, 'snapshot'));
      const bytes = ownedBytes(item.value.bytes);
      return { kind: item.case, partitionId, ...plain(item.value), snapshot, bytes };
    }
    case 'snapshotPieceRequest': {
      const snapshot = plain(required(item.value.snapshot, 'snapshot'));
      return { kind: item.case, partitionId, ...plain(item.value), snapshot };
    }
    case 'snapshotProgress': {
      const snapshot = plain(required(item.value.snapshot, 'snapshot'));
      return { kind: item.case, partitionId, ...plain(item.value), snapshot };
    }
    case 'proposeResponse': {
      const { requestId, appended } = plain(item.value);
      const refused = refusalFrom(item.value.refused);
      return { kind: item.case, partitionId, requestId, appended, refused };
    }
    case 'genesis': {
      const genesis = plain(item.value);
      const { endpoint, addresses, starts, roster, mapVersion, level, clusterLevel } = genesis;
      for (const { replicaId } of genesis.acceptances) checkReplica(replicaId);
      return {
        kind: item.case,
        ...genesis,
        endpoint: endpoint || undefined,
        addresses: addresses.length === 0 ? undefined : addresses,
        starts: starts.length === 0 ? undefined : starts,
        roster: roster.byteLength === 0 ? undefined : ownedBytes(roster),
        wantsAnswer: genesis.wantsAnswer || undefined,
        mapVersion,
        level,
        clusterLevel,
        holdGeneration: genesis.holdGeneration,
        hasLedger: genesis.hasLedger,
        hasServices: genesis.hasServices,
        electionPriority: genesis.electionPriority,
        frameBytesMax: genesis.frameBytesMax,
        code: genesis.code.byteLength === 0 ? undefined : ownedBytes(genesis.code),
      };
    }
    case 'call':
      return { kind: item.case, ...plain(item.value), bytes: ownedBytes(item.value.bytes) };
    case 'pulse':
      return { kind: item.case, ...plain(item.value), bytes: ownedBytes(item.value.bytes) };
    case 'callResponse': {
      const [bytes, refused] = [ownedBytes(item.value.bytes), refusalFrom(item.value.refused)];
      return { kind: item.case, ...plain(item.value), bytes, refused };
    }
    default:
      return undefined;
  }
}

function parse(bytes: Uint8Array): GeneratedItem {
  try {
    return fromBinary(FrameItemSchema, bytes, { readUnknownFields: false });
  } catch (error) {
    // The library throws several kinds of errors; all of them are about the bytes.
    throw new MalformedBytesError(messageOf(error));
  }
}

/**
 * A generated message as the rest of the program has it: numbers instead of bigints, and nothing of
 * the library.
 */
type Plain<Value> = Value extends bigint
  ? number
  : Value extends Uint8Array
    ? Value
    : Value extends readonly (infer Element)[]
      ? readonly Plain<Element>[]
      : Value extends object
        ? { readonly [Name in Exclude<keyof Value, '$typeName' | '$unknown'>]: Plain<Value[Name]> }
        : Value;

/** @throws MalformedBytesError a number is above 2^53 - 1 */
function plain<Value>(value: Value): Plain<Value> {
  return plainValue(value) as Plain<Value>;
}

/** Calls itself as deep as the messages of the .proto are nested. */
function plainValue(value: unknown): unknown {
  if (typeof value === 'bigint') {
    if (value > Number.MAX_SAFE_INTEGER) throw new MalformedBytesError('number above 2^53 - 1');
    return Number(value);
  }
  if (typeof value !== 'object' || value === null || value instanceof Uint8Array) return value;
  if (Array.isArray(value)) return value.map(plainValue);
  // `Object.entries` and `fromEntries` would cost more than the parsing.
  const fields: Record<string, unknown> = {};
  for (const name in value)
    if (name !== '$typeName') fields[name] = plainValue(value[name as keyof typeof value]);
  return fields;
}

function required<Value>(value: Value | undefined, name: string): Value {
  if (value === undefined) throw new MalformedBytesError(`${name} is missing`);
  return value;
}

function snapshotFrom(snapshot: GeneratedSnapshot | undefined): Snapshot {
  const { confState, data, ...position } = plain(required(snapshot, 'snapshot'));
  const members = required(confState, 'conf_state');
  const { voters, votersOutgoing, learners, learnersNext } = members;
  for (const id of [voters, votersOutgoing, learners, learnersNext].flat()) checkReplica(id);
  return { ...position, confState: members, data: ownedBytes(data) };
}

/** @throws MalformedBytesError unknown code, or details that are no flat JSON object */
function refusalFrom(refusal: Refusal | undefined): ProposeResponseItem['refused'] {
  if (refusal === undefined) return undefined;
  const { code, message, detailsJson } = refusal;
  if (!isErrorCode(code)) throw new MalformedBytesError(`error code ${JSON.stringify(code)}`);
  return { code, message, details: detailsFrom(detailsJson) };
}

function detailsFrom(json: string): ErrorDetails {
  if (json === '') return {};
  let value: unknown;
  try {
    value = JSON.parse(json);
  } catch (error) {
    throw new MalformedBytesError(`details are no JSON: ${String(error)}`);
  }
  if (!isErrorDetails(value)) throw new MalformedBytesError('details are no flat JSON object');
  return value;
}
