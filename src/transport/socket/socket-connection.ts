// The calling side of a plain socket: connects, asks the server with HTTP CONNECT to take over the
// socket, and then carries a stream of frames, which are batches of messages
// (stream/stream-sender.ts).

import { ConnectionFault, withFaultCode } from '../../base/connection-faults.ts';
import { isKommanderError } from '../../base/errors.ts';
import { connectionReasonOf } from '../../base/thrown.ts';
import type { Timer } from '../../ports/clock.ts';
import type { Connection, ConnectionEvents, LaneTarget } from '../outbound/peer-lane.ts';
import {
  certificateProblem,
  destroyWhenSecretRemoved,
  openPeerSocket,
} from '../outbound/peer-socket.ts';
import { setDeadline } from '../protocol/deadline.ts';
import type { NetworkNode } from '../shared/network-node.ts';
import { handshakeHeaders } from '../stream/grpc-framing.ts';
import { StreamSender } from '../stream/stream-sender.ts';
import { SocketLink } from './socket-link.ts';
import { isForSocket, socketHeaders } from './socket-wire.ts';

// An import of this module would also load all of `fetch`, which takes a tenth of a start.
const { request: requestHttp } = process.getBuiltinModule('node:http');

/**
 * The part of `connectTimeoutMs` within which the request must be answered. The rest is for gRPC,
 * in case a proxy never answers the CONNECT request.
 */
const answerTimeoutFraction = 1 / 4;

export interface SocketEvents extends ConnectionEvents {
  /** Something listens at the endpoint, but has not taken the socket. No other event follows. */
  onDeclined(reason: string): void;
}

/** Connects to a peer over a plain socket. */
export function connectSocket(
  node: NetworkNode,
  target: LaneTarget,
  events: SocketEvents,
): Connection {
  const { context, settings, security, sessions } = node;
  const sender = new StreamSender(node, target, events);
  const socket = openPeerSocket(node, target, 'http/1.1');
  // In order: TCP connects, the TLS handshake and CONNECT are under way, the peer has taken the
  // socket, closed. Only a loss in `asking` counts as declined.
  let stage: 'connecting' | 'asking' | 'taken' | 'over' = 'connecting';
  let deadline: Timer | undefined;

  socket.on('connect', () => {
    stage = 'asking';
  });
  socket.on(security.tls === undefined ? 'connect' : 'secureConnect', sendConnectRequest);
  destroyWhenSecretRemoved(node, socket);
  socket.on('error', fail);
  socket.on('close', () =>
    lose(withFaultCode('the connection was closed', ConnectionFault.closed)),
  );

  return {
    finish() {
      if (sender.tryFinish()) stage = 'over';
      else close();
    },
    close,
  };

  function sendConnectRequest(): void {
    const problem = certificateProblem(node, socket, target.peer);
    if (problem !== undefined) return fail(problem);
    const answerMs = settings.connectTimeoutMs * answerTimeoutFraction;
    deadline = setDeadline(context.clock, answerMs, () => lose(`no answer within ${answerMs} ms`));
    const request = requestHttp({
      method: 'CONNECT',
      path: target.endpoint,
      headers: { host: target.endpoint, ...socketHeaders, ...handshakeHeaders(sender.client) },
      createConnection: () => socket,
    });
    request.on('error', fail);
    request.on('connect', ({ statusCode, headers }, _socket, head) => {
      if (stage !== 'asking') return;
      if (statusCode === 200 && isForSocket(headers)) begin(new SocketLink(socket, head));
      else lose(`answered with HTTP status ${statusCode}`);
    });
    request.end();
  }

  function begin(link: SocketLink): void {
    stage = 'taken';
    deadline?.cancel();
    const take = sender.begin({
      link,
      stream: socket,
      takeSignal: (flags) => link.takeSignal(flags),
      onAccepted: () => sessions.addSocket(link, socket),
    });
    socket.on('data', take);
  }

  function fail(error: Error): void {
    if (stage === 'over') return;
    if (isKommanderError(error)) events.onRefused(error);
    else lose(connectionReasonOf(error));
  }

  function lose(reason: string): void {
    if (stage === 'over') return;
    if (stage !== 'asking') return events.onLost(reason);
    close();
    events.onDeclined(reason);
  }

  function close(): void {
    stage = 'over';
    deadline?.cancel();
    sender.stop();
    socket.destroy();
  }
}
