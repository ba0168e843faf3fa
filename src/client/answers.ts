// What the answer of a server means, and the lack of one. Whatever does not look like a node's answer may come from a proxy,
// after the node has done what was asked.

import { FreeKommanderError, isErrorCode, isErrorDetails, KommanderError } from '../base/errors.ts';
import type { Value } from './api.ts';

/** The error in an answer that is not 2xx. */
export function errorIn(url: string, status: number, body: string): KommanderError {
  const { code, message, details, mayHaveCommitted } = fieldsIn(body);
  if (!isErrorCode(code) || typeof message !== 'string') return strangeAnswer(url, status);
  return new FreeKommanderError(message, {
    code,
    details: isErrorDetails(details) ? details : {},
    ...(typeof mayHaveCommitted === 'boolean' ? { mayHaveCommitted } : {}),
  });
}

export function strangeAnswer(url: string, status: number): KommanderError {
  return new KommanderError(
    `${url} answered with status ${status}, but not as a node does: check the address, and any proxy in front of the node`,
    { code: 'OUTCOME_UNKNOWN', details: { status } },
  );
}

/** Codes with which the `fetch` of Node.js fails before it has sent anything. Browsers do not tell. */
const unsentCodes =
  /^(?:ECONNREFUSED|ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_TIMEOUT|ERR_SSL_WRONG_VERSION_NUMBER)$|CERT|_LEAF_/;

/** The error for what `fetch` or the body of its answer has thrown. */
export function noAnswer(url: string, cause: unknown): KommanderError {
  const inner = (cause instanceof Error && cause.cause) || cause;
  const code = inner instanceof Error && 'code' in inner ? String(inner.code) : '';
  const isConnecting = inner instanceof Error && 'syscall' in inner && inner.syscall === 'connect';
  if (isConnecting || unsentCodes.test(code)) {
    const message = `${url} cannot be reached (${code}); nothing was sent`;
    return new KommanderError(message, { code: 'TRANSPORT_FAILED', details: { url }, cause });
  }
  const message = `${url} did not answer (${inner instanceof Error ? inner.message : String(inner)})`;
  return new KommanderError(message, { code: 'OUTCOME_UNKNOWN', cause });
}

/** The fields of a JSON object; any other text has none. */
export function fieldsIn(text: string): Readonly<Record<string, unknown>> {
  try {
    return Object(JSON.parse(text)) as Record<string, unknown>;
  } catch (error) {
    if (error instanceof SyntaxError) return {};
    throw error;
  }
}

export function withText(value: Uint8Array): Value {
  return { value, text: () => new TextDecoder('utf-8', { ignoreBOM: true }).decode(value) };
}
