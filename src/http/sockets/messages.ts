// Reads what a client sends over its socket. A request gets the same bounds and the same form as
// one that the HTTP parser of Node.js has read, because the routes cannot tell them apart.

import { MalformedBytesError } from '../../base/bytes.ts';
import { invalidArgument } from '../../base/errors.ts';
import { type ClientLine, splitMessage } from '../../client/protocol/socket.ts';

/** Bytes of a message's JSON header line: what Node.js allows the head of a request. */
export const lineBytesMax = 16_384;

const aMethod = /^[A-Z]{1,16}$/;
const aHeaderName = /^[a-z][a-z\d-]*$/;
const aHeaderValue = /^[\t -~]*$/;

/** @throws INVALID_ARGUMENT */
export function parseClientMessage(data: Uint8Array): readonly [ClientLine, body: Uint8Array] {
  try {
    const [line, body] = splitMessage(data);
    if (isClientLine(line)) return [line, body];
  } catch (error) {
    if (!(error instanceof SyntaxError || error instanceof MalformedBytesError)) throw error;
  }
  throw invalidArgument('message', 'a message must begin with a request, a credit or a cancel');
}

function isClientLine(line: unknown): line is ClientLine {
  if (!Array.isArray(line) || !isCount(line[1])) return false;
  // The forms: `['cancel', id]`, `['credit', id, bytes]`,
  // `['request', id, method, target, headers]`.
  const [kind, , bytesOrMethod, target, headers] = line as unknown[];
  if (kind === 'cancel') return line.length === 2;
  if (kind === 'credit') return line.length === 3 && isCount(bytesOrMethod);
  if (kind !== 'request' || line.length !== 5 || typeof target !== 'string') return false;
  return typeof bytesOrMethod === 'string' && aMethod.test(bytesOrMethod) && areHeaders(headers);
}

function isCount(value: unknown): boolean {
  return Number.isSafeInteger(value) && (value as number) > 0;
}

function areHeaders(headers: unknown): boolean {
  if (typeof headers !== 'object' || headers === null || Array.isArray(headers)) return false;
  return Object.entries(headers).every(
    ([name, value]) =>
      aHeaderName.test(name) && typeof value === 'string' && aHeaderValue.test(value),
  );
}
