// Applies the entries that deliver messages, which are commands that other commands have sent. The
// sender keeps a message in its journal, where it has a *position*, and sends batches until it has
// arrived. So a batch may come twice. The receiver therefore keeps watermarks
// (`../message-watermarks.ts`): it runs only the messages above them, and then raises them.
//
// Messages keep their order if their senders' keys have the same hash (`fromHash`). So a message
// that cannot run yet is *held* back together with the later ones from that hash, and the rest of
// the batch runs. If a message fails, the same entry either sends an *answer*, a message that runs
// the sender's `onRefusal` or `onReply`, or stores it in the journal as a dead letter. `space`
// identifies the sending service.

import { assert } from '../../../base/assert.ts';
import { type Spans, update } from '../../../base/hash-spans.ts';
import { thresholds } from '../../../base/thresholds.ts';
import type { CommittedEntry } from '../../../ports/state-machine.ts';
import { timestampWallMs } from '../../../time/timestamp.ts';
import { serializeCause } from '../../commands/kept-cause.ts';
import { Failure } from '../../commands/outcome.ts';
import { NotDataError } from '../../data/rows.ts';
import type { Instance } from '../../instance.ts';
import type { Invocation } from '../context.ts';
import { type EntryContext, type Failed, hashRange } from '../deliveries.ts';
import { encodeValue } from '../formats.ts';
import { addRecord, blockingConsumerOf, journalBoundsOf } from '../journal.ts';
import {
  type Batch,
  type BatchReport,
  failedName,
  hasTakenEffect,
  type Message,
  type MessageStep,
  messageLimits,
  type RecoveryStep,
  type Rejection,
  type Relayed,
  tooEarly,
} from '../message-formats.ts';
import { isReceived, noMessageMarks, raised } from '../message-watermarks.ts';
import type { Timer } from '../store.ts';
import { editedVersionError } from '../versions.ts';
import { addMessage, isOutboxFull } from './outgoing-messages.ts';

/** The context in which an entry of messages is applied at the receiver. */
export interface Arrival extends EntryContext {
  readonly entry: CommittedEntry;
  readonly instance: Instance<object>;
  /** Runs a command as a timer is run. */
  readonly run: (
    invocation: Invocation & { readonly entry: CommittedEntry },
    cause: Timer,
  ) => unknown;
}

/**
 * What must be answered or stored for a message that was handled: the code and details of its
 * failure or, for `onReply`, an empty code with the result as `details`. The `text` of an error may
 * differ between replicas, and so is only logged.
 */
export interface Fault {
  readonly code: string;
  readonly details: unknown;
  readonly text: string | undefined;
}

/**
 * Applies a batch at its receiver, or deletes delivered messages at their sender (`forget`). A
 * `BatchReport` is returned as a failure, because a result would go through the application's
 * codec.
 */
export function applyMessageStep(
  arrival: Arrival,
  step: Exclude<MessageStep, RecoveryStep>,
): Failure | undefined {
  if (step.kind === 'batch') return receive(arrival, step);
  arrival.store.journal.deleteMessages(step.messages.map(([position, key]) => ({ position, key })));
  return undefined;
}

/** The outcome of a `MessageStep` while the journal is not upgraded: all messages are held back. */
export function allHeldBack({ messages }: MessageStep): Failure {
  const reason = 'its journal is not upgraded yet';
  return failureWith({ held: messages.map((_, at) => at), answered: [], reason });
}

