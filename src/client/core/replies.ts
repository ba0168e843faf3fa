// A request and its reply, in the form that is the same over HTTP and over a socket.

import { joined, utf8Bytes } from '../../base/bytes.ts';

export interface Message {
  readonly method: string;
  readonly path: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: string | Uint8Array<ArrayBuffer> | undefined;
  /** It asks for server-sent events, and has no effect: it may be sent twice. */
  readonly isStream?: boolean | undefined;
  /** Takes the body of a 2xx answer as it arrives. What it throws ends the request. */
  readonly onChunk?: (piece: Uint8Array) => void;
  /** Called for each piece of an answer with the status 202, which means "still working on it". */
  readonly onWorking?: (() => void) | undefined;
}

/** Only a message with `isStream` can count on `body`. */
export interface Reply extends Pick<Response, 'ok' | 'status' | 'body' | 'text' | 'arrayBuffer'> {
  readonly headers: Pick<Headers, 'get'>;
  /** It takes none of a browser's few connections. */
  readonly isOnSocket?: boolean | undefined;
}

export interface SentRequest {
  readonly reply: Promise<Reply>;
  abort(reason: Error): void;
}

export const workingStatus = 202;

const decoder = new TextDecoder();

/** A reply that collects its body, which costs much less than a `Response`. */
export class WholeReply implements Reply {
  readonly status: number;
  readonly ok: boolean;
  readonly headers: Reply['headers'];
  isOnSocket = false;
  body: Reply['body'] = null;
  readonly #chunks: (string | Uint8Array)[] = [];

  constructor(status: number, get: Headers['get']) {
    this.status = status;
    this.ok = status >= 200 && status < 300;
    this.headers = { get };
  }

  /** @throws what `onChunk` throws */
  addChunk({ onChunk, onWorking }: Message, piece: string | Uint8Array): void {
    if (this.status === workingStatus) onWorking?.();
    if (onChunk && this.ok) onChunk(bytesOf(piece));
    else this.#chunks.push(piece);
  }

  async text(): Promise<string> {
    const whole = this.#chunks.length === 1 ? this.#chunks[0] : await this.arrayBuffer();
    return typeof whole === 'string' ? whole : decoder.decode(whole);
  }

  async arrayBuffer(): Promise<ArrayBuffer> {
    return joinedPieces(this.#chunks).buffer;
  }
}

export function joinedPieces(pieces: readonly (string | Uint8Array)[]): Uint8Array<ArrayBuffer> {
  return joined(pieces.map(bytesOf));
}

function bytesOf(piece: string | Uint8Array): Uint8Array {
  return typeof piece === 'string' ? utf8Bytes(piece) : piece;
}
