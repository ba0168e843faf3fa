// Reads the entries that send and receive messages (commands sent by other commands) from the logs
// that are kept in a recovery from a lost quorum.

import { decodePayload, payloadType } from '../../node/shared/formats/payload.ts';
import { hasPayload } from '../../node/shared/formats/session-entries.ts';
import { messagesType } from '../../ports/service-steps.ts';
import type { Entry } from '../../raft/types.ts';
import { decodeValue } from '../../services/service/formats.ts';
import { decodeMessageStep, type MessageStep } from '../../services/service/message-formats.ts';
import { type Contents, logItems } from './contents.ts';
import type { NewLog } from './layout.ts';

/**
 * Yields the entries of each log in ascending order. Their indexes are those of the new cluster.
 */
export async function* keptEntries(
  contents: Contents,
  logs: readonly NewLog[] = contents.logs,
): AsyncGenerator<{ readonly log: NewLog; readonly entries: readonly Entry[] }> {
  const byId = new Map(logs.map((log) => [log.partitionId, log]));
  for await (const item of logItems({ ...contents, logs })) {
    const log = item.kind === 'run' ? byId.get(item.partitionId) : undefined;
    if (item.kind === 'run' && log !== undefined) yield { log, entries: item.entries };
  }
}

/** A value in a message; undefined if it is damaged. */
export function valueIn(encoded = ''): unknown {
  try {
    return decodeValue(encoded);
  } catch {
    // Any program may have written the entry.
    return undefined;
  }
}

export function messageStepIn(entry: Entry): MessageStep | undefined {
  try {
    const isStep = hasPayload(entry) && payloadType(entry) === messagesType;
    return isStep ? decodeMessageStep(decodePayload(entry).data) : undefined;
  } catch {
    // Any program may have written the entry, so it may be malformed. The machine ignores it too.
    return undefined;
  }
}