function receive(arrival: Arrival, batch: Batch): Failure | undefined {
  const { store, version } = arrival;
  const { space, range, messages } = batch;
  store.header.messages ??= noMessageMarks();
  const marks = store.header.messages;
  // A partition whose outbox (its unsent messages) is full holds back messages that may send more.
  // Two such partitions could wait for each other for ever. So it still accepts them from a sender
  // that is at least as full, and the fullest partition can always send.
  const isCrowded =
    isOutboxFull(store, version) && store.journal.tally.bytes.message > batch.unsentBytes;
  // The new watermarks: the batch's positions, but below the first held message of each hash.
  const positions: Spans = batch.positions.map(({ endHash, value }) => ({ endHash, value }));
  const heldHashes = new Set<number>();
  const report = { held: [] as number[], answered: [] as number[], reason: '' };
  let answers: Set<string> | undefined;
  let isLogged = false;
  for (const [at, message] of messages.entries()) {
    const { position, from, fromHash, onRefusal } = message;
    // A duplicate is skipped. If its answer is still unsent, the sender must keep the message.
    if (isReceived(marks, space, message)) {
      if (onRefusal !== undefined) answers ??= unsentAnswers(arrival, batch);
      if (answers?.has(`${position} ${from}`)) report.answered.push(at);
      continue;
    }
    const waitReason = reasonToWait(arrival, message, {
      lastVersion: batch.lastVersion,
      isCrowded,
    });
    if (waitReason !== undefined || heldHashes.has(fromHash)) {
      heldHashes.add(fromHash);
      update(positions, hashRange(fromHash), (old) => Math.min(old, Math.max(0, position - 1)));
      report.held.push(at);
      report.reason ||= waitReason ?? '';
      continue;
    }
    const fault = batch.skipped?.includes(at) ? skippedFault : runMessage(arrival, message, at);
    // An answer has arrived, so the original message that it answers can be deleted.
    if (message.answers !== undefined)
      store.journal.deleteMessages([{ position: message.answers, key: message.key }]);
    // A successful result for `onReply` is a `Fault` too, so undefined means no reply is due.
    if (fault === undefined) continue;
    if (onRefusal === undefined) keep(arrival, batch, message, fault);
    else {
      answer(arrival, batch, { ...message, onRefusal }, fault);
      report.answered.push(at);
    }
    if (!isLogged) isLogged = tryLog(arrival, message, fault);
  }
  const { fromHash, endHash } = range;
  marks.receipts = raised(marks.receipts, { space, fromHash, endHash, positions });
  // Position 0 is exempt, because it always counts as received. No leader sends it.
  for (const held of report.held.map((at) => messages[at] as Relayed))
    assert(held.position === 0 || !isReceived(marks, space, held), 'a held message can still run');
  return report.held.length + report.answered.length === 0 ? undefined : failureWith(report);
}

function failureWith(report: BatchReport): Failure {
  const message = 'not all messages of the batch are settled';
  return new Failure({ code: 'REQUEST_REFUSED', message, details: { ...report } });
}

function unsentAnswers({ store }: Arrival, { service }: Batch): Set<string> {
  const answerIds = new Set<string>();
  for (const { name, data } of store.journal.recordsAfter(0, 'message')) {
    const { answers, key } = JSON.parse(data) as Message;
    if (name === service && answers !== undefined) answerIds.add(`${answers} ${key}`);
  }
  return answerIds;
}

/**
 * Why a message must wait, if it must. An answer needs no free space, because it replaces the
 * message that it answers.
 */
function reasonToWait(
  { store, version }: Arrival,
  { firstVersion, command, onRefusal, refusal }: Relayed,
  { lastVersion, isCrowded }: { readonly lastVersion: number; readonly isCrowded: boolean },
): string | undefined {
  if (version.number < firstVersion || version.number > lastVersion)
    return `it runs version ${version.number}`;
  const blockingConsumer = blockingConsumerOf(store, version);
  if (blockingConsumer !== undefined)
    return `its journal is full for the consumer "${blockingConsumer.name}"`;
  if (
    onRefusal === undefined &&
    store.journal.tally.bytes.failed >= journalBoundsOf(version).bytesMax
  )
    return 'it has no room for further failed events and messages';
  // Only an answer has `refusal`. `senders` lists the commands that have ever sent a message.
  const maySend = refusal === undefined && store.header.messages?.senders.includes(command);
  return isCrowded && maySend ? 'it has too many unsent messages of its own' : undefined;
}

const skippedFault: Fault = { code: 'COMMAND_SKIPPED', details: undefined, text: undefined };

