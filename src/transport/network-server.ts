// The listening side of a node: hands each request to the part that answers it. Frames (batches of
// messages) of peers come over a plain socket (socket/socket-stream.ts), gRPC (grpc/grpc-stream.ts)
// or REST (rest/rest-handler.ts), direct requests of other nodes go to direct/request-handler.ts;
// every other path is a call of a client, which calls/caller-gate.ts admits.

import {
  Http2ServerRequest,
  Http2ServerResponse,
  constants as http2Constants,
  type ServerHttp2Session,
  type ServerHttp2Stream,
} from 'node:http2';
import type { Socket } from 'node:net';
import { notesOf } from '../base/error-notes.ts';
import type { HttpRequest, HttpResponse } from '../net/index.ts';
import type { Endpoint, NodeId } from '../ports/transport.ts';
import { type LoadedCalls, loadedCalls } from './calls/call-loader.ts';
import { type Admit, callerGate } from './calls/caller-gate.ts';
import { nodeRouteServer } from './calls/node-routes.ts';
import { DirectHandler } from './direct/request-handler.ts';
import { askRoute, introduceRoute } from './direct/request-wire.ts';
import { takeGrpcStream } from './grpc/grpc-stream.ts';
import { type Listener, openListener } from './inbound/listener.ts';
import { PeerGate } from './inbound/peer-gate.ts';
import { isPeerRoute, RestHandler } from './rest/rest-handler.ts';
import { drawProofNonce } from './security/challenge.ts';
import { hexOf } from './security/secret-proof.ts';
import type { NetworkNode } from './shared/network-node.ts';
import type { SocketRequest } from './socket/socket-stream.ts';
import { streamPath } from './stream/grpc-framing.ts';

/** Codes with which Node.js ends a session that violates HTTP/2, once or too often. */
const brokenRuleCodes: ReadonlySet<string> = new Set([
  'ERR_HTTP2_ERROR',
  'ERR_HTTP2_TOO_MANY_INVALID_FRAMES',
]);

export interface NetworkServerOptions {
  /** Called when the handshake of a peer was accepted. */
  readonly onHandshake: (peer: NodeId) => void;
  /** Without it, Node.js closes the connection of a request for a plain socket. */
  readonly takeSocket: ((gate: PeerGate, request: SocketRequest) => void) | undefined;
}

/** Listens for peers and clients. */
export class NetworkServer {
  readonly #node: NetworkNode;
  readonly #listener: Listener;
  readonly #gate: PeerGate;
  readonly #admit: Admit;
  readonly #calls: LoadedCalls;

  constructor(node: NetworkNode, { onHandshake, takeSocket }: NetworkServerOptions) {
    this.#node = node;
    const listener = openListener(node);
    this.#listener = listener;
    this.#gate = new PeerGate(node, {
      onHandshake,
      markAsPeer: (link) => listener.markAsPeer(link),
      socketOffer: takeSocket && hexOf(drawProofNonce()),
    });
    if (takeSocket !== undefined)
      listener.http1.on('connect', ({ headers, socket }, _socket, head) =>
        takeSocket(this.#gate, { headers, socket, head }),
      );
    this.#admit = callerGate(node);
    this.#calls = loadedCalls(node.context, { admit: this.#admit });
  }

  /** @throws TRANSPORT_FAILED */
  async listen(): Promise<Endpoint> {
    const gate = this.#gate;
    const { http1, http2 } = this.#listener;
    const rest = new RestHandler(gate);
    const requests = new DirectHandler(gate);
    const { clock, observer } = this.#node.context;
    const routes = nodeRouteServer({ clock, observer, admit: this.#admit });
    const answerCall = (request: HttpRequest, response: HttpResponse): void => {
      this.#calls.handle(request, response, () => void routes.handle(request, response));
    };
    http2.on('session', (session) => this.#watch(session));
    // The error also reaches the listener of the session, which reports it.
    http2.on('sessionError', () => {});
    http2.on('stream', (stream: ServerHttp2Stream, headers, _flags, rawHeaders) => {
      stream.on('error', () => {}); // its 'close' follows, which is what counts
      // The peer may have reset the stream in the very packet that opened it.
      if (stream.destroyed || stream.closed) return;
      if (gate.isClosing(stream.session))
        return stream.close(http2Constants.NGHTTP2_REFUSED_STREAM);
      const path = String(headers[':path']);
      if (path === streamPath) takeGrpcStream(gate, stream, headers);
      else if (isPeerRoute(path)) rest.handle(stream, headers);
      else if (path === introduceRoute || path === askRoute) requests.handle(stream, headers);
      else {
        const request = new Http2ServerRequest(stream, headers, {}, rawHeaders);
        answerCall(request, new Http2ServerResponse(stream));
      }
    });
    http1.on('request', answerCall);
    http1.on('clientError', (error: Error, socket: Socket) => {
      gate.countMalformed(undefined, error.message);
      socket.destroy();
    });
    return await this.#listener.listen();
  }

  /** Whether the peer has inbound control and bulk connections to this node. */
  hasInboundFrom(peer: NodeId): boolean {
    return this.#gate.lanes.hasPeer(peer);
  }

  /** Resolves when the pending RPC calls of clients are answered, or after a second. */
  whenAnswered(): Promise<void> {
    return this.#calls.whenAnswered();
  }

  /** Ends every inbound session, also those of other programs. */
  async close(): Promise<void> {
    this.#gate.close();
    await this.#listener.close();
  }

  #watch(session: ServerHttp2Session): void {
    session.on('error', (error: Error) => {
      const code = 'code' in error ? String(error.code) : '';
      if (brokenRuleCodes.has(code)) this.#gate.countMalformed(undefined, error.message);
      // A session that broke the rules of HTTP/2 can end this way too, because Node.js sends GOAWAY
      // and waits for an answer.
      else if (notesOf(error).isUnanswered) this.#node.counters.connectionsDropped += 1;
    });
    this.#node.sessions.add(session, this.#listener.connectionOf(session));
  }
}
