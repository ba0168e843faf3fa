// Requests of commands to a node's HTTP API: their credentials, and what it means when there is no
// answer. They use the plain client of Node.js, which follows no redirect (it could send a token
// elsewhere) and never abandons a slow answer.

import { X509Certificate } from 'node:crypto';
import type { IncomingHttpHeaders, IncomingMessage, RequestOptions } from 'node:http';
import { globalAgent as httpsAgent, request as requestHttps } from 'node:https';
import { createSecureContext } from 'node:tls';
import { KommanderError } from '../../base/errors.ts';
import { nodePortAdvice, nodePortHeader } from '../../base/http-errors.ts';
import { messageOf } from '../../base/thrown.ts';
import { usageError } from '../../base/usage-error.ts';
import { decodePemFile } from '../../base/written-text.ts';
import { parseTokens } from '../../http/token-lines.ts';
import { readTokenFile } from '../../http/tokens.ts';
import { readWrittenBytes } from '../../net/index.ts';
import { type Environment, tokenVariable } from '../../server/input/variables.ts';

// An import of this module would also load all of `fetch`, which takes a tenth of a start.
const { globalAgent: httpAgent, request: requestHttp } = process.getBuiltinModule('node:http');

/** Milliseconds after which TCP probes an idle connection. */
const keepAliveMs = 30_000;

/** Flags of every command that sends requests to a node. */
export interface CredentialFlags {
  readonly tokenFile?: string;
  readonly ca?: string;
  readonly certificate?: string;
  readonly key?: string;
}

/** What authenticates the caller, and what the node's certificate is checked against. */
export interface Credentials {
  readonly token?: string | undefined;
  /** Warnings about the lines from which the token was read. */
  readonly warnings?: readonly string[];
  /** PEM */
  readonly ca?: string | undefined;
  /** PEM */
  readonly cert?: string | undefined;
  /** PEM */
  readonly key?: string | undefined;
}

/**
 * Reads the credentials that flags and environment name.
 *
 * @throws INVALID_OPTION a file cannot be read or has the wrong content
 */
export function credentialsOf(
  flags: CredentialFlags,
  environment: Environment = process.env,
): Credentials {
  const { tokenFile } = flags;
  const text = tokenFile === undefined ? environment[tokenVariable] : readTokenFile(tokenFile);
  const lines = text === undefined ? undefined : parseTokens(text, tokenFile ?? tokenVariable);
  const token = lines?.grants[0]?.token;
  for (const [given, missing] of [
    ['certificate', 'key'],
    ['key', 'certificate'],
  ] as const) {
    if (flags[given] !== undefined && flags[missing] === undefined)
      throw usageError(`--${given} needs --${missing}`, { option: missing });
  }
  const [ca, cert] = [certificateOf(flags, 'ca'), certificateOf(flags, 'certificate')];
  const key = fileOf(flags, 'key');
  try {
    if (key !== undefined) createSecureContext({ cert, key });
  } catch (cause) {
    throw usageError(
      `--key is not the key of --certificate: ${messageOf(cause)}`,
      { option: 'key' },
      cause,
    );
  }
  return { token, ca, cert, key, ...(lines?.warnings.length && { warnings: lines.warnings }) };
}

function certificateOf(flags: CredentialFlags, name: 'ca' | 'certificate'): string | undefined {
  const pem = fileOf(flags, name);
  if (pem === undefined) return undefined;
  try {
    // Parsed only to validate it: OpenSSL would silently skip what it does not understand.
    new X509Certificate(pem);
    return pem;
  } catch (cause) {
    throw usageError(
      `--${name}: ${flags[name]} does not contain a certificate in PEM`,
      { option: name },
      cause,
    );
  }
}

function fileOf(flags: CredentialFlags, name: 'ca' | 'certificate' | 'key'): string | undefined {
  const file = flags[name];
  if (file === undefined) return undefined;
  try {
    return decodePemFile(readWrittenBytes(file));
  } catch (cause) {
    throw usageError(
      `--${name}: ${file} cannot be read: ${messageOf(cause)}`,
      { option: name },
      cause,
    );
  }
}

export interface HttpCall {
  readonly method?: string | undefined;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string | Uint8Array | undefined;
  /** Ends the call and the answer. */
  readonly signal: AbortSignal;
  readonly credentials: Credentials;
}

export interface HttpReply {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  /** Throws when the connection is lost before its end. */
  readonly body: AsyncIterable<Uint8Array>;
}

/**
 * Sends a request; resolves when the head of the answer has arrived.
 *
 * @param url `http:` or `https:`
 * @throws TRANSPORT_FAILED the request did not reach a node
 * @throws OUTCOME_UNKNOWN  there is no answer, so the request may have been carried out
 */
