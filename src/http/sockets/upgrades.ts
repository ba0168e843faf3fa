// Takes the connection of an upgrade away from its HTTP server. An upgrade arrives as an ordinary
// request, not as the event `upgrade`: so it passes the middleware of an application, and a request
// that asks for another protocol, such as h2c, is still answered over HTTP/1.1.

import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import type { WebSocket, WebSocketServer } from 'ws';
import { invalidArgument } from '../../base/errors.ts';
import { socketLimits, socketProtocol } from '../../client/protocol/socket.ts';
import { hasBody } from '../../net/index.ts';

/** Milliseconds that a client has to confirm the end of its socket. */
const closeTimeoutMs = 1_000;
/**
 * The most frames, and reads from the network, that one message may take. Each costs memory of its
 * own.
 */
const messagePartsMax = 1_024;

/** Whether a request was sent as the upgrade of a client, even if a proxy has changed it since. */
export function asksForSocket({ headers }: IncomingMessage): boolean {
  const protocols = headers['sec-websocket-protocol'];
  return protocols?.split(',').some((each) => each.trim() === socketProtocol) ?? false;
}

/** @throws INVALID_ARGUMENT */
export function checkUpgrade(request: IncomingMessage, response: ServerResponse): void {
  const { method, httpVersion, headers } = request;
  const isUpgrade = method === 'GET' && headers.upgrade?.toLowerCase() === 'websocket';
  // A response has no socket while an earlier request of its connection is being answered.
  if (isUpgrade && httpVersion === '1.1' && !hasBody(request) && response.socket) return;
  const problem =
    'this is no upgrade to a WebSocket: let any proxy pass the headers Upgrade and Connection on, over HTTP/1.1';
  throw invalidArgument('upgrade', problem);
}

/** Loads the package `ws`, which most programs that have a port never need. */
export async function openUpgrader(): Promise<WebSocketServer> {
  const { WebSocketServer } = await import('ws');
  const options = {
    noServer: true,
    clientTracking: false,
    maxPayload: socketLimits.messageBytesMax,
    maxFragments: messagePartsMax,
    maxBufferedChunks: messagePartsMax,
    closeTimeout: closeTimeoutMs,
    handleProtocols: () => socketProtocol,
  };
  return new WebSocketServer(options);
}

/** @returns undefined if the client is gone, or the library has refused its handshake */
export function upgrade(
  upgrader: WebSocketServer,
  request: IncomingMessage,
  response: ServerResponse,
): WebSocket | undefined {
  const { socket } = request;
  let upgraded: WebSocket | undefined;
  // This sends nothing. It keeps the server and its middleware from answering the request too.
  response.writeHead(101);
  // Detaches the HTTP parser, which listens to this event.
  socket.removeAllListeners('data');
  upgrader.handleUpgrade(request, socket, Buffer.alloc(0), (webSocket) => {
    upgraded = webSocket;
  });
  return upgraded;
}

type OwnServer = Server & { shouldUpgradeCallback?: (request: IncomingMessage) => boolean };

/** Undefined for the stand-ins with which frameworks test their routes. */
export function serverOf(socket: Socket | undefined): OwnServer | undefined {
  return (socket as { server?: OwnServer } | undefined)?.server;
}

/** Whether a server gives its requests to `handler`, and to nothing else. */
export function isSoleListener(socket: Socket, handler: unknown): boolean {
  const listeners = serverOf(socket)?.listeners('request');
  return listeners?.length === 1 && listeners[0] === handler;
}

/**
 * A server gives all upgrades to its listeners of `upgrade`, such as Vite's or socket.io's, if it
 * has any. It can be told to treat those of our clients as requests.
 */
export function claimUpgrades(socket: Socket): void {
  const server = serverOf(socket);
  const earlier = server?.shouldUpgradeCallback;
  if (!server || !earlier || claimMark in earlier || server.listenerCount('upgrade') === 0) return;
  const callback = (request: IncomingMessage): boolean =>
    !asksForSocket(request) && earlier.call(server, request);
  server.shouldUpgradeCallback = Object.assign(callback, { [claimMark]: true });
}

const claimMark = Symbol.for('kommander.claimsUpgrades');
