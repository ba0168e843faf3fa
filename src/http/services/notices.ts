// Encodes notices: the server-sent events of live queries and subscriptions. A live query sends its
// whole answer again whenever that changes. Clients that follow the same query can get the same
// answer object from the node (a `SharedAnswer`), which is encoded only once for all of them. An
// answer that is far too large is refused before it is serialized.
//
// There are two encodings: "packed" (`packValue`) for our client, which also keeps values that JSON
// lacks, and plain JSON.

import { hash } from 'node:crypto';
import { isJson } from '../../base/json-flaws.ts';
import { escapeControlCharacters } from '../../base/shown-json.ts';
import { type Notice, type StreamSource, streamLimits } from '../../client/protocol/streams.ts';
import { packValue } from '../../client/protocol/values.ts';
import { type SharedAnswer, valueIn } from '../../node-services/events/live.ts';
import { answerText, queryFailed } from './admitted-call.ts';
import { plainJson } from './plain.ts';
import type { EventChunks } from './stream.ts';

const { noticeCharsMax } = streamLimits;
/**
 * From this length on, an answer gets a digest, by which a client can say that it already has that
 * answer.
 */
const digestedCharsMin = 1_024;
/** From this length on, an answer is turned into bytes once, which all streams share. */
const sharedCharsMin = 16_384;
/**
 * `packValue` writes each repeated part of a value only once, unless the value is plain JSON. So
 * the text may be shorter than `charsLeftAfter` counts. It is assumed to be shorter by at most this
 * factor.
 */
const repetitionsMax = 4;

interface Encoded {
  readonly json: string | Uint8Array;
  /**
   * Sent as the cursor, which a reconnecting client returns as `after`. Empty for a short answer.
   */
  readonly digest: string;
}

/** The encoded answers of one port, each kept for as long as the node keeps its `SharedAnswer`. */
export class Encodings {
  readonly #packed = new WeakMap<SharedAnswer, Encoded>();
  readonly #plain = new WeakMap<SharedAnswer, Encoded['json']>();

  /**
   * Returns the function that makes the notices for the successive answers of one live query. That
   * function throws REQUEST_REFUSED.
   */
  noticesOf({ id, after }: StreamSource): (answer: SharedAnswer) => EventChunks {
    let clientDigest = after;
    return (answer) => {
      const { json, digest } = this.#packed.get(answer) ?? this.#pack(answer);
      // A client that has reconnected may have the first answer already, and then gets only the
      // digest.
      const isKnown = digest !== '' && digest === clientDigest;
      clientDigest = undefined;
      if (isKnown) return [noticeText({ id, cursor: digest })];
      // A caller that gives no `after` gets no cursor, because it might keep the cursor after the
      // answer has changed.
      const cursor = after === undefined || digest === '' ? '' : `,"cursor":"${digest}"`;
      return [`data: {"id":${id},"value":`, json, `${cursor}}\n\n`];
    };
  }

  /** @throws REQUEST_REFUSED */
  plainEventOf(answer: SharedAnswer): EventChunks {
    const json =
      this.#plain.get(answer) ?? asSharedBytesIfLong(answerText(valueIn(answer), plainJson));
    this.#plain.set(answer, json);
    return ['data: ', json, '\n\n'];
  }

  #pack(answer: SharedAnswer): Encoded {
    const text = withinSizeLimit(answerText(valueIn(answer), packValue));
    const digest = text.length < digestedCharsMin ? '' : hash('sha256', text, 'base64url');
    const encoded = {
      json: asSharedBytesIfLong(escapeControlCharacters(JSON.stringify(text))),
      digest,
    };
    this.#packed.set(answer, encoded);
    return encoded;
  }
}

/** @throws REQUEST_REFUSED */
export function noticeText(notice: Notice): string {
  return `data: ${withinSizeLimit(escapeControlCharacters(JSON.stringify(notice)))}\n\n`;
}

/** Refuses what would certainly be too long as text, and allocates nothing for it. */
export function checkAnswerSize(answer: unknown): void {
  const fits = (charsMax: number): boolean => charsLeftAfter(answer, charsMax, new Set()) >= 0;
  if (!fits(noticeCharsMax) && (!fits(repetitionsMax * noticeCharsMax) || isJson(answer)))
    throw tooLarge();
}

/**
 * What is left of `budget` after the fewest characters that the value takes. Counting stops once
 * the rest is negative.
 * @param ancestors the objects that contain the value, by which a cycle is detected
 */
function charsLeftAfter(value: unknown, budget: number, ancestors: Set<object>): number {
  if (typeof value === 'string') return budget - value.length - 2;
  if (ArrayBuffer.isView(value)) return budget - value.byteLength;
  if (typeof value !== 'object' || value === null || ancestors.has(value)) return budget - 1;
  ancestors.add(value);
  let rest = budget - 2;
  if (Array.isArray(value) || value instanceof Set || value instanceof Map) {
    for (const item of value) {
      if (rest < 0) break;
      rest = charsLeftAfter(item, rest, ancestors);
    }
  } else {
    for (const name in value) {
      const item: unknown = value[name as keyof object];
      if (rest < 0) break;
      if (item !== undefined) rest = charsLeftAfter(item, rest - name.length - 3, ancestors);
    }
  }
  ancestors.delete(value);
  return rest;
}

function asSharedBytesIfLong(json: string): Encoded['json'] {
  return withinSizeLimit(json).length < sharedCharsMin ? json : Buffer.from(json);
}

function withinSizeLimit(json: string): string {
  if (json.length <= noticeCharsMax) return json;
  throw tooLarge();
}

function tooLarge(): Error {
  return queryFailed(
    `a stream takes answers of up to ${noticeCharsMax} characters; follow a part of it, such as one page`,
  );
}
