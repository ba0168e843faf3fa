// The certificate, key and authorities of a node. The files are checked every second, and used once
// they have stopped changing and fit together; until then the present ones stay in use. Open
// connections are not affected. certificate-owner.ts decides which node a certificate belongs to.

import { constants, X509Certificate } from 'node:crypto';
import type { ConnectionOptions, PeerCertificate, TLSSocket, TlsOptions } from 'node:tls';
import type { ErrorDetailsOf } from '../../base/error-details.ts';
import { isKommanderError, KommanderError } from '../../base/errors.ts';
import type { Clock, Timer } from '../../ports/clock.ts';
import type { Observer } from '../../ports/observer.ts';
import type { TlsFiles } from '../../ports/tls-files.ts';
import type { NodeId } from '../../ports/transport.ts';
import {
  belongsTo,
  fingerprintOf,
  ownerNames,
  type PinnedKeys,
  pinnedKeys,
} from './certificate-owner.ts';
import { loadTlsContents, stampOf, type TlsContents, tlsVersions } from './contents.ts';

const lookMs = 1_000;
const dayMs = 86_400_000;
const endWarningMs = 14 * dayMs;
/** Timeout of the TLS handshake on the called side, in milliseconds. */
const handshakeMsMax = 10_000;

export interface TlsMaterialContext {
  /** `tls`: callers have no certificate. `mtls`: they have one. */
  readonly mode: 'tls' | 'mtls';
  readonly clock: Clock;
  readonly observer: Observer;
}

/**
 * Opens files that `checkedSecurity` has checked.
 *
 * @throws INVALID_OPTION a file cannot be read or does not fit the others
 */
export async function openTlsMaterial(
  files: TlsFiles,
  context: TlsMaterialContext,
): Promise<TlsMaterial> {
  const stamp = await stampOf(files);
  const contents = await loadTlsContents(files, context.clock.wallMs());
  return new TlsMaterial(files, context, { stamp, contents });
}

/** The certificates in use. Made by `openTlsMaterial`. */
export class TlsMaterial {
  #files: TlsFiles;
  readonly #context: TlsMaterialContext;
  #pinned: PinnedKeys | undefined;
  readonly #listeners: Set<() => void> = new Set();
  /** The node that the certificate must belong to; undefined until `checkOwner`. */
  #owner: NodeId | undefined;
  #contents: TlsContents;
  /** The files' stamp at the last check. */
  #stamp: string | undefined;
  /** Whether the files were read since their stamp stopped changing: see `stampOf`. */
  #isRead = false;
  /** Why the files could not be used at the last read, as reported. */
  #problem: string | undefined;
  /** When the last warning of the certificate's expiry was reported, on the monotonic clock. */
  #endWarnedMs: number | undefined;
  #timer: Timer | undefined;
  #isClosed = false;

  constructor(
    files: TlsFiles,
    context: TlsMaterialContext,
    first: { readonly stamp: string | undefined; readonly contents: TlsContents },
  ) {
    this.#files = files;
    this.#context = context;
    this.#pinned = pinnedKeys(files);
    this.#stamp = first.stamp;
    this.#contents = first.contents;
    this.#use(first.contents);
    this.#lookLater();
  }

  /**
   * For `createServer` of `node:tls`, `createSecureServer` of `node:http2`, and `setSecureContext`
   * of both after a change. The handshake refuses callers whose certificate is not signed by the
   * authority. With pinned keys it refuses nobody: call `callerProblem` before reading from a
   * connection.
   */
  serverOptions(): TlsOptions {
    const { chain, key, authorities } = this.#contents;
    const isMutual = this.#context.mode === 'mtls';
    return {
      ...tlsVersions,
      cert: chain,
      key,
      ca: authorities,
      ALPNProtocols: ['h2', 'http/1.1'],
      requestCert: isMutual,
      rejectUnauthorized: isMutual && this.#pinned === undefined,
      handshakeTimeout: handshakeMsMax,
      // A resumed session would keep using a certificate that may have been replaced because its
      // key was stolen. Without tickets Node.js resumes only sessions that the caller stores.
      secureOptions: constants.SSL_OP_NO_TICKET,
    };
  }

