// The parts of the plain-socket protocol that differ from gRPC: the request that opens it, the
// answer, and PINGs. The handshake's headers and all messages are those of gRPC
// (stream/grpc-framing.ts).
//
// The request is a CONNECT of HTTP/1.1, because programs that know no plain sockets refuse that
// quietly: HTTP proxies do so without passing it on.

import type { IncomingHttpHeaders } from 'node:http';

const versionHeader = 'kommander-socket';
const version = '1';

/** What the request has beside the headers of the handshake. */
export const socketHeaders: Readonly<Record<string, string>> = { [versionHeader]: version };

/** The answer of a node that takes the socket. Messages follow it, in both directions. */
export const socketAnswer: string = `HTTP/1.1 200 OK\r\n${versionHeader}: ${version}\r\n\r\n`;

/** Whether a request or an answer is about a plain socket as this release knows it. */
export function isForSocket(headers: IncomingHttpHeaders): boolean {
  return headers[versionHeader] === version;
}

/**
 * Signals are empty messages that only plain sockets have. Their flags mean: a PING, its answer,
 * and the notice that frames are arriving. That notice stands in for the answer while a PING waits
 * behind those frames.
 */
export const signalFlags = { ping: 2, pong: 3, receiving: 4 } as const;
