// Opens a stream of server-sent events, and reads them in the form that a node sends: lines end
// with LF, and an event has one line of data.

import { isKommanderError, KommanderError } from '../../base/errors.ts';
import { noAnswer } from '../protocol/answers.ts';
import type { Limits } from './admission.ts';
import type { Caller, Request } from './attempts.ts';
import { callServers, pauseMsOf } from './call-attempts.ts';
import type { Reply } from './request-transport.ts';
import { alarm, stopwatch } from './runtime.ts';
import type { Server } from './servers.ts';

/**
 * Milliseconds without a byte after which a connection counts as lost. A node sends some at least
 * every ten seconds.
 */
export const silenceMsMax = 25_000;
/**
 * Milliseconds between two checks of a quiet stream. One long timer would not do, because timers
 * stand still while a laptop sleeps.
 */
const checkIntervalMs = 2_000;
/**
 * A stream that must free its connection for other tabs (long-requests.ts) ends once it has been
 * quiet for so long, because the node has then sent what was due.
 */
const quietMs = 200;
/** If such a stream is never quiet, it ends after this long. */
const busyMsMax = 1_000;
/**
 * The most characters of a line, or of the events that a watch holds back until their revision is
 * complete. It leaves room for the largest value, which has 6 × 2^20 characters as JSON.
 */
export const heldCharsMax = 16_777_216;

export type SentEvent = Partial<Record<'event' | 'id' | 'data', string>>;

export interface OpenStream extends Pick<Reply, 'isOnSocket'> {
  readonly server: Server;
  readonly body: ReadableStream<Uint8Array>;
}

/** @throws as `callServers` */
export function openStream(
  caller: Caller,
  request: Omit<Request<OpenStream>, 'take'>,
  limits: Limits,
): Promise<OpenStream> {
  return callServers(caller, { ...request, isStream: true, take: streamIn }, limits);
}

async function streamIn(reply: Reply, server: Server): Promise<OpenStream | undefined> {
  const { headers, body, isOnSocket } = reply;
  if (body && headers.get('content-type')?.startsWith('text/event-stream'))
    return { server, body, isOnSocket };
  await body?.cancel();
  return undefined;
}

/** Whether a node has refused a token for which the option `token` may yet give another. */
export function awaitsToken({ renewToken }: Caller, error: unknown): boolean {
  return renewToken !== undefined && isKommanderError(error, 'NOT_AUTHENTICATED');
}

/**
 * Milliseconds before a stream is opened again. The pause is longer after a refused token, because
 * each further try may ask the application's backend for a new one.
 */
export function reopeningMsOf(failedCount: number, error: unknown): number {
  return pauseMsOf(failedCount) * (isKommanderError(error, 'NOT_AUTHENTICATED') ? 4 : 1);
}

export interface StreamReadOptions {
  readonly silenceMs?: number;
  /** Whether to end the stream to free its connection for other tabs. Called between two events. */
  readonly shouldYieldConnection?: (() => boolean) | undefined;
  /** Called if it ends for that reason. */
  readonly onEnded?: () => void;
}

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
  { silenceMs = silenceMsMax, shouldYieldConnection, onEnded }: StreamReadOptions = {},
): AsyncGenerator<SentEvent, void> {
  const reader = body.getReader();
  // Only a stream that has failed cannot be cancelled, and `read` reports that.
  const hangUp = (): void => void reader.cancel().catch(() => {});
  signal?.addEventListener('abort', hangUp);
  const decoder = new TextDecoder();
  let partialLine = '';
  let event: SentEvent = {};
  const ageMs = stopwatch();
  let cancelAlarm = (): void => {};
  function checkSilence(silentMs: () => number): void {
    const isDue = silentMs() >= quietMs || ageMs() >= busyMsMax;
    const isOver = isDue && partialLine === '' && shouldYieldConnection?.() === true;
    if (isOver) onEnded?.();
    if (isOver || silentMs() >= silenceMs) return hangUp();
    const restMs = Math.min(
      shouldYieldConnection ? quietMs : checkIntervalMs,
      silenceMs - silentMs(),
    );
    cancelAlarm = alarm(restMs, undefined, () => checkSilence(silentMs));
  }
  try {
    while (!signal?.aborted) {
      checkSilence(stopwatch());
      const reading = reader.read().finally(() => cancelAlarm());
      const { value } = await reading.catch((error: unknown) =>
        Promise.reject(noAnswer(url, error)),
      );
      if (value === undefined) return;
      const lines = decoder.decode(value, { stream: true }).split('\n');
      lines[0] = partialLine + lines[0];
      partialLine = lines.pop() ?? '';
      if (partialLine.length > heldCharsMax) throw malformedStream('a line without an end');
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

/** The error for what no node sends, in a watch or in the stream of a service. */
export function malformedStream(what: string, cause?: unknown): KommanderError {
  const message = `the stream has received ${what}: check any proxy in front of the node`;
  return new KommanderError(message, { code: 'MALFORMED_MESSAGE', cause });
}
