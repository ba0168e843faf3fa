// Authentication and encryption of a node: which of certificates, shared secret or nothing it uses,
// and at which addresses it may listen with them.

import type { Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import { isLoopbackHost, parseEndpoint } from '../../base/endpoint.ts';
import { KommanderError } from '../../base/errors.ts';
import { openTlsMaterial, type TlsFiles, type TlsMaterial } from '../../net/index.ts';
import type { Clock } from '../../ports/clock.ts';
import type { Observer } from '../../ports/observer.ts';
import type { Endpoint, NodeId } from '../../ports/transport.ts';
import type { Link } from '../shared/link.ts';
import { openSecretRing, type SecretRing } from './secret-ring.ts';
import type { SecurityOptions } from './security-options.ts';
import { RequestChecker } from './signed-request.ts';

/** The security of an open transport. */
export interface Security {
  /** Undefined: connections are not encrypted. */
  readonly tls: TlsMaterial | undefined;
  /** Undefined: there is no shared secret. */
  readonly secrets: SecretRing | undefined;
  /** Checks the calls of clients; set together with `secrets`. */
  readonly requests: RequestChecker | undefined;
  /** Stops checking the files for changes. */
  close(): void;
}

export interface SecurityContext {
  readonly nodeId: NodeId;
  readonly clock: Clock;
  readonly observer: Observer;
}

/**
 * Opens the files that the options name.
 *
 * @throws INVALID_OPTION a file cannot be read, or its content is invalid
 */
export async function openSecurity(
  options: SecurityOptions | undefined,
  context: SecurityContext,
): Promise<Security> {
  const files = tlsFilesOf(options);
  const mode = options?.mode === 'mtls' ? 'mtls' : 'tls';
  const tls = files === undefined ? undefined : await openTlsMaterial(files, { ...context, mode });
  try {
    tls?.checkOwner(context.nodeId);
    const secrets =
      options?.mode === 'shared-secret' ? await openSecretRing(options, context) : undefined;
    return {
      tls,
      secrets,
      requests: secrets && new RequestChecker(secrets, context.clock, context.nodeId),
      close() {
        tls?.close();
        secrets?.close();
      },
    };
  } catch (error) {
    tls?.close();
    throw error;
  }
}

/**
 * Reads the files of `options`, which have the mode of `security`, and returns the function that
 * puts them to use.
 *
 * @throws INVALID_OPTION
 */
export async function prepareSecurity(
  { tls, secrets }: Security,
  options: SecurityOptions | undefined,
): Promise<() => void> {
  const files = tlsFilesOf(options);
  const secretFile = options?.mode === 'shared-secret' ? options.secretFile : undefined;
  const useCertificates = files && (await tls?.prepare(files));
  const useSecrets = secretFile === undefined ? undefined : await secrets?.prepare?.(secretFile);
  return () => {
    useCertificates?.();
    useSecrets?.();
  };
}

export function tlsFilesOf(options: SecurityOptions | undefined): TlsFiles | undefined {
  if (options === undefined || options.mode === 'insecure') return undefined;
  return options.mode === 'shared-secret' ? options.tls : options;
}

/**
 * Checks that the node may listen at `listen`. Where other hosts can connect, callers must
 * authenticate, or the options must explicitly allow that they do not.
 *
 * @throws INVALID_OPTION
 */
export function checkListen(listen: Endpoint, options: SecurityOptions | undefined): void {
  const { host } = parseEndpoint(listen, { option: 'listen', portMin: 0 });
  if (isLoopbackHost(host) || mayBeReached(options)) return;
  const weakness =
    options === undefined ? 'nothing is authenticated' : 'callers are not authenticated';
  throw new KommanderError(
    `option listen: ${listen} can be reached by other hosts and ${weakness}: set security to mode mtls or shared-secret, listen on 127.0.0.1, or say that it is insecure`,
    { code: 'INVALID_OPTION', details: { option: 'listen' } },
  );
}

/** Callers authenticate, or the options explicitly allow that they do not. */
export function mayBeReached(options: SecurityOptions | undefined): boolean {
  if (options === undefined) return false;
  return options.mode !== 'tls' || options.insecure === true;
}

/** The TLS socket of a connection; undefined if it is not encrypted. */
export function tlsSocketOf(socket: Socket): TLSSocket | undefined {
  return socket instanceof TLSSocket ? socket : undefined;
}

/** A value that only the two ends of a TLS connection know (RFC 9266); undefined without TLS. */
export function channelBindingOf({ socket }: Pick<Link, 'socket'>): Uint8Array | undefined {
  return tlsSocketOf(socket)?.exportKeyingMaterial(32, 'EXPORTER-Channel-Binding', noContext);
}

const noContext: Buffer = Buffer.alloc(0);
