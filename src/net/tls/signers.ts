// Builds the certification path of a certificate, up to a root. A handshake decides whom to accept;
// this only tells in advance which certificates the handshake will depend on, and whether one is
// missing.

import type { X509Certificate } from 'node:crypto';

/**
 * The most signatures that are followed for one certificate, because a chain may have loops and
 * forks.
 */
const signaturesMax = 32;

/** A certificate, followed by any intermediate ones. */
export type Chain = readonly [X509Certificate, ...X509Certificate[]];

export interface SignerPath {
  /** The certificate, its signer, the signer of that, and so on, as far as they are known. */
  readonly certificates: Chain;
  /** The last one is a root among the CAs. */
  readonly isTrusted: boolean;
}

/**
 * Like OpenSSL, prefers a CA to an intermediate of the chain, and of several copies of a CA takes
 * one that is valid.
 */
export function signerPath(
  chain: Chain,
  authorities: readonly X509Certificate[],
  nowMs: number,
): SignerPath {
  const paths: SignerPath[] = [];
  const pendingPaths: Chain[] = [[chain[0]]];
  let signatureCount = 0;
  for (let path = pendingPaths.pop(); path !== undefined; path = pendingPaths.pop()) {
    const last = path.at(-1) as X509Certificate;
    const isTrusted =
      last.issuer === last.subject && authorities.some((each) => isSame(each, last));
    const hasSigned = (signer: X509Certificate): boolean =>
      !path.some((each) => isSame(each, signer)) &&
      last.checkIssued(signer) &&
      last.verify(signer.publicKey);
    let signers: X509Certificate[] = [];
    if (!isTrusted && signatureCount < signaturesMax) {
      signers = authorities.filter(hasSigned);
      if (signers.length === 0) signers = chain.filter(hasSigned);
    }
    signatureCount += signers.length;
    if (signers.length === 0) paths.push({ certificates: path, isTrusted });
    for (const signer of signers) pendingPaths.push([...path, signer]);
  }
  const hasValidityStarted = ({ certificates }: SignerPath): number =>
    Number(certificates.every((each) => each.validFromDate.getTime() <= nowMs));
  // The certificate itself is left out: it is in every path, and its expiry could hide which of its
  // signers lasts longer.
  const endOf = ({ certificates }: SignerPath): number =>
    Math.min(Number.MAX_SAFE_INTEGER, ...certificates.slice(1).map(endMsOf));
  return paths.sort(
    (a, b) =>
      Number(b.isTrusted) - Number(a.isTrusted) ||
      hasValidityStarted(b) - hasValidityStarted(a) ||
      endOf(b) - endOf(a),
  )[0] as SignerPath;
}

/** Why a path ends before it reaches one of the CAs. */
export function gapText(
  { certificates }: SignerPath,
  authorities: readonly X509Certificate[],
): string {
  const { issuer } = certificates.at(-1) as X509Certificate;
  const hasSameNameOtherKey = (each: X509Certificate): boolean =>
    each.subject === issuer && !(certificates.at(-1) as X509Certificate).verify(each.publicKey);
  const text = `the certificate of its signer ${nameText(issuer)} is missing`;
  return authorities.some(hasSameNameOtherKey)
    ? `${text}; the CA of that name in the file has another key`
    : text;
}

export function endMsOf(certificate: X509Certificate): number {
  return certificate.validToDate.getTime();
}

export function isSame(a: X509Certificate, b: X509Certificate): boolean {
  return a.raw.equals(b.raw);
}

/** A subject or issuer in one short line. Node.js gives undefined for an empty one. */
export function nameText(name: string | undefined): string {
  return `"${(name ?? '').replaceAll('\n', ', ').slice(0, 128)}"`;
}
