// The certificate, key and CAs of a node. The files are checked every second, and used once
// they have stopped changing and fit together; until then the present ones stay in use. Open
// connections are not affected. certificate-owner.ts decides which node a certificate belongs to,
// and checks.ts whether it will work.

import { constants, X509Certificate } from 'node:crypto';
import type { ConnectionOptions, PeerCertificate, TLSSocket, TlsOptions } from 'node:tls';
import { isDeepStrictEqual } from 'node:util';
import type { ErrorDetailsOf } from '../../base/error-details.ts';
import { isKommanderError, KommanderError } from '../../base/errors.ts';
import type { CertificateState } from '../../ports/certificates.ts';
import type { Timer } from '../../ports/clock.ts';
import type { NodeId } from '../../ports/transport.ts';
import {
  belongsTo,
  fingerprintOf,
  ownerNames,
  type PinnedKeys,
  pinnedKeys,
} from './certificate-owner.ts';
import { CertificateChecks, type ChecksContext, dayOf } from './checks.ts';
import {
  clockSlackMs,
  loadTlsContents,
  stampOf,
  type TlsContents,
  tlsVersions,
  type WatchedFiles,
} from './contents.ts';
import { type Inspection, inspect } from './inspection.ts';
import { endMsOf } from './signers.ts';

const pollMs = 1_000;
/** Timeout of the TLS handshake on the called side, in milliseconds. */
const handshakeMsMax = 10_000;

/**
 * Opens files that `checkedSecurity` has checked.
 *
 * @throws INVALID_OPTION a file cannot be read or does not fit the others
 */
export async function openTlsMaterial(
  files: WatchedFiles,
  context: ChecksContext,
): Promise<TlsMaterial> {
  const stamp = await stampOf(files);
  const nowMs = context.clock.wallMs();
  const contents = await loadTlsContents(files, nowMs);
  return new TlsMaterial(context, await inspect({ files, contents }, context, nowMs), stamp);
}

/** The certificates in use. Made by `openTlsMaterial`. */
export class TlsMaterial {
  readonly checks: CertificateChecks;
  #files: WatchedFiles;
  readonly #context: ChecksContext;
  #pinnedKeys: PinnedKeys | undefined;
  readonly #listeners: Set<() => void> = new Set();
  /** The node that the certificate must belong to; undefined until `checkOwner`. */
  #owner: NodeId | undefined;
  #contents: TlsContents;
  /** The files' stamp (inodes, sizes and modification times) at the last check. */
  #fileStamp: string | undefined;
  /** Whether the files were read since their stamp stopped changing: see `stampOf`. */
  #isRead = false;
  #stateListener:
    | {
        readonly listener: (state: CertificateState) => void;
        lastNotified: CertificateState | undefined;
      }
    | undefined;
  #timer: Timer | undefined;
  #isClosed = false;

  constructor(context: ChecksContext, first: Inspection, stamp: string | undefined) {
    this.checks = new CertificateChecks(context, first);
    this.#files = first.files;
    this.#context = context;
    this.#pinnedKeys = pinnedKeys(first.files);
    this.#fileStamp = stamp;
    this.#contents = first.contents;
    this.#reportRead();
    this.#review();
    this.#schedulePoll();
  }

