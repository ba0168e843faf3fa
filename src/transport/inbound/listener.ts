// The node's port. It accepts TCP or TLS connections with HTTP/2 or HTTP/1.1, told apart by ALPN or
// by the first bytes. Limits for connections that have not authenticated as a peer: how many are
// accepted per second (accept-limiter.ts), short timeouts, and the oldest are closed first when the
// limit is reached. network-server.ts handles the requests.

import type { EventEmitter } from 'node:events';
import type { Server as HttpServer } from 'node:http';
import { createServer as createHttp2Server, type Http2Server, type Http2Session } from 'node:http2';
import { type AddressInfo, createServer, type Server, type Socket } from 'node:net';
import {
  createServer as createTlsServer,
  type TLSSocket,
  type Server as TlsServer,
} from 'node:tls';
import { formatEndpoint } from '../../base/endpoint.ts';
import { KommanderError } from '../../base/errors.ts';
import { catchListenerErrors, listenAt, type TlsMaterial } from '../../net/index.ts';
import type { Endpoint } from '../../ports/transport.ts';
import { setDeadline } from '../protocol/deadline.ts';
import type { Link } from '../shared/link.ts';
import { firstHttp2Settings, type NetworkNode, sessionMemory } from '../shared/network-node.ts';
import { idleTurnsMax, outstandingPingsMax } from '../shared/session-monitor.ts';
import { AcceptLimiter, type WaitingConnection } from './accept-limiter.ts';

// An import of this module would also load all of `fetch`, which takes a tenth of a start.
const { createServer: createHttpServer } = process.getBuiltinModule('node:http');

/** HTTP/2 connections begin with these bytes, HTTP/1.1 requests never do. */
const http2Beginning = Buffer.from('PRI');
/**
 * Connections accepted per second. When a cluster of a hundred nodes starts, each node gets 200.
 * With TLS each one costs about a millisecond of the node's only thread.
 */
const acceptsPerSecondMax = { cleartext: 1_000, encrypted: 250 } as const;
/** Timeout of an HTTP/1.1 request, in multiples of `connectTimeoutMs`: 30 s by default. */
const requestTimeoutFactor = 15;

export interface Listener {
  /** Emits HTTP/2 sessions and streams. */
  readonly http2: Http2Server;
  /** Emits HTTP/1.1 requests, among them those for a plain socket. */
  readonly http1: HttpServer;
  /** @throws TRANSPORT_FAILED */
  listen(): Promise<Endpoint>;
  /** The TCP connection of a new session. */
  connectionOf(session: Http2Session): Socket | undefined;
  /** The connection is an authenticated peer's: it is never closed to make room for others. */
  markAsPeer(link: Link): void;
  /** Accepts no more connections; resolves when the present ones have closed. */
  close(): Promise<void>;
}

/** Makes a node's listener, which does not listen yet. */
export function openListener(node: NetworkNode): Listener {
  const { settings } = node;
  const http2 = createHttp2Server({
    settings: firstHttp2Settings,
    maxOutstandingPings: outstandingPingsMax,
    ...sessionMemory(firstHttp2Settings.maxConcurrentStreams * settings.frameBytesMax),
  });
  const http1 = createHttpServer({
    headersTimeout: settings.connectTimeoutMs,
    requestTimeout: requestTimeoutFactor * settings.connectTimeoutMs,
    connectionsCheckingInterval: Math.min(1_000, settings.connectTimeoutMs),
    maxHeaderSize: 16_384,
    keepAliveTimeout: idleTurnsMax * settings.keepAliveMs,
  });
  // This server is handed its connections and never listens. Emit the event anyway, because it
  // starts Node.js's timeout checks.
  http1.emit('listening');
  const { tls } = node.security;
  const encrypted = tls && openTlsServer(node, tls, { http1, http2 });
  const guard = (emitter: EventEmitter): void =>
    catchListenerErrors(emitter, node.context.observer);
  for (const each of [http1, http2, encrypted]) if (each !== undefined) guard(each);
  // A handshake goes on in the listeners of its stream or socket.
  http2.on('stream', guard);
  http1.on('connection', guard);
  const connections = new Connections(node, (socket) => {
    if (encrypted === undefined) sniff(node, socket, { http1, http2 });
    else encrypted.emit('connection', socket);
  });
  // Connections that wait to be accepted are not read.
  const server: Server = createServer({ noDelay: true, pauseOnConnect: true }, (socket) => {
    socket.on('error', () => {}); // 'close' follows, and is handled
    connections.add(socket);
  });

  return {
    http2,
    http1,
    async listen() {
      const { listen: endpoint, observer } = node.context;
      await listenAt(server, { endpoint, option: 'listen', observer });
      const { address, port } = server.address() as AddressInfo;
      return formatEndpoint({ host: address, port });
    },
    connectionOf: (session) => connections.tcpSocketOf(session.socket),
    markAsPeer: (link) => connections.markAsPeer(link.socket),
    async close() {
      http1.close();
      connections.endUnauthenticated();
      if (!server.listening) return;
      await new Promise<void>((resolve) => {
        server.close(() => resolve());
      });
    },
  };
}

