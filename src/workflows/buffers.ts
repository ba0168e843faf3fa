// The HTTP port carries a Buffer as a plain Uint8Array. So a call or an answer of the service lists
// which of its byte arrays are Buffers, and the other side turns these back.

import { types } from 'node:util';

/** The positions of the Buffers among the byte arrays of a call or answer. */
interface WithBufferList {
  readonly buffers?: readonly number[] | undefined;
}

/** The message with the list of its Buffers, if it has any. */
export function markBuffers<Message>(message: Message): Message {
  if (!hasBuffers(message)) return message;
  const buffers = bytesIn(message).flatMap((bytes, at) => (Buffer.isBuffer(bytes) ? at : []));
  return { ...message, buffers };
}

/** The message without its list. The listed byte arrays become Buffers in place. */
export function restoreBuffers<Message>(message: Message): Message {
  if ((message as WithBufferList | undefined)?.buffers === undefined) return message;
  const { buffers, ...rest } = message as WithBufferList;
  const listed = new Set(buffers);
  for (const [at, bytes] of bytesIn(rest).entries())
    if (listed.has(at)) Object.setPrototypeOf(bytes, Buffer.prototype as object);
  return rest as Message;
}

/** Whether a value has a Buffer anywhere. Every write asks this, so it builds no list. */
export function hasBuffers(value: unknown): boolean {
  if (typeof value !== 'object' || value === null) return false;
  if (ArrayBuffer.isView(value)) return Buffer.isBuffer(value);
  if (Symbol.iterator in value) {
    for (const item of value as unknown[]) if (hasBuffers(item)) return true;
  } else for (const name in value) if (hasBuffers(Reflect.get(value, name))) return true;
  return false;
}

/**
 * The byte arrays of a value, in an order on which both sides agree. Properties are sorted, because
 * a schema may change their order. The value must have no cycle.
 */
function bytesIn(value: unknown): Uint8Array[] {
  const found: Uint8Array[] = [];
  const pending = [value];
  while (pending.length > 0) {
    const next = pending.pop();
    if (typeof next !== 'object' || next === null) continue;
    if (types.isUint8Array(next)) found.push(next);
    else if (Symbol.iterator in next) for (const item of next as unknown[]) pending.push(item);
    else for (const name of Object.keys(next).sort()) pending.push(Reflect.get(next, name));
  }
  return found;
}
