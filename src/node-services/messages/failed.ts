// Lists the messages that have failed without an answer, that is, without a message that tells
// their sender, and checks their retries. They are stored in the same way as failed events.

import { invalidArgument } from '../../base/errors.ts';
import type { FailedMessage } from '../../node/shared/index.ts';
import { deserializeCause } from '../../services/commands/kept-cause.ts';
import { decodeValue } from '../../services/service/formats.ts';
import { convertedTwice, type Message } from '../../services/service/message-formats.ts';
import type { FailedMessageData } from '../../services/service/messages/delivery.ts';
import { isConvertedBySchema } from '../../services/service/messages/schema-runner.ts';
import type { JournalRecord } from '../../services/service/store.ts';
import type { ServiceAccess } from '../calls/service-access.ts';

export function failedMessageOf({ key, data, timeMs: failedAtMs }: JournalRecord): FailedMessage {
  const {
    id,
    from,
    error: code,
    details,
    record,
    timer,
    thrown,
  } = JSON.parse(data) as FailedMessageData;
  const { command, input } = JSON.parse(record.data) as Message;
  const refusal = { code, details: deserializeCause(details) };
  return {
    id,
    from,
    key,
    command,
    input: decodeValue(input),
    refusal,
    failedAtMs,
    ...(timer !== undefined && { timer }),
    ...(thrown !== undefined && { error: thrown }),
  };
}

/**
 * Refuses the retry of a message that has failed with `convertedTwice`, while the schema still
 * converts it. The caller learns at once that it would only fail again.
 *
 * @throws INVALID_ARGUMENT
 */
export async function checkRetry(access: ServiceAccess, { data }: JournalRecord): Promise<void> {
  const { error, record } = JSON.parse(data) as FailedMessageData;
  if (error !== convertedTwice) return;
  const { command, input } = JSON.parse(record.data) as Message;
  const schema = access.versions.newest.commands.get(command)?.options?.input;
  if (!(await isConvertedBySchema(schema, input, access.owner.timing.clock))) return;
  throw invalidArgument(
    'id',
    `the message is not retried, because the schema of ${command} would still convert a value a second time; if its value is converted already, deploy a schema that only checks it; otherwise call the command yourself and remove the message`,
  );
}
