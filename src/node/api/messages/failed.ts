// Lists the messages that have failed without an answer. They are kept as failed events are.

import { causeIn } from '../../../typed/commands/kept-cause.ts';
import { decodeValue } from '../../../typed/service/formats.ts';
import type { Message } from '../../../typed/service/messages/formats.ts';
import type { FailedMessageData } from '../../../typed/service/messages/receiving.ts';
import type { JournalRecord } from '../../../typed/service/store.ts';
import type { FailedMessage } from '../../shared/index.ts';

export function failedMessageOf({ key, data, timeMs: failedAtMs }: JournalRecord): FailedMessage {
  const { id, from, error: code, details, record } = JSON.parse(data) as FailedMessageData;
  const { command, input } = JSON.parse(record.data) as Message;
  const refusal = { code, details: causeIn(details) };
  return { id, from, key, command, input: decodeValue(input), refusal, failedAtMs };
}