/** The other end of a connection; undefined once the connection is closed. */
export function remoteEndpoint(socket: Socket | undefined): Endpoint | undefined {
  const { remoteAddress: host, remotePort: port } = socket ?? {};
  return host === undefined || port === undefined ? undefined : formatEndpoint({ host, port });
}

type HttpServers = Pick<Listener, 'http1' | 'http2'>;

/**
 * Identifies a TCP connection by its addresses, which the TLS and HTTP/2 sockets on top of it
 * share.
 */
type ConnectionKey = string;

function keyOf({ remoteAddress, remotePort, localAddress }: Socket): ConnectionKey {
  return `${remoteAddress} ${remotePort} ${localAddress}`;
}

/** The connections of one listener. When there are too many, those of peers are kept. */
class Connections {
  readonly #node: NetworkNode;
  readonly #begin: (socket: Socket) => void;
  readonly #limiter: AcceptLimiter;
  /** Connections that are not accepted yet. */
  readonly #waiting: Set<Socket> = new Set();
  /** Connections that do not belong to a peer. The oldest comes first. */
  readonly #unauthenticated: Map<ConnectionKey, Socket> = new Map();
  readonly #peers: Map<ConnectionKey, Socket> = new Map();

  /** @param begin called when a connection is accepted, and may be read */
  constructor(node: NetworkNode, begin: (socket: Socket) => void) {
    this.#node = node;
    this.#begin = begin;
    const { cleartext, encrypted } = acceptsPerSecondMax;
    const perSecondMax = node.security.tls === undefined ? cleartext : encrypted;
    this.#limiter = new AcceptLimiter(node.context.clock, perSecondMax);
  }