  /**
   * For `connect` of `node:tls`, to node `peer`; the caller adds the address and `ALPNProtocols`.
   * The handshake fails with `WRONG_CERTIFICATE` if another node answers. With pinned keys it does
   * not fail: call `peerProblem` once connected, before sending. Without `peer` the certificate may
   * be anybody's, but has to be valid.
   */
  clientOptions(peer: NodeId | undefined): ConnectionOptions {
    return {
      secureContext: this.#contents.context,
      rejectUnauthorized: this.#pinned === undefined,
      checkServerIdentity: (_host, { raw }: PeerCertificate) =>
        this.#ownerProblem(new X509Certificate(raw), peer),
    };
  }

  /**
   * Returns `WRONG_CERTIFICATE` if the other side of a connection is not node `nodeId`; undefined
   * if its certificate belongs to that node, or if the other side is a caller without a certificate
   * in mode `tls`. Without `nodeId` any valid certificate will do.
   */
  peerProblem(socket: TLSSocket, nodeId: NodeId | undefined): KommanderError | undefined {
    const certificate = shownBy(socket);
    if (certificate === undefined && this.#context.mode === 'tls') return undefined;
    return this.#proofProblem(socket, certificate) ?? this.#ownerProblem(certificate, nodeId);
  }

  /**
   * Returns `WRONG_CERTIFICATE` if a caller has no valid certificate. Always undefined in mode
   * `tls`.
   */
  callerProblem(socket: TLSSocket): KommanderError | undefined {
    if (this.#context.mode === 'tls') return undefined;
    return this.#proofProblem(socket, shownBy(socket));
  }

  /**
   * Checks that the certificate is the node's own, since peers accept no other. From now on new
   * files are checked too.
   *
   * @throws INVALID_OPTION
   */
  checkOwner(nodeId: NodeId): void {
    this.#owner = nodeId;
    this.#checkOwned(this.#contents);
    this.#pinOwnKey();
  }

  /** The names in the other side's certificate, for logs; empty if the certificate is not valid. */
  callerNames(socket: TLSSocket): readonly string[] {
    const certificate = shownBy(socket);
    if (this.#proofProblem(socket, certificate) !== undefined || certificate === undefined)
      return [];
    return ownerNames(certificate, this.#pinned);
  }

  /** When the certificate in use ends; undefined with pinned keys, where that does not count. */
  expiry(): { file: string; endsAtMs: number } | undefined {
    if (this.#pinned !== undefined) return undefined;
    const endsAtMs = this.#contents.certificate.validToDate.getTime();
    return { file: this.#files.certificateFile, endsAtMs };
  }

  /**
   * Calls `listener` when other certificates are in use; servers then need `serverOptions` again.
   */
  onChange(listener: () => void): void {
    this.#listeners.add(listener);
  }

  /**
   * Reads `files`, and returns the function that puts them in the place of the present ones.
   *
   * @throws INVALID_OPTION
   */
  async prepare(files: TlsFiles): Promise<() => void> {
    const contents = await loadTlsContents(files, this.#context.clock.wallMs());
    this.#checkOwned(contents);
    return () => {
      this.#files = files;
      this.#stamp = undefined;
      this.#pinned = pinnedKeys(files);
      this.#pinOwnKey();
      if (!isSame(contents, this.#contents)) this.#use(contents);
    };
  }

  /** Stops checking the files. Connections and servers that use the certificates stay open. */
  close(): void {
    this.#isClosed = true;
    this.#timer?.cancel();
    this.#listeners.clear();
  }

  #checkOwned({ certificate }: TlsContents): void {
    const nodeId = this.#owner;
    // With pinned keys the other nodes decide which node a key belongs to.
    if (nodeId === undefined || this.#pinned !== undefined) return;
    if (belongsTo(certificate, nodeId, undefined)) return;
    const { certificateFile } = this.#files;
    const names = ownerNames(certificate, undefined).join(', ');
    throw new KommanderError(
      `the certificate in ${certificateFile} belongs to ${names} and not to this node: give it one with the DNS name ${nodeId}`,
      { code: 'INVALID_OPTION', details: { option: 'security.certificateFile' } },
    );
  }

  #proofProblem(
    socket: TLSSocket,
    certificate: X509Certificate | undefined,
  ): KommanderError | undefined {
    if (certificate === undefined) return wrongCertificate('the other side showed no certificate');
    if (this.#pinned === undefined) {
      if (socket.authorized) return undefined;
      return wrongCertificate(
        `the certificate of the other side is not valid: ${String(socket.authorizationError)}`,
      );
    }
    const fingerprint = fingerprintOf(certificate);
    if (this.#pinned.has(fingerprint)) return undefined;
    return wrongCertificate(`the other side has the key ${fingerprint}, which is not in pins`, {
      fingerprint,
    });
  }

  #ownerProblem(
    certificate: X509Certificate | undefined,
    nodeId: NodeId | undefined,
  ): KommanderError | undefined {
    if (certificate === undefined || nodeId === undefined) return undefined;
    if (belongsTo(certificate, nodeId, this.#pinned)) return undefined;
    const names = ownerNames(certificate, this.#pinned);
    const way = this.#pinned === undefined ? `give it one with the DNS name ${nodeId}` : 'see pins';
    return wrongCertificate(
      `the certificate of the other side belongs to ${names.join(', ')} and not to node ${nodeId}: ${way}`,
      { nodeId, names, fingerprint: fingerprintOf(certificate) },
    );
  }

  #lookLater(): void {
    if (this.#isClosed) return;
    this.#timer = this.#context.clock.setTimer(lookMs, () => {
      void this.#look().finally(() => this.#lookLater());
    });
  }

  async #look(): Promise<void> {
    this.#warnOfEnd();
    const stamp = await stampOf(this.#files);
    if (stamp !== this.#stamp) {
      // The files may be incomplete, and half a list of authorities looks like a whole one.
      this.#stamp = stamp;
      this.#isRead = false;
      return;
    }
    if (this.#isRead && this.#problem === undefined) return;
    this.#isRead = true;
    try {
      const files = this.#files;
      const contents = await loadTlsContents(files, this.#context.clock.wallMs());
      if (this.#isClosed || files !== this.#files) return;
      this.#checkOwned(contents);
      this.#problem = undefined;
      if (!isSame(contents, this.#contents)) this.#use(contents);
    } catch (error) {
      if (!isKommanderError(error, 'INVALID_OPTION')) throw error;
      if (!this.#isClosed) this.#keepPresent(error.message);
    }
  }

  #use(contents: TlsContents): void {
    this.#contents = contents;
    this.#pinOwnKey();
    const { certificateFile: file } = this.#files;
    this.#report('info', 'certificate-read', { file, endsOn: dayOf(contents.certificate) });
    this.#endWarnedMs = undefined;
    this.#warnOfEnd();
    for (const listener of this.#listeners) listener();
  }

  /** Pins need to list only the others' keys, but a node that joins may ask at its own address. */
  #pinOwnKey(): void {
    const listed = pinnedKeys(this.#files);
    if (listed === undefined || this.#owner === undefined) return;
    this.#pinned = new Map([[fingerprintOf(this.#contents.certificate), [this.#owner]], ...listed]);
  }

  #keepPresent(problem: string): void {
    if (problem === this.#problem) return;
    this.#problem = problem;
    this.#report('warn', 'certificate-not-read', { message: problem });
  }

  #warnOfEnd(): void {
    const { clock } = this.#context;
    const { certificate } = this.#contents;
    const restMs = certificate.validToDate.getTime() - clock.wallMs();
    if (this.#pinned !== undefined || restMs > endWarningMs) return;
    const nowMs = clock.monotonicMs();
    if (this.#endWarnedMs !== undefined && nowMs - this.#endWarnedMs < dayMs) return;
    this.#endWarnedMs = nowMs;
    const { certificateFile: file } = this.#files;
    this.#report('warn', 'certificate-ends-soon', { file, endsOn: dayOf(certificate) });
  }

  #report(level: 'info' | 'warn', name: string, fields: Readonly<Record<string, unknown>>): void {
    this.#context.observer({ level, name, fields });
  }
}

/**
 * The other side's certificate. `getPeerX509Certificate` would be simpler, but on the calling side
 * it returns each certificate of the chain once: the second call returns the authority's.
 */
function shownBy(socket: TLSSocket): X509Certificate | undefined {
  // The result is empty without a certificate, and null when the socket is closed.
  const { raw } = (socket.getPeerCertificate() ?? {}) as Partial<PeerCertificate>;
  return raw === undefined ? undefined : new X509Certificate(raw);
}

function isSame(a: TlsContents, b: TlsContents): boolean {
  return a.chain === b.chain && a.key === b.key && a.authorities.join() === b.authorities.join();
}

function dayOf(certificate: X509Certificate): string {
  return certificate.validToDate.toISOString().slice(0, 10);
}

function wrongCertificate(
  message: string,
  details: ErrorDetailsOf<'WRONG_CERTIFICATE'> = {},
): KommanderError {
  return new KommanderError(message, { code: 'WRONG_CERTIFICATE', details });
}
