// A message is a command that another command has sent. The sender's partition stores it in its
// journal (its list of events and messages) until it has arrived. This file has that stored form,
// and the log entries that deliver messages and delete the delivered ones (`forget`)
// (docs/internals/messages.md#formats). All of them are JSON.

import { MalformedBytesError, utf8Bytes } from '../../base/bytes.ts';
import { isCallerId } from '../../base/caller-id.ts';
import {
  allHashes,
  isRange,
  isSpans,
  isWhole,
  type SpanRange,
  type Spans,
} from '../../base/hash-spans.ts';
import { isName } from '../../base/option-table.ts';
import type { Timestamp } from '../../ports/clock.ts';
import { jsonIn } from '../data/json-codec.ts';
import { isKey } from './formats.ts';
import { isListOf } from './journal-watermarks.ts';

/** Failed messages are kept like the failed events of a consumer with this name. */
export const failedName = '_messages';

export const messageLimits = {
  /**
   * Characters of an encoded input. An entry must fit one copy for each of several
   * versions.
   */
  lengthMax: 65_536,
  tagLengthMax: 4_096,
  /**
   * The most messages in one page or entry. Messages with the same position are never separated,
   * even if they exceed this.
   */
  countMax: 256,
  /** The time limit for running the schemas of one message. */
  schemaMsMax: 5_000,
} as const;

/**
 * The refusal of a message whose `version` is not deployed yet. The message has not run, and may be
 * sent again later.
 */
export const tooEarly = '_TOO_EARLY';

/** The refusal of a message whose schema would change its own result (`conversions.ts`). */
export const convertedTwice = 'CONVERTED_TWICE';

/** The error code of a message whose delivery may have been lost in `kommander recover`. */
export const lostInRecovery = 'LOST_IN_RECOVERY';

/** The data of a record of the kind `message`, whose name is that of the receiving service. */
export interface Message {
  readonly command: string;
  /** The receiver's key. */
  readonly key: string;
  /** Encoded by `encodeValue`. */
  readonly input: string;
  /** The timestamp of the entry that has sent the message. */
  readonly timestamp: Timestamp;
  readonly caller?: string | undefined;
  readonly onRefusal?: string | undefined;
  /**
   * Only for a message that was sent with `onReply`: the input of its answer, by `encodeValue`. The
   * field `onRefusal` then names the command for `onReply`.
   */
  readonly tag?: string | undefined;
  /**
   * Only in an answer, which is the message that runs `onRefusal` or `onReply`. It is the code and
   * the details of the refusal or, after a success, '' and the result, encoded by `encodeValue`.
   */
  readonly refusal?: string | undefined;
  /** Only in an answer: the position of the original message, which its sender still keeps. */
  readonly answers?: number | undefined;
  /** How many messages have led to it, each by sending the next. Absent for 0. */
  readonly hops?: number | undefined;
  /**
   * Only from a workflow: the version of the receiver that it was written for. Such a message does
   * not wait for a deployment, which would hold up the messages behind it. It is answered with
   * `tooEarly` instead.
   */
  readonly version?: number | undefined;
  /**
   * Only in the answer to a message with a `version` that has taken effect: the content of that
   * message. The answer deletes the message at its sender, so a recovery would find the content
   * nowhere else.
   */
  readonly asked?: Pick<Message, 'command' | 'input' | 'caller'> | undefined;
  /**
   * Only in the retry of a failed message, which its receiver sends to itself: who first sent it.
   */
  readonly sender?: { readonly service: string; readonly key: string } | undefined;
}

/** A message as a command has sent it. */
export interface SentMessage {
  /** The name of the receiver. */
  readonly service: string;
  readonly message: Omit<Message, 'timestamp'>;
}

/** Why a version of the receiving service rejects a message. */
export interface Rejection {
  readonly code: string;
  readonly reason: string;
}

/** A message that has passed the receiver's schemas. */
export interface Parsed extends Message {
  readonly position: number;
  /** The sender's key. */
  readonly from: string;
  /** The message waits while its receiver is in an earlier version than this. */
  readonly firstVersion: number;
  /**
   * The input or the rejection for each version from `firstVersion` on. Absent if all versions take
   * `input` as it is.
   */
  readonly inputs?: readonly (string | Rejection)[] | undefined;
}

/** A message in a batch. `fromHash` is the hash of the sender's key, `hash` of the receiver's. */
export interface Relayed extends Parsed {
  readonly fromHash: number;
  readonly hash: number;
}

/**
 * The entry that delivers messages. It has all of the sending partition's unsent messages whose
 * receivers are in `range`, up to the position that `positions` gives for each of the sender's
 * hashes.
 */
export interface Batch {
  readonly kind: 'batch';
  /**
   * The sender's name, and the number of its hash space, which identifies the service permanently.
   */
  readonly service: string;
  readonly space: number;
  readonly positions: Spans;
  /** The bytes of all messages that the sender's partition still has to deliver. */
  readonly unsentBytes: number;
  readonly range: SpanRange;
  /** The last version of the receiver for which the messages were parsed. */
  readonly lastVersion: number;
  /** Ascending by position. */
  readonly messages: readonly Relayed[];
  /** The indexes in `messages` that an operator has skipped. No leader writes this field. */
  readonly skipped?: readonly number[];
  /** For a recovery. The first format of the entry lacks it. */
  readonly history?: LogHistory;
}