export function send(url: string, call: HttpCall): Promise<HttpReply> {
  const { method = 'GET', body = '', signal, credentials } = call;
  const { token, ca, cert, key } = credentials;
  const tls = { ca, cert, key };
  // A framework in front of a mounted node takes a body without a type for a form, or drops it.
  const type = typeof body === 'string' ? 'application/json' : 'application/octet-stream';
  const headers = {
    ...(method === 'GET'
      ? {}
      : { 'content-type': type, 'content-length': Buffer.byteLength(body) }),
    ...call.headers,
    ...(token === undefined ? {} : { authorization: `Bearer ${token}` }),
  };
  // The path is cut from the string, because `URL` would normalise `..` segments away.
  const path = url.replace(/^\w+:\/\/[^/]*/, '');
  const options: RequestOptions = { method, path, headers, signal };
  return new Promise((resolve, reject) => {
    // An answer with `nodePortHeader` comes from the port for peers, not from the HTTP API.
    const answered = (answer: IncomingMessage): void => {
      // A proxy may keep the connection open, and tied to the node that cannot serve the request.
      if ((answer.statusCode ?? 0) >= 502) {
        request.shouldKeepAlive = false;
        closeIdleConnections();
      }
      if (nodePortHeader in answer.headers) {
        answer.destroy();
        const message = `${new URL(url).origin} is ${nodePortAdvice}`;
        reject(new KommanderError(message, { code: 'TRANSPORT_FAILED' }));
      } else resolve({ status: answer.statusCode ?? 0, headers: answer.headers, body: answer });
    };
    const request = url.startsWith('https:')
      ? requestHttps(url, { ...options, ...tls }, answered)
      : requestHttp(url, options, answered);
    request.on('socket', (socket) => socket.setKeepAlive(true, keepAliveMs));
    // After the head has arrived, the reader of the body gets the error.
    request.on('error', (error) => reject(failureOf(new URL(url).origin, error)));
    request.end(body);
  });
}

/** Makes the next request open a connection, which a load balancer may lead to another node. */
export function closeIdleConnections(): void {
  for (const { freeSockets } of [httpAgent, httpsAgent])
    for (const socket of Object.values(freeSockets).flat()) socket?.destroy();
}

/**
 * The whole body of an answer.
 *
 * @throws Error the connection is lost, or it is longer than `bytesMax`
 */
export async function bytesOf(reply: HttpReply, bytesMax: number): Promise<Buffer<ArrayBuffer>> {
  const chunks: Uint8Array[] = [];
  let byteLength = 0;
  try {
    for await (const chunk of reply.body) {
      byteLength += chunk.byteLength;
      if (byteLength > bytesMax) break;
      chunks.push(chunk);
    }
  } catch (cause) {
    throw new Error('the connection was closed before the answer was complete', { cause });
  }
  if (byteLength > bytesMax) throw new Error(`it sends more than ${bytesMax} bytes`);
  return Buffer.concat(chunks);
}

/** What to do about NOT_AUTHENTICATED, by its `details.reason`. */
export function credentialAdvice(reason: unknown, { cert }: Credentials): string {
  if (reason === 'no-token')
    return `it requires a token: give --token-file FILE, or set ${tokenVariable}`;
  if (reason === 'wrong-token')
    return `it does not accept the token in --token-file or ${tokenVariable}`;
  return cert === undefined
    ? 'it requires a certificate: give --certificate FILE and --key FILE'
    : 'it does not accept the certificate in --certificate: it must be signed by a CA that the node trusts';
}

/** Codes of OpenSSL for certificates whose chain does not end at a trusted CA. */
const untrustedCodes: ReadonlySet<string> = new Set([
  'DEPTH_ZERO_SELF_SIGNED_CERT',
  'SELF_SIGNED_CERT_IN_CHAIN',
  'UNABLE_TO_GET_ISSUER_CERT',
  'UNABLE_TO_GET_ISSUER_CERT_LOCALLY',
  'UNABLE_TO_VERIFY_LEAF_SIGNATURE',
  'CERT_SIGNATURE_FAILURE',
]);

function failureOf(origin: string, cause: Error): KommanderError {
  const problem = unreachableReason(origin, cause);
  // This happens without TLS at a port that expects it, but also when a node was killed.
  const isReset = 'code' in cause && cause.code === 'ECONNRESET';
  const hint = isReset && origin.startsWith('http:') ? '; if it uses TLS, write https://' : '';
  return problem === undefined
    ? new KommanderError(`${origin} did not answer${hint}`, { code: 'OUTCOME_UNKNOWN', cause })
    : new KommanderError(problem, { code: 'TRANSPORT_FAILED' });
}

/** Why a request cannot have reached a node, and what to do; undefined when it may have. */
function unreachableReason(origin: string, error: NodeJS.ErrnoException): string | undefined {
  const { code = '', message, syscall = '' } = error;
  if (code === 'ECONNREFUSED') return `no server listens at ${origin}; is a node running?`;
  if (['getaddrinfo', 'connect'].includes(syscall))
    return `${origin} cannot be reached: ${message}`;
  if (untrustedCodes.has(code))
    return `the certificate of ${origin} is not trusted (${message}): give the CA that signed it with --ca FILE`;
  if (code === 'ERR_TLS_CERT_ALTNAME_INVALID')
    return `the certificate of ${origin} is for another name: ${message}`;
  if (code.startsWith('CERT_'))
    return `the certificate of ${origin} is not valid: ${message}; renew it`;
  if (code === 'EPROTO' || code.startsWith('ERR_SSL_'))
    return `the TLS handshake with ${origin} failed (${message.trim()}): if the node does not use TLS, write http://`;
  return undefined;
}
