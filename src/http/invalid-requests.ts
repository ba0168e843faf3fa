// Answers bytes that are not an HTTP request, and requests that do not arrive in time.

import type { Socket } from 'node:net';
import { invalidArgument } from '../base/errors.ts';
import { errorBody } from '../base/http-errors.ts';
import type { HttpLimits } from './limits.ts';

const invalidRequestStatuses: Readonly<Record<string, string>> = {
  HPE_HEADER_OVERFLOW: '431 Request Header Fields Too Large',
  ERR_HTTP_REQUEST_TIMEOUT: '408 Request Timeout',
};

export function answerInvalidRequest(
  {
    limits,
    routes,
  }: { readonly limits: HttpLimits; readonly routes: { isAnswering(socket: Socket): boolean } },
  error: NodeJS.ErrnoException,
  socket: Socket,
): void {
  // After the first error, the parser fails again at every further piece. Up to a limit, those
  // failures are ignored, so that a client that is still sending gets its answer too.
  const isDiscarded = socket.writableEnded && error.code?.startsWith('HPE_');
  if (isDiscarded && socket.bytesRead <= limits.unauthenticatedBytesDiscardedMax) return;
  // Browsers and load balancers open connections in advance, and would mistake an error that is
  // sent on such an unused connection for the answer to their next request.
  const hasBegun = socket.bytesRead > 0;
  // A client that waits would mistake the error for the answer to its earlier request, which may be
  // a write.
  const isAwaited = routes.isAnswering(socket);
  if (error.code === 'ECONNRESET' || !socket.writable || isAwaited || !hasBegun) {
    socket.destroy();
    return;
  }
  // This time-out ends the connection if the client does not hang up.
  const { keepAliveTimeoutMs, requestTimeoutMs } = limits;
  socket.setTimeout(Math.min(keepAliveTimeoutMs, requestTimeoutMs));
  const body = errorBody(invalidArgument('request', `not a valid HTTP request: ${error.message}`));
  socket.end(
    `HTTP/1.1 ${invalidRequestStatuses[error.code ?? ''] ?? '400 Bad Request'}\r\n` +
      'content-type: application/json\r\n' +
      `content-length: ${Buffer.byteLength(body)}\r\nconnection: close\r\n\r\n${body}`,
  );
}
