// The called side of a plain socket: answers the request that opens it, and then carries a stream
// of frames, which are batches of messages (stream/stream-receiver.ts).

import type { IncomingHttpHeaders } from 'node:http';
import type { Socket } from 'node:net';
import { notesOf } from '../../base/error-notes.ts';
import type { PeerGate } from '../inbound/peer-gate.ts';
import { receiveStream } from '../stream/stream-receiver.ts';
import { SocketLink } from './socket-link.ts';
import { isForSocket, socketAnswer } from './socket-wire.ts';

/** A CONNECT request whose headers were read. */
export interface SocketRequest {
  readonly headers: IncomingHttpHeaders;
  readonly socket: Socket;
  /** What has arrived after the headers. */
  readonly head: Uint8Array;
}

/** Handles a CONNECT request. One that is not a node's is closed, as by any HTTP server. */
export function takeSocket(gate: PeerGate, { headers, socket, head }: SocketRequest): void {
  if (gate.isClosed || !isForSocket(headers)) return void socket.destroy();
  const { context, counters, sessions, settings } = gate.node;
  const link = new SocketLink(socket, head);
  socket.on('error', (error: Error) => {
    if (notesOf(error).isUnanswered) counters.connectionsDropped += 1;
  });
  socket.write(socketAnswer);
  receiveStream(gate, headers, {
    link,
    stream: socket,
    takeSignal: (flags) => link.takeSignal(flags),
    begin(take) {
      link.readInto(take);
      sessions.addSocket(link, socket);
    },
    refuse(event) {
      // Closing a socket with unread bytes would reset it, and the caller might lose the event.
      socket.end(event).resume();
      const deadline = context.clock.setTimer(settings.connectTimeoutMs, () => socket.destroy());
      socket.on('close', () => deadline.cancel());
    },
    cancel: () => socket.destroy(),
  });
}
