// What a TLS listener (a network port) reports about its certificates, for the node's diagnostics.
// Open connections outlive a certificate, so these facts are about the connections that are yet to
// be made.

/**
 * - `unread`: the files cannot be used, and the previous ones are still in use.
 * - `untrusted`: no trusted CA has signed the certificate, or its key is not pinned.
 * - `usage`: TLS refuses it for another reason, such as its key usage.
 * - `names`: it lacks a name.
 * - `early`: it, an intermediate or its CA is not valid yet.
 * - `caller`: the certificate of an open connection would not be accepted again.
 */
export const certificateFaults = [
  'unread',
  'untrusted',
  'usage',
  'names',
  'early',
  'caller',
] as const;

export interface CertificateProblem {
  readonly kind: (typeof certificateFaults)[number];
  /** For people. It names files, but shows no key. */
  readonly text: string;
}

/** Among some certificates, the one that expires first. */
export interface CertificateEnd {
  readonly role: 'own' | 'intermediate' | 'authority';
  readonly subject: string;
  readonly file: string;
  /** On the wall clock. */
  readonly endsAtMs: number;
  /** From when on it is reported. Absent in the report of a peer, which has decided that. */
  readonly warnsAtMs?: number;
}

export interface CertificateState {
  /**
   * The first expiry in the port's own chain, up to its CA. Undefined if nobody checks the
   * dates.
   */
  readonly end: CertificateEnd | undefined;
  /** The `mostUrgent` expiry of that chain, which a fresh short-lived certificate does not hide. */
  readonly urgentEnd?: CertificateEnd | undefined;
  /** The `mostUrgent` expiry among the CAs that have signed the certificates of others. */
  readonly othersEnd: CertificateEnd | undefined;
  readonly problems: readonly CertificateProblem[];
}

/** The result of validating another party's certificate. */
export interface CertificateVerdict {
  readonly problem: CertificateProblem | undefined;
  /** The `mostUrgent` expiry among those of this port's CAs on which the certificate depends. */
  readonly end: CertificateEnd | undefined;
}

/** The certificates of the port between nodes. */
export interface PeerCertificates {
  state(): CertificateState;
  /** What new connections are shown, in PEM: the certificate and its intermediates. */
  shownChain(): string;
  /** Whether a new connection with a peer that shows this chain would be accepted here. */
  judgePeer(nodeId: string, chain: string): CertificateVerdict;
}

export function earliestExpiry(
  ends: readonly (CertificateEnd | undefined)[],
): CertificateEnd | undefined {
  return ends.flatMap((end) => end ?? []).sort((a, b) => a.endsAtMs - b.endsAtMs)[0];
}

/** The expiry, if it is time to report it. */
export function ifNear(
  end: CertificateEnd | undefined,
  wallMs: number,
): CertificateEnd | undefined {
  return (end?.warnsAtMs ?? 0) <= wallMs ? end : undefined;
}

/** The first expiry among those that are near, or else among all. */
export function mostUrgent(
  ends: readonly (CertificateEnd | undefined)[],
  wallMs: number,
): CertificateEnd | undefined {
  return earliestExpiry(ends.map((end) => ifNear(end, wallMs))) ?? earliestExpiry(ends);
}
