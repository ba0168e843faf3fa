// The standard `WebSocket`, where it can stand in for `fetch`: in browsers and in Node.js. Edge
// runtimes tie a socket to one request, and in Bun and Deno an idle one keeps the process alive.

import { socketProtocol } from '../protocol/socket.ts';
import { hasFetchOfNode, randomId } from './runtime.ts';

/** Sets whether the connection beneath a socket keeps the process alive. No effect in a browser. */
export interface Handle {
  ref?(): void;
  unref?(): void;
  /** Called when the socket is closed. */
  release?(): void;
}

interface SentHeaders {
  readonly headers: unknown;
  readonly socket: { ref(): void; unref(): void };
}

type Channel = Record<'subscribe' | 'unsubscribe', (listener: (sent: SentHeaders) => void) => void>;

const { process } = globalThis as {
  process?: { getBuiltinModule?(name: string): { channel(name: string): Channel } };
};

/** False also if a test or a framework has replaced the global `fetch`: that must see all calls. */
export function canUseSockets(): boolean {
  if (typeof WebSocket !== 'function') return false;
  return (
    hasFetchOfNode() || ('isSecureContext' in globalThis && /\[native code]/.test(String(fetch)))
  );
}

/** @param url with the scheme of HTTP */
export function openWebSocket(url: string): readonly [WebSocket, Handle] {
  // The `WebSocket` of Node.js exposes its TCP connection only on a diagnostics channel, with the
  // headers that were sent. To be recognised there, it offers a second, random subprotocol, which
  // no node chooses.
  const channel = process
    ?.getBuiltinModule?.('node:diagnostics_channel')
    .channel('undici:client:sendHeaders');
  const mark = randomId().replace(/\W/g, '-');
  const protocols = channel ? [socketProtocol, mark] : socketProtocol;
  const handle: Handle = { release: () => channel?.unsubscribe(find) };
  function find({ headers, socket }: SentHeaders): void {
    if (!String(headers).includes(mark)) return;
    handle.ref = () => socket.ref();
    handle.unref = () => socket.unref();
    socket.unref();
    queueMicrotask(() => handle.release?.());
  }
  const socket = new WebSocket(url.replace('http', 'ws'), protocols);
  socket.binaryType = 'arraybuffer';
  channel?.subscribe(find);
  return [socket, handle];
}
