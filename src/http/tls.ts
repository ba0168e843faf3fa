// The HTTP API over TLS, with the same certificate files as the node's own port. A caller without a
// certificate can connect, so that it can read why it is refused and health checks work;
// authentication is decided for each request.

import type { Server } from 'node:http';
import { createServer, type ServerOptions } from 'node:https';
import { TLSSocket, type TlsOptions } from 'node:tls';
import type { RequestHead, TlsMaterial, WatchedFiles } from '../net/index.ts';
import type { CredentialProblem } from './guard.ts';

export interface HttpTlsOptions {
  /** `mtls`: clients need a certificate. */
  readonly mode: 'tls' | 'mtls';
  readonly files: WatchedFiles;
}

/** A server for HTTP/1.1 over TLS. It uses new certificates as soon as `tls` has them. */
export function createTlsServer(tls: TlsMaterial, options: ServerOptions): Server {
  const handshakeTimeout = options.headersTimeout;
  const server = createServer({ ...options, ...optionsOf(tls), handshakeTimeout });
  tls.onChange(() => server.setSecureContext(optionsOf(tls)));
  server.on('secureConnection', (socket) => {
    if (tls.callerProblem(socket) === undefined) tls.checks.noteCaller(socket);
  });
  // Without a TLS connection no HTTP error can be sent.
  server.on('tlsClientError', (_, socket) => socket.destroy());
  return server;
}

function optionsOf(tls: TlsMaterial): TlsOptions {
  return { ...tls.serverOptions(), ALPNProtocols: ['http/1.1'], rejectUnauthorized: false };
}

/**
 * What is wrong with the certificate of a request's connection. It is checked once for each
 * connection.
 */
export function certificateCheck(
  tls: TlsMaterial,
): (request: RequestHead) => CredentialProblem | undefined {
  const problems = new WeakMap<object, { readonly problem: CredentialProblem | undefined }>();
  return ({ socket }) => {
    const known = problems.get(socket);
    if (known !== undefined) return known.problem;
    // A request that the application's server has taken has no connection of this port.
    const problem = socket instanceof TLSSocket ? problemOf(tls, socket) : 'no-certificate';
    problems.set(socket, { problem });
    return problem;
  };
}

function problemOf(tls: TlsMaterial, socket: TLSSocket): CredentialProblem | undefined {
  if (tls.callerProblem(socket) === undefined) return undefined;
  return socket.getPeerX509Certificate() === undefined ? 'no-certificate' : 'wrong-certificate';
}
