// A message as the journal of its sender keeps it, and the entries that deliver and forget messages
// (docs/internals/messages.md#formats). All of them are JSON.

import { MalformedBytesError, utf8Bytes } from '../../../base/bytes.ts';
import { isCallerId } from '../../../base/caller-id.ts';
import {
  allHashes,
  isRange,
  isSpans,
  isWhole,
  type SpanRange,
  type Spans,
} from '../../../base/hash-spans.ts';
import { isName } from '../../../base/option-table.ts';
import type { Timestamp } from '../../../ports/clock.ts';
import { jsonIn } from '../../data/json-codec.ts';
import { isKey } from '../formats.ts';
import { isListOf } from '../marks.ts';

export const messagesType = 'kommander.messages';

/** Failed messages are kept like the failed events of a consumer with this name. */
export const failedName = '_messages';

export const messageLimits = {
  /** Characters of an encoded input. An entry must have room for it in several versions. */
  lengthMax: 65_536,
  tagLengthMax: 4_096,
  /** The messages of one page or entry, unless the next ones have the same position. */
  countMax: 256,
  /** The time that the schemas of one message have. */
  schemaMsMax: 5_000,
} as const;

/** The refusal of a message with a `version`. It has not run, and may be sent again later. */
export const tooEarly = '_TOO_EARLY';

/** The refusal of a message whose schema would convert what its sender has got converted. */
export const convertedTwice = 'CONVERTED_TWICE';

/** The data of a record of the kind `message`, whose name is that of the receiving service. */
export interface Message {
  readonly command: string;
  /** The receiver's. */
  readonly key: string;
  /** By `encodeValue`. */
  readonly input: string;
  /** Of the entry that has sent it. */
  readonly timestamp: Timestamp;
  readonly caller?: string | undefined;
  readonly onRefusal?: string | undefined;
  /** With `onReply`, which is then in `onRefusal`: the input of the answer, by `encodeValue`. */
  readonly tag?: string | undefined;
  /** Only in an answer: the code and the kept details, or '' and the result, by `encodeValue`. */
  readonly refusal?: string | undefined;
  /** The position of the message that it answers, which the receiver of the answer still has. */
  readonly answers?: number | undefined;
  /** How many messages have led to it, each by sending the next. Absent for 0. */
  readonly hops?: number | undefined;
  /**
   * Only from a workflow: the version of the receiver that it was written for. Such a message does
   * not wait for a deployment, with others behind it, but is answered with `tooEarly`.
   */
  readonly version?: number | undefined;
}

/** Why a version does not take a message. */
export interface Rejection {
  readonly code: string;
  readonly reason: string;
}

/** A message that has passed the receiver's schemas. */
export interface Parsed extends Message {
  readonly position: number;
  /** The sender's key. */
  readonly from: string;
  /** It waits while its receiver is in an earlier version. */
  readonly firstVersion: number;
  /** One for each version from that one on. Absent if all take `input` as it is. */
  readonly inputs?: readonly (string | Rejection)[] | undefined;
}

export interface Relayed extends Parsed {
  readonly fromHash: number;
  readonly hash: number;
}

/** All messages to `range` that a partition still has, up to a position for each of its hashes. */
export interface Batch {
  readonly kind: 'batch';
  /** The sender's name, and its hash space, which no other service ever has. */
  readonly service: string;
  readonly space: number;
  readonly positions: Spans;
  /** What the sender's partition has left to send. */
  readonly unsentBytes: number;
  readonly range: SpanRange;
  /** The last version of the receiver for which the messages were parsed. */
  readonly lastVersion: number;
  /** Ascending by position. */
  readonly messages: readonly Relayed[];
  /** The places in that list which an operator has skipped. No leader appends them. */
  readonly skipped?: readonly number[];
}

/** The last four fields serve only a recovery. The hash is within the receiver's space. */
export type Delivered = readonly [
  position: number,
  from: string,
  command: string,
  key: string,
  hash: number,
  receivedAt: Timestamp,
];

export type MessageStep =
  | Batch
  | { readonly kind: 'forget'; readonly messages: readonly Delivered[] };

/** What a batch tells its sender unless all has gone well: places in its list of messages. */
export interface BatchReport {
  /** These have to be sent again, for this reason. */
  readonly held: readonly number[];
  readonly reason: string;
  /** The sender keeps these until their answers come. */
  readonly answered: readonly number[];
}

export function encodeMessageStep(step: MessageStep): Uint8Array {
  return utf8Bytes(JSON.stringify(step));
}

/** @throws MalformedBytesError */
export function decodeMessageStep(bytes: Uint8Array): MessageStep {
  const step = Object(jsonIn(bytes)) as MessageStep;
  if (step.kind === 'forget' ? isListOf(step.messages, isDelivered) : isBatch(step)) return step;
  throw new MalformedBytesError('the bytes are not a step of messages');
}

function isDelivered(given: Delivered): boolean {
  if (!Array.isArray(given)) return false;
  const [position, from, command, key, hash, receivedAt] = given;
  return [position, hash, receivedAt].every(isWhole) && [from, command, key].every(isKey);
}

function isBatch(batch: Batch): boolean {
  const { range, lastVersion } = batch;
  return (
    batch.kind === 'batch' &&
    isName(batch.service) &&
    [batch.space, batch.unsentBytes, lastVersion].every(isWhole) &&
    isSpans(batch.positions) &&
    isRange(range) &&
    isListOf(batch.skipped ?? [], isWhole) &&
    isListOf(batch.messages, (message) => isRelayed(Object(message) as Relayed, batch))
  );
}

function isRelayed(message: Relayed, { range, lastVersion }: Batch): boolean {
  const { position, timestamp, firstVersion, fromHash, hash, answers = 0, inputs } = message;
  const { command, key, from, onRefusal = '', input, refusal = '', tag = '', caller } = message;
  const { hops = 0 } = message;
  const isInput = (given: string | Rejection): boolean =>
    typeof given === 'string' || (isKey(given?.code) && isKey(given.reason));
  return (
    [position, timestamp, firstVersion, fromHash, hash, answers, hops].every(isWhole) &&
    fromHash < allHashes.endHash &&
    range.fromHash <= hash &&
    hash < range.endHash &&
    [command, key, from, onRefusal].every(isKey) &&
    typeof input === 'string' &&
    typeof refusal === 'string' &&
    typeof tag === 'string' &&
    (caller === undefined || isCallerId(caller)) &&
    (inputs === undefined ||
      (isListOf(inputs, isInput) && inputs.length === lastVersion - firstVersion + 1))
  );
}