/** Where the latest terms begin in the committed log of the sender's partition. */
export interface LogHistory {
  readonly partitionId: number;
  readonly terms: readonly (readonly [firstIndex: number, term: number])[];
}

/** The content of a message, as far as a recovery needs it. */
export type MessageContent = Pick<Relayed, 'input' | 'fromHash' | 'caller' | 'tag' | 'refusal'>;

/**
 * A message that has arrived, so that its sender may forget it. The fields after `from` serve only
 * a recovery. `hash` includes the receiver's hash space, and `said` is the message's content.
 * The first format of the entry lacks `said`.
 */
export type Delivered = readonly [
  position: number,
  from: string,
  command: string,
  key: string,
  hash: number,
  receivedAt: Timestamp,
  said?: MessageContent,
];

/** A message that its sender no longer has, and whose delivery may have been lost. */
export interface LostMessage
  extends MessageContent,
    Pick<Relayed, 'command' | 'key' | 'position' | 'from' | 'hash'>,
    Pick<Batch, 'service' | 'space'> {}

/** What `kommander recover` appends to a log. No leader does. */
export interface RecoveryStep {
  readonly kind: 'recovery';
  readonly messages: readonly LostMessage[];
  /** Only in the last `RecoveryStep` of a partition: whether its service may have lost writes. */
  readonly hasLostWrites?: boolean | undefined;
  /** The step follows a restore. */
  readonly isRestore?: true;
}

/** The content of a log entry of the type `messagesType`. */
export type MessageStep =
  | Batch
  | RecoveryStep
  | {
      readonly kind: 'forget';
      readonly messages: readonly Delivered[];
      /** The sender's name, for a recovery. The first format of the entry lacks it. */
      readonly service?: string;
    };

/**
 * What the receiver of a batch reports if it has held back or answered any message. The numbers are
 * indexes in the batch's `messages`.
 */
export interface BatchReport {
  /** These could not run yet and must be sent again. `reason` says why. */
  readonly held: readonly number[];
  readonly reason: string;
  /** The sender keeps these until their answers come. */
  readonly answered: readonly number[];
}

/** Whether the message that is answered with this code has run. */
export function hasTakenEffect(code: string): boolean {
  return code === '' || code === 'RESULT_UNAVAILABLE';
}

export function encodeMessageStep(step: MessageStep): Uint8Array {
  return utf8Bytes(JSON.stringify(step));
}

/** @throws MalformedBytesError */
export function decodeMessageStep(bytes: Uint8Array): MessageStep {
  const step = Object(jsonIn(bytes)) as MessageStep;
  if (isStep(step)) return step;
  throw new MalformedBytesError('the bytes are not a step of messages');
}

function isStep(step: MessageStep): boolean {
  if (step.kind === 'recovery') return isListOf(step.messages, isLost);
  if (step.kind !== 'forget') return isBatch(step);
  return isKey(step.service ?? '') && isListOf(step.messages, isDelivered);
}

function isDelivered(given: Delivered): boolean {
  if (!Array.isArray(given)) return false;
  const [position, from, command, key, hash, receivedAt, said] = given;
  return (
    [position, hash, receivedAt].every(isWhole) &&
    [from, command, key].every(isKey) &&
    (said === undefined || isMessageContent(said))
  );
}

function isMessageContent(said: MessageContent): boolean {
  const { input, refusal = '', tag = '', caller, fromHash } = Object(said) as MessageContent;
  return (
    [input, refusal, tag].every((text) => typeof text === 'string') &&
    (caller === undefined || isCallerId(caller)) &&
    isWhole(fromHash) &&
    fromHash < allHashes.endHash
  );
}

function isLost(message: LostMessage): boolean {
  const { command, key, from, service, position, hash, space } = Object(message) as LostMessage;
  return (
    isMessageContent(message) &&
    [command, key, from, service].every(isKey) &&
    [position, hash, space].every(isWhole)
  );
}

function isHistory(history: LogHistory): boolean {
  const { partitionId, terms } = Object(history) as LogHistory;
  const isTerm = (pair: readonly number[]): boolean => isListOf(pair, isWhole) && pair.length === 2;
  return isWhole(partitionId) && isListOf(terms, isTerm);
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
    (batch.history === undefined || isHistory(batch.history)) &&
    isListOf(batch.messages, (message) => isRelayed(Object(message) as Relayed, batch))
  );
}

function isRelayed(message: Relayed, { range, lastVersion }: Batch): boolean {
  const { position, timestamp, firstVersion, fromHash, hash, answers = 0, inputs } = message;
  const { command, key, from, onRefusal = '', hops = 0, asked, sender } = message;
  const isInput = (given: string | Rejection): boolean =>
    typeof given === 'string' || (isKey(given?.code) && isKey(given.reason));
  return (
    [position, timestamp, firstVersion, hash, answers, hops].every(isWhole) &&
    range.fromHash <= hash &&
    hash < range.endHash &&
    [command, key, from, onRefusal].every(isKey) &&
    isMessageContent(message) &&
    (asked === undefined || (isMessageContent({ ...asked, fromHash }) && isKey(asked.command))) &&
    (sender === undefined || [sender?.service, sender?.key].every(isKey)) &&
    (inputs === undefined ||
      (isListOf(inputs, isInput) && inputs.length === lastVersion - firstVersion + 1))
  );
}
