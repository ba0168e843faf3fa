// Records the messages that a partition sends, and applies backpressure when too many are unsent.
// They are records of the journal, like events, but are never dropped to keep it within its bounds.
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

/** Records in the partition's metadata that this command sends messages. */
export function noteSender({ header }: ServiceStore, command: string): void {
  header.messages ??= noMessageMarks();
  const { senders } = header.messages;
  if (!senders.includes(command)) header.messages.senders = [...senders, command].sort();
}

/**
 * Whether a command must not run, because the unsent messages have reached their bound and it may
 * send more. A command in memory cannot be rolled back, so this is decided before it runs, by
 * whether it has ever sent a message.
 */
export function isBlockedByOutbox(store: ServiceStore, version: Version, command: string): boolean {
  return store.header.messages?.senders.includes(command) === true && isOutboxFull(store, version);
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
