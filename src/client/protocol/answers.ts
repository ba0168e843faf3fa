// Turns a server's answer, or the lack of one, into a result or an error. Whatever does not look
// like a node's answer may come from a proxy, after the node has done what was asked.

import { tryWriteAscii, utf8Bytes } from '../../base/bytes.ts';
import {
  isErrorCode,
  isErrorDetails,
  KommanderError,
  UntypedKommanderError,
} from '../../base/errors.ts';
import { errorCodeOf, messageOf } from '../../base/thrown.ts';
import type { Value } from '../api.ts';

export type Fields = Readonly<Record<string, unknown>>;

/** The error in an answer that is not 2xx. */
export function errorIn(url: string, status: number, body: string): KommanderError {
  const error = errorOf(fieldsIn(body));
  if (error !== undefined || status !== 413) return error ?? unexpectedAnswerError(url, status);
  const message = `a proxy in front of ${url} has refused the request as too large: send less, or raise its limit; nothing was done`;
  return new UntypedKommanderError(message, { code: 'BODY_TOO_LARGE', details: { status } });
}

/** Undefined if the fields are not those of a node's error. */
export function errorOf({
  code,
  message,
  details,
  mayHaveCommitted,
}: Fields): KommanderError | undefined {
  if (!isErrorCode(code) || typeof message !== 'string') return undefined;
  return new UntypedKommanderError(message, {
    code,
    details: isErrorDetails(details) ? details : {},
    ...(typeof mayHaveCommitted === 'boolean' ? { mayHaveCommitted } : {}),
  });
}

export function unexpectedAnswerError(url: string, status: number): KommanderError {
  return new KommanderError(
    `${url} answered with status ${status}, but not as a node does: check the address, and any proxy in front of the node`,
    { code: 'OUTCOME_UNKNOWN', details: { status } },
  );
}

/**
 * Codes with which the `fetch` of Node.js fails before it has sent anything. Browsers do not tell.
 */
const unsentCodes =
  /^(?:ECONNREFUSED|ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_TIMEOUT|ERR_SSL_WRONG_VERSION_NUMBER)$|CERT|_LEAF_/;

/** The error for what `fetch` or the body of its answer has thrown. */
export function noAnswer(url: string, cause: unknown): KommanderError {
  // Next.js throws from its `fetch` to stop rendering a page in advance, and then renders it for
  // each request. It recognizes that error by its `digest`, so the field must be passed on.
  const { digest } = Object(cause) as { readonly digest?: unknown };
  if (typeof digest === 'string') {
    const options = { code: 'INVALID_OPTION', details: { option: 'fetch' }, cause } as const;
    return Object.assign(new KommanderError(messageOf(cause), options), { digest });
  }
  const inner = (cause instanceof Error && cause.cause) || cause;
  const code = errorCodeOf(inner) ?? '';
  const isConnecting = inner instanceof Error && 'syscall' in inner && inner.syscall === 'connect';
  if (isConnecting || unsentCodes.test(code)) {
    const message = `${url} cannot be reached (${code}); nothing was sent`;
    return new KommanderError(message, { code: 'TRANSPORT_FAILED', details: { url }, cause });
  }
  const message = `${url} did not answer (${messageOf(inner)})`;
  return new KommanderError(message, { code: 'OUTCOME_UNKNOWN', cause });
}

/** Whether the error comes from the state machine, and so is the final outcome of the call. */
export function isVerdict({ code }: KommanderError): boolean {
  return code === 'CONDITION_FAILED' || code === 'KEY_NOT_FOUND' || code === 'STATE_FULL';
}

/** Whether a node has refused a request for its date. `details.timeMs` is then the node's time. */
export function isMisdated({ code, details }: KommanderError): boolean {
  return code === 'SESSION_EXPIRED' && details.timeMs !== undefined;
}

export function aborted(signal: AbortSignal, mayHaveCommitted: boolean): KommanderError {
  const cause: unknown = signal.reason;
  return new KommanderError('the call was aborted', { code: 'ABORTED', cause, mayHaveCommitted });
}

/** Why a request is given up. */
export function timeoutReason(limitMs: number): Error {
  return new Error(`${limitMs} ms have passed`);
}

/** The fields of a JSON object; any other text has none. */
export function fieldsIn(text: string): Fields {
  try {
    return Object(JSON.parse(text)) as Record<string, unknown>;
  } catch (error) {
    if (error instanceof SyntaxError) return {};
    throw error;
  }
}

/** Up to this length, a loop is faster than the call of an encoder. */
const shortCharsMax = 64;

/** The value in the JSON of a change or an outcome; undefined if it has none. */
export function bytesIn({ value, valueBase64 }: Fields): Uint8Array | undefined {
  if (typeof value === 'string') {
    const bytes = value.length <= shortCharsMax && new Uint8Array(value.length);
    return bytes && tryWriteAscii(bytes, 0, value) ? bytes : utf8Bytes(value);
  }
  try {
    const binary = atob(valueBase64 as string);
    return new Uint8Array(binary.length).map((_, at) => binary.charCodeAt(at));
  } catch {
    // It is not base64.
    return undefined;
  }
}

const valueDecoder = /* @__PURE__ */ new TextDecoder('utf-8', { ignoreBOM: true });

export function withText(value: Uint8Array): Value {
  return { value, text: textOf(value) };
}

export function textOf(value: Uint8Array): () => string {
  return () => valueDecoder.decode(value);
}
