// Reads server-sent events in the form that a node sends: lines end with LF, and an event has one
// line of data.

import { KommanderError } from '../../base/errors.ts';
import { noAnswer } from '../protocol/answers.ts';
import { alarm } from './runtime.ts';

/**
 * Milliseconds without a byte after which a connection counts as lost. A node sends some every ten
 * seconds.
 */
export const silenceMsMax = 25_000;
/**
 * Characters of a line, or of the events that wait for their revision. The largest value takes 6 Mi
 * as JSON.
 */
export const heldCharsMax = 16_777_216;

export type SentEvent = Partial<Record<'event' | 'id' | 'data', string>>;

/**
 * The complete events of a stream, until it ends, falls silent or is aborted. It reads no further
 * than its consumer asks.
 *
 * @throws OUTCOME_UNKNOWN the connection broke
 * @throws MALFORMED_MESSAGE
 */
export async function* sentEvents(
  url: string,
  body: ReadableStream<Uint8Array>,
  signal: AbortSignal | undefined,
): AsyncGenerator<SentEvent, void> {
  const reader = body.getReader();
  // Only a stream that has failed cannot be cancelled, and `read` reports that.
  const hangUp = (): void => void reader.cancel().catch(() => {});
  signal?.addEventListener('abort', hangUp);
  const decoder = new TextDecoder();
  let unfinished = '';
  let event: SentEvent = {};
  try {
    while (!signal?.aborted) {
      const reading = reader.read().finally(alarm(silenceMsMax, undefined, hangUp));
      const { value } = await reading.catch((error: unknown) =>
        Promise.reject(noAnswer(url, error)),
      );
      if (value === undefined) return;
      const lines = decoder.decode(value, { stream: true }).split('\n');
      lines[0] = unfinished + lines[0];
      unfinished = lines.pop() ?? '';
      if (unfinished.length > heldCharsMax) throw malformedWatch('a line without an end');
      for (const line of lines) {
        const field = /^(event|id|data): ?/.exec(line);
        if (field) event[field[1] as keyof SentEvent] = line.slice(field[0].length);
        if (line !== '') continue;
        yield event;
        event = {};
      }
    }
  } finally {
    signal?.removeEventListener('abort', hangUp);
    hangUp();
  }
}

export function malformedWatch(what: string, cause?: unknown): KommanderError {
  const message = `the watch has received ${what}: check any proxy in front of the node`;
  return new KommanderError(message, { code: 'MALFORMED_MESSAGE', cause });
}