  /** Accepts a new connection, now or later, or closes it. */
  add(socket: Socket): void {
    const connection: WaitingConnection = {
      address: socket.remoteAddress ?? '',
      begin: () => {
        this.#waiting.delete(socket);
        if (!socket.destroyed) this.#enter(socket);
      },
      reject: () => dropConnection(this.#node, socket),
    };
    this.#waiting.add(socket);
    socket.on('close', () => {
      this.#waiting.delete(socket);
      this.#limiter.remove(connection);
    });
    this.#limiter.enqueue(connection);
  }

  /** The TCP connection below `socket`, unless it is a peer's. */
  tcpSocketOf(socket: Socket): Socket | undefined {
    return this.#unauthenticated.get(keyOf(socket));
  }

  markAsPeer(socket: Socket): void {
    const key = keyOf(socket);
    const tcpSocket = this.#unauthenticated.get(key);
    if (tcpSocket === undefined) return;
    this.#unauthenticated.delete(key);
    this.#peers.set(key, tcpSocket);
  }

  endUnauthenticated(): void {
    this.#limiter.close();
    for (const socket of [...this.#waiting, ...this.#unauthenticated.values()]) socket.destroy();
  }

  #enter(socket: Socket): void {
    if (!this.#tryFreeSlot()) return dropConnection(this.#node, socket);
    const key = keyOf(socket);
    this.#unauthenticated.set(key, socket);
    socket.on('close', () => {
      for (const kind of [this.#unauthenticated, this.#peers])
        if (kind.get(key) === socket) kind.delete(key);
    });
    this.#begin(socket);
  }

  #tryFreeSlot(): boolean {
    const { settings } = this.#node;
    if (this.#unauthenticated.size + this.#peers.size < settings.inboundSessionsMax) return true;
    const [oldest] = this.#unauthenticated;
    if (oldest === undefined) return false;
    const [key, socket] = oldest;
    this.#unauthenticated.delete(key);
    dropConnection(this.#node, socket);
    return true;
  }
}

function dropConnection({ counters }: NetworkNode, socket: Socket): void {
  counters.connectionsDropped += 1;
  socket.destroy();
}

/**
 * Finds out the protocol of a cleartext connection from its first bytes, and puts them back for the
 * server to read.
 */
function sniff(node: NetworkNode, socket: Socket, servers: HttpServers): void {
  const { context, settings } = node;
  const deadline = setDeadline(context.clock, settings.connectTimeoutMs, () =>
    dropConnection(node, socket),
  );
  socket.on('close', () => deadline.cancel());
  let first: Buffer = Buffer.alloc(0);
  socket.on('readable', inspectFirstBytes);

  function inspectFirstBytes(): void {
    const chunk = socket.read() as Buffer | null;
    if (chunk === null) return;
    first = Buffer.concat([first, chunk]);
    const compared = Math.min(first.length, http2Beginning.length);
    const isHttp2 = first.subarray(0, compared).equals(http2Beginning.subarray(0, compared));
    if (isHttp2 && compared < http2Beginning.length) return;
    socket.off('readable', inspectFirstBytes);
    deadline.cancel();
    socket.unshift(first);
    (isHttp2 ? servers.http2 : servers.http1).emit('connection', socket);
  }
}

/**
 * A TLS server that does not listen: it gets connections, and passes them on by the protocol chosen
 * in the handshake.
 */
function openTlsServer(
  node: NetworkNode,
  tls: TlsMaterial,
  { http1, http2 }: HttpServers,
): TlsServer {
  const { counters, refusals, settings } = node;
  const refuse = (socket: TLSSocket, error: KommanderError): void => {
    counters.peersRefused += 1;
    const endpoint = remoteEndpoint(socket);
    if (endpoint === undefined) return;
    refusals.report({ direction: 'inbound', peer: undefined, endpoint }, error);
  };
  // The same timeout as on the calling side.
  const options = { ...tls.serverOptions(), handshakeTimeout: settings.connectTimeoutMs };
  const server = createTlsServer(options, (socket) => {
    socket.on('error', () => {}); // 'close' follows, and is handled
    const problem = tls.callerProblem(socket);
    if (problem !== undefined) {
      refuse(socket, problem);
      socket.destroy();
      return;
    }
    tls.checks.noteCaller(socket);
    (socket.alpnProtocol === 'h2' ? http2 : http1).emit('connection', socket);
  });
  tls.onChange(() => server.setSecureContext(tls.serverOptions()));
  server.on('tlsClientError', (cause: Error, socket: TLSSocket) => {
    // Node.js does not close the connection after this timeout.
    if ('code' in cause && cause.code === 'ERR_TLS_HANDSHAKE_TIMEOUT')
      return dropConnection(node, socket);
    // The whole message includes file names and lines of OpenSSL's source.
    const reason = socket.authorizationError ?? ('reason' in cause ? cause.reason : cause.message);
    const message = `the TLS handshake of a caller failed: ${reason}; check the certificates of both sides`;
    refuse(socket, new KommanderError(message, { code: 'WRONG_CERTIFICATE', cause }));
  });
  return server;
}
