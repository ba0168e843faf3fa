// Sends one HTTP request. `fetch` does that everywhere, but in Node.js its web streams cost more
// than the server's whole work. There the request goes straight to the dispatcher beneath `fetch`,
// so connections, proxies, certificates and tracing stay those that the program has set up for
// `fetch`.

import { ByteWriter } from '../../base/bytes.ts';
import type { ClientOptions } from '../api.ts';
import { hasFetchOfNode } from './runtime.ts';
import type { Server } from './servers.ts';

export interface Message {
  readonly method: string;
  readonly path: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: string | Uint8Array<ArrayBuffer> | undefined;
  /** Takes the body of a 2xx answer as it arrives. What it throws ends the request. */
  readonly onPiece?: (piece: Uint8Array) => void;
  /** Called for each piece of an answer with the status 202, by which a node says that it works. */
  readonly onWorking?: (() => void) | undefined;
}

/** `body` is there only if a `fetch` was given. */
export interface Reply extends Pick<Response, 'ok' | 'status' | 'body' | 'text' | 'arrayBuffer'> {
  readonly headers: Pick<Headers, 'get'>;
  /** It has come over a WebSocket, and so takes none of a browser's connections. */
  readonly isOnSocket?: boolean | undefined;
}

export interface Sending {
  readonly reply: Promise<Reply>;
  readonly abort: (reason: Error) => void;
}

/**
 * Version 1 of the interface that all copies of undici in a process share. Node.js sets it at the
 * first `fetch`.
 */
const dispatcherKey = Symbol.for('undici.globalDispatcher.1');

interface Dispatcher {
  dispatch(request: object, handler: object): void;
}

const workingStatus = 202;

const decoder = new TextDecoder();

export function send(ownFetch: ClientOptions['fetch'], server: Server, message: Message): Sending {
  const dispatcher = Reflect.get(globalThis, dispatcherKey) as Dispatcher | undefined;
  if (!ownFetch && dispatcher && hasFetchOfNode()) return dispatch(dispatcher, server, message);
  const end = new AbortController();
  const { method, path, headers, body, onPiece, onWorking } = message;
  const fetchReply = async (): Promise<Reply> => {
    const response = await (ownFetch ?? fetch)(server.url + path, {
      method,
      headers,
      body: typeof body === 'string' ? new TextEncoder().encode(body) : (body ?? null),
      redirect: 'manual',
      signal: end.signal,
    });
    server.heardCount += 1;
    if (onPiece && response.ok) await response.body?.pipeTo(new WritableStream({ write: onPiece }));
    if (!onWorking || response.status !== workingStatus || !response.body) return response;
    const watching = new TransformStream<Uint8Array, Uint8Array>({
      transform(piece, controller) {
        onWorking();
        controller.enqueue(piece);
      },
    });
    return new Response(response.body.pipeThrough(watching), response);
  };
  return { reply: fetchReply(), abort: (reason) => end.abort(reason) };
}

function dispatch(dispatcher: Dispatcher, server: Server, message: Message): Sending {
  const { url, origin } = server;
  const { method, body, onPiece, onWorking } = message;
  // The same user agent as `fetch` sends: some firewalls require the header.
  const headers = { 'user-agent': 'node', ...message.headers };
  const { promise: reply, resolve, reject } = Promise.withResolvers<Reply>();
  const answer = new WholeReply();
  let abortReason: Error | undefined;
  let hangUp: Sending['abort'] | undefined;
  const handler = {
    onConnect(abort: Sending['abort']) {
      hangUp = abort;
      if (abortReason) abort(abortReason);
    },
    onHeaders(status: number, rawHeaders: readonly Uint8Array[]) {
      answer.status = status;
      answer.rawHeaders = rawHeaders;
      return true;
    },
    onData(piece: Uint8Array) {
      server.heardCount += 1;
      if (answer.status === workingStatus) onWorking?.();
      if (onPiece && answer.ok) onPiece(piece);
      else answer.pieces.push(piece);
      return true;
    },
    onComplete: () => resolve(answer),
    onError: reject,
  };
  const path = url.slice(origin.length) + message.path;
  try {
    dispatcher.dispatch({ origin, path, method, headers, body, maxRedirections: 0 }, handler);
  } catch (error) {
    reject(error);
  }
  const abort = (reason: Error): void => {
    abortReason = reason;
    reject(reason);
    hangUp?.(reason);
  };
  return { reply, abort };
}

class WholeReply implements Reply {
  status = 0;
  /** Names and values in turn, as buffers of Node.js. */
  rawHeaders: readonly Uint8Array[] = [];
  readonly pieces: Uint8Array[] = [];
  readonly body = null;
  readonly headers = this;

  get ok(): boolean {
    return this.status >= 200 && this.status < 300;
  }

  get(name: string): string | null {
    const at = this.rawHeaders.findIndex(
      (raw, position) =>
        position % 2 === 0 && raw.length === name.length && raw.toString().toLowerCase() === name,
    );
    return at === -1 ? null : String(this.rawHeaders[at + 1]);
  }

  async text(): Promise<string> {
    return decoder.decode(this.pieces.length === 1 ? this.pieces[0] : await this.arrayBuffer());
  }

  async arrayBuffer(): Promise<ArrayBuffer> {
    const whole = new ByteWriter(this.pieces.reduce((sum, { length }) => sum + length, 0));
    for (const piece of this.pieces) whole.raw(piece);
    return whole.finish().buffer as ArrayBuffer;
  }
}