  /**
   * For `createServer` of `node:tls`, `createSecureServer` of `node:http2`, and `setSecureContext`
   * of both after a change. The handshake refuses callers whose certificate is not signed by the
   * CA. With pinned keys it refuses nobody: call `callerProblem` before reading from a
   * connection.
   */
  serverOptions(): TlsOptions {
    const { chain, key, caPems } = this.#contents;
    const isMutual = this.#context.mode === 'mtls';
    return {
      ...tlsVersions,
      cert: chain,
      key,
      ca: caPems,
      ALPNProtocols: ['h2', 'http/1.1'],
      requestCert: isMutual,
      rejectUnauthorized: isMutual && this.#pinnedKeys === undefined,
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
      rejectUnauthorized: this.#pinnedKeys === undefined,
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
    const certificate = peerCertificateOf(socket);
    if (certificate === undefined && this.#context.mode === 'tls') return undefined;
    return this.#proofProblem(socket, certificate) ?? this.#ownerProblem(certificate, nodeId);
  }

  /**
   * Returns `WRONG_CERTIFICATE` if a caller has no valid certificate. Always undefined in mode
   * `tls`.
   */
  callerProblem(socket: TLSSocket): KommanderError | undefined {
    if (this.#context.mode === 'tls') return undefined;
    return this.#proofProblem(socket, peerCertificateOf(socket));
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
    const certificate = peerCertificateOf(socket);
    if (this.#proofProblem(socket, certificate) !== undefined || certificate === undefined)
      return [];
    return ownerNames(certificate, this.#pinnedKeys);
  }

  /** Calls `listener` at once, and whenever the state of `checks` has changed. */
  followState(listener: (state: CertificateState) => void): void {
    this.#stateListener = { listener, lastNotified: undefined };
    this.#review();
  }

  /**
   * Calls `listener` when other certificates are in use; servers then need `serverOptions` again.
   */
  onChange(listener: () => void): void {
    this.#listeners.add(listener);
  }

  /**
   * Reads `files`, and returns the function that puts them in place of the present ones.
   *
   * @throws INVALID_OPTION
   */
  async prepare(files: WatchedFiles): Promise<() => void> {
    const inspection = await this.#load(files);
    return () => {
      this.#files = files;
      this.#fileStamp = undefined;
      this.#pinnedKeys = pinnedKeys(files);
      this.#use(inspection);
    };
  }

  /** Stops checking the files. Connections and servers that use the certificates stay open. */
  close(): void {
    this.#isClosed = true;
    this.#timer?.cancel();
    this.#listeners.clear();
    this.#stateListener = undefined;
  }

  #checkOwned({ certificate }: TlsContents): void {
    const nodeId = this.#owner;
    // With pinned keys the other nodes decide which node a key belongs to.
    if (nodeId === undefined || this.#pinnedKeys !== undefined) return;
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
    if (this.#pinnedKeys === undefined) {
      if (socket.authorized) return undefined;
      return wrongCertificate(
        `the certificate of the other side is not valid: ${String(socket.authorizationError)}`,
      );
    }
    const fingerprint = fingerprintOf(certificate);
    if (this.#pinnedKeys.has(fingerprint)) return undefined;
    return wrongCertificate(`the other side has the key ${fingerprint}, which is not in pins`, {
      fingerprint,
    });
  }

  #ownerProblem(
    certificate: X509Certificate | undefined,
    nodeId: NodeId | undefined,
  ): KommanderError | undefined {
    if (certificate === undefined || nodeId === undefined) return undefined;
    if (belongsTo(certificate, nodeId, this.#pinnedKeys)) return undefined;
    const names = ownerNames(certificate, this.#pinnedKeys);
    const way =
      this.#pinnedKeys === undefined ? `give it one with the DNS name ${nodeId}` : 'see pins';
    return wrongCertificate(
      `the certificate of the other side belongs to ${names.join(', ')} and not to node ${nodeId}: ${way}`,
      { nodeId, names, fingerprint: fingerprintOf(certificate) },
    );
  }

  #schedulePoll(): void {
    if (this.#isClosed) return;
    this.#timer = this.#context.clock.setTimer(pollMs, () => {
      void this.#poll().finally(() => this.#schedulePoll());
    });
  }

  async #poll(): Promise<void> {
    this.#review();
    const stamp = await stampOf(this.#files);
    if (stamp !== this.#fileStamp) {
      // Wait until the files stop changing: a half-written list of CAs would look valid.
      this.#fileStamp = stamp;
      this.#isRead = false;
      return;
    }
    if (this.#isRead && !this.checks.isUnread) return;
    this.#isRead = true;
    const files = this.#files;
    try {
      const inspection = await this.#load(files);
      if (this.#shouldWaitFor(inspection.contents)) this.#isRead = false;
      else if (!this.#isClosed && files === this.#files) this.#use(inspection);
    } catch (error) {
      if (!isKommanderError(error, 'INVALID_OPTION')) throw error;
      if (this.#isClosed || files !== this.#files) return;
      this.checks.noteUnread(error.message);
      this.#review();
    }
  }

  /** Loading accepts a certificate that is about to become valid, but a handshake does not. */
  #shouldWaitFor(next: TlsContents): boolean {
    const nowMs = this.#context.clock.wallMs();
    const present = this.#contents.certificate;
    const waitMs = next.certificate.validFromDate.getTime() - nowMs;
    const isValid = present.validFromDate.getTime() <= nowMs && nowMs < endMsOf(present);
    return isValid && waitMs > 0 && waitMs <= clockSlackMs;
  }

  /** @throws INVALID_OPTION */
  async #load(files: WatchedFiles): Promise<Inspection> {
    const nowMs = this.#context.clock.wallMs();
    const contents = await loadTlsContents(files, nowMs);
    this.#checkOwned(contents);
    return inspect({ files, contents }, this.#context, nowMs);
  }

  #use(inspection: Inspection): void {
    const isNew = !isSame(inspection.contents, this.#contents);
    this.#contents = inspection.contents;
    this.checks.take(inspection);
    this.#pinOwnKey();
    if (isNew) this.#reportRead();
    this.#review();
    if (isNew) for (const listener of this.#listeners) listener();
  }

  #reportRead(): void {
    const endsOn = dayOf(endMsOf(this.#contents.certificate));
    const fields = { file: this.#files.certificateFile, endsOn };
    this.#context.observer({ level: 'info', name: 'certificate-read', fields });
  }

  #review(): void {
    const state = this.checks.review();
    const follower = this.#stateListener;
    if (follower === undefined || isDeepStrictEqual(state, follower.lastNotified)) return;
    follower.lastNotified = state;
    follower.listener(state);
  }

  /**
   * Adds this node's own key to the pins. The option need not list it, but a joining node may
   * connect to its own address.
   */
  #pinOwnKey(): void {
    const listed = pinnedKeys(this.#files);
    if (listed === undefined || this.#owner === undefined) return;
    this.#pinnedKeys = new Map([
      [fingerprintOf(this.#contents.certificate), [this.#owner]],
      ...listed,
    ]);
  }
}

/**
 * The other side's certificate. `getPeerX509Certificate` would be simpler, but on the calling side
 * it returns each certificate of the chain once: the second call returns the CA's.
 */
function peerCertificateOf(socket: TLSSocket): X509Certificate | undefined {
  // The result is empty without a certificate, and null when the socket is closed.
  const { raw } = (socket.getPeerCertificate() ?? {}) as Partial<PeerCertificate>;
  return raw === undefined ? undefined : new X509Certificate(raw);
}

function isSame(a: TlsContents, b: TlsContents): boolean {
  return a.chain === b.chain && a.key === b.key && a.caPems.join() === b.caPems.join();
}

function wrongCertificate(
  message: string,
  details: ErrorDetailsOf<'WRONG_CERTIFICATE'> = {},
): KommanderError {
  return new KommanderError(message, { code: 'WRONG_CERTIFICATE', details });
}