/** Runs a message's command, unless this version has rejected its input. */
export function runMessage(arrival: Arrival, message: Relayed, ordinal: number): Fault | undefined {
  const { store, version, entry, instance } = arrival;
  const { command, caller, refusal, hops = 0 } = message;
  if (hops >= thresholds.messageHops)
    instance.longChain = { command, hops, timeMs: timestampWallMs(entry.timestamp) };
  const input: string | Rejection =
    message.inputs?.[version.number - message.firstVersion] ?? message.input;
  if (typeof input !== 'string')
    return { code: input.code, details: serializeCause(input.reason), text: input.reason };
  const operation = version.commands.get(command);
  if (operation === undefined) throw editedVersionError(version, command);
  // A later version may have given the command a key, which this version must not see.
  const key = operation.options?.key === undefined && refusal === undefined ? '' : message.key;
  const { timeMs } = store.header;
  const outcome = arrival.run(
    { version, entry, ordinal, key, timeMs, caller, message: { refusal, hops } },
    { key, id: `${message.position} ${message.from}`, dueMs: timeMs, command, input },
  );
  if (!(outcome instanceof Failure) || outcome.error.details.bug === 'result')
    return message.tag === undefined ? undefined : replyOf(outcome);
  const { code, details, cause, message: text } = outcome.error;
  return code === 'COMMAND_REFUSED' && typeof details.refusal === 'string'
    ? { code: details.refusal, details: cause, text: undefined }
    : { code, details: undefined, text };
}

/**
 * A result travels as a refusal with the empty code. No real refusal has that code, because
 * `refuse` does not take it.
 */
function replyOf(result: unknown): Fault {
  try {
    if (!(result instanceof Failure) && encodeValue(result).length <= messageLimits.lengthMax)
      return { code: '', details: result, text: undefined };
  } catch (error) {
    // The result is not plain data, and only a `resultCodec` could encode it.
    if (!(error instanceof NotDataError)) throw error;
  }
  return { code: 'RESULT_UNAVAILABLE', details: undefined, text: undefined };
}

/** Queues the answer to a message, which runs the sender's `onRefusal` or `onReply`. */
function answer(
  arrival: Arrival,
  { service }: Batch,
  relayed: Relayed & { readonly onRefusal: string },
  { code, details }: Fault,
): void {
  const { command, key, from, position, input, tag, caller, onRefusal, hops = 0 } = relayed;
  // Messages have a version only once all replicas run a release that knows the field `asked`.
  const includesRequest = relayed.version !== undefined && hasTakenEffect(code);
  const refusal = encodeValue(details === undefined ? [code] : [code, details]);
  const message = {
    command: onRefusal,
    key: from,
    input: tag ?? input,
    caller,
    refusal,
    answers: position,
    hops: hops + 1,
    asked: includesRequest ? { command, input, caller } : undefined,
  };
  addMessage(arrival, key, { service, message });
}

/** The data of a failed message's record. A retry sends `record` from its key to itself. */
export interface FailedMessageData extends Failed {
  readonly from: { readonly service: string; readonly key: string };
  readonly details?: unknown;
}

/** Stores a failed message as a dead letter, which an operator can retry or remove. */
export function keep(
  arrival: Arrival,
  batch: Pick<Batch, 'service' | 'space'>,
  relayed: Relayed,
  { code, details }: Fault,
): void {
  const { store, version, entry } = arrival;
  const { command, key, input, caller, refusal, position, from, fromHash } = relayed;
  const message: Message = { command, key, input, caller, refusal, timestamp: entry.timestamp };
  const failed: FailedMessageData = {
    id: [batch.space, fromHash, position].map((part) => part.toString(36)).join('-'),
    attempt: 1,
    error: code,
    details,
    from: relayed.sender ?? { service: batch.service, key: from },
    // An empty name stands for the service itself, whose earlier versions may have no name.
    record: {
      kind: 'message',
      name: '',
      timeMs: store.header.timeMs,
      data: JSON.stringify(message),
    },
  };
  const record = { key, kind: 'failed', name: failedName, data: JSON.stringify(failed) } as const;
  addRecord(store, { version, entry }, record);
}

/**
 * Logs the text of an error, which would otherwise be lost: the state does not keep it, and a
 * message has no caller who would get it.
 */
function tryLog({ instance, entry }: Arrival, { command, key }: Relayed, fault: Fault): boolean {
  if (fault.text === undefined || fault.code === tooEarly) return false;
  const { partitionId, index } = entry;
  const fields = { partitionId, index, command, key, error: fault.text };
  instance.observe?.({ level: 'warn', name: 'message-failed', fields });
  return true;
}
