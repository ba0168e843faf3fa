// The standard `WebSocket`, where it can stand in for `fetch`: in browsers and in Node.js. Edge
// runtimes tie a socket to one request, and in Bun and Deno an idle one keeps the process alive.

import { socketProtocol } from '../protocol/socket.ts';
import { type Handle, hasFetchOfNode, tryOpenSocket } from './undici.ts';

/** False also if a test or a framework has replaced the global `fetch`: that must see all calls. */
export function canUseSockets(): boolean {
  if (typeof WebSocket !== 'function') return false;
  return (
    hasFetchOfNode() || ('isSecureContext' in globalThis && /\[native code]/.test(String(fetch)))
  );
}

export function openWebSocket(httpUrl: string): readonly [WebSocket, Handle] {
  const url = httpUrl.replace('http', 'ws');
  const opened = tryOpenSocket(url) ?? [new WebSocket(url, socketProtocol), {}];
  opened[0].binaryType = 'arraybuffer';
  return opened;
}
