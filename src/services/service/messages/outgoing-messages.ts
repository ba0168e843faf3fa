// The outbox of a partition: stores the messages (commands for other keys or services) that its
// commands send, and applies backpressure when too many are undelivered. Messages are stored in the
// partition's journal together with its events, but unlike events are never dropped to save space.
// Like all records, they move with their sender's key, and their positions only grow.

import { Failure } from '../../commands/outcome.ts';
import type { EntryContext } from '../deliveries.ts';
import { addRecord, journalBoundsOf } from '../journal.ts';
import type { SentMessage } from '../message-formats.ts';
import { noMessageMarks } from '../message-watermarks.ts';
import type { ServiceStore } from '../store.ts';
import type { Version } from '../versions.ts';

export function addMessage(
  context: EntryContext,
  key: string,
  { service, message }: SentMessage,
): void {
  const data = JSON.stringify({ ...message, timestamp: context.entry.timestamp });
  addRecord(context.store, context, { key, kind: 'message', name: service, data });
}

/** Adds the command's name to `senders`, the names of all commands that have sent a message. */
export function noteSender({ header }: ServiceStore, commandName: string): void {
  header.messages ??= noMessageMarks();
  const { senders } = header.messages;
  if (!senders.includes(commandName)) header.messages.senders = [...senders, commandName].sort();
}

/**
 * Whether a command must not run, because the unsent messages have reached their bound and it may
 * send more. Changes to an in-memory state cannot be rolled back, so this must be decided before
 * the command runs. It is assumed to send if a command of that name has ever sent a message.
 */
export function isBlockedByOutbox(
  store: ServiceStore,
  version: Version,
  commandName: string,
): boolean {
  return (
    store.header.messages?.senders.includes(commandName) === true && isOutboxFull(store, version)
  );
}

export function isOutboxFull({ journal }: ServiceStore, version: Version): boolean {
  return journal.tally.bytes.message >= journalBoundsOf(version).bytesMax;
}

/** The outcome of a command that `isBlockedByOutbox`. */
export function tooManyUnsent(): Failure {
  const reason = 'the unsent messages of the partition have reached journal.bytesMax';
  const message = `${reason}; nothing was changed. Try again when they have arrived; the finding messages-waiting names their receiver`;
  return new Failure({ code: 'STATE_FULL', message, details: { reason } });
}
