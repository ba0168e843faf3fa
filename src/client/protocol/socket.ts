// The WebSocket of a client, which carries the same requests and answers as HTTP, many at a time.
// A message has a header, which is one line of JSON (`ClientLine`, `NodeLine`), and after it the
// bytes of a body. The contract is docs/reference/websocket.md.

import { utf8Text } from '../../base/bytes.ts';

export const socketPath = '/v1/socket';
export const socketProtocol = 'kommander.1';
/** The header by which an answer over HTTP says that its node has sockets, and what they carry. */
export const offerHeader = 'kommander-socket';
/** A header of a stream's answer over HTTP: a pass with which to repeat the request on a socket. */
export const passHeader = 'kommander-pass';
/**
 * A node that closes with this code has started none of the unanswered requests, so they can be
 * resent.
 */
export const notStartedCloseCode = 4_000;

export const socketLimits = {
  /** Bytes of a message to the node. A larger request goes over HTTP, where it delays no other. */
  messageBytesMax: 65_536,
  /** Requests of one socket whose answers have not ended. */
  requestsMax: 1_024,
  /** Bytes of one answer that a node sends ahead of their reader. */
  windowBytes: 262_144,
} as const;

/**
 * `calls`: one socket at `socketPath` carries all requests. `streams`: something in front of the
 * node must see each request, so a socket carries only the stream at whose address it was opened.
 */
export type SocketMode = 'calls' | 'streams';

export type ClientLine =
  | readonly [
      kind: 'request',
      id: number,
      method: string,
      target: string,
      headers: Readonly<Record<string, string>>,
    ]
  | readonly [kind: 'credit', id: number, bytes: number]
  | readonly [kind: 'cancel', id: number];

/**
 * `hello` comes first, and `alive` is a heartbeat. A response is either one `answer`, or a `head`
 * followed by `piece`s and then `end` or `abort`. `unbegun`: the request has not started, and can
 * be resent.
 */
export type NodeLine =
  | readonly [kind: 'hello', carried: SocketMode]
  | readonly [kind: 'alive']
  | readonly [
      kind: 'answer' | 'head',
      id: number,
      status: number,
      headers: Readonly<Record<string, string | number>>,
    ]
  | readonly [kind: 'piece' | 'end' | 'abort' | 'unbegun', id: number];

/** @throws SyntaxError, MalformedBytesError */
export function splitMessage<Data extends string | Uint8Array>(
  data: Data,
): readonly [line: unknown, body: Data] {
  const isText = typeof data === 'string';
  const found = isText ? data.indexOf('\n') : data.indexOf(0x0a);
  const end = found === -1 ? data.length : found;
  const line = isText ? data.slice(0, end) : utf8Text(data.subarray(0, end));
  return [JSON.parse(line), (isText ? data.slice(end + 1) : data.subarray(end + 1)) as Data];
}
