// Examines a certificate and its key: whether the certificate can work, and whether it has lost
// something that made its predecessor work. Only such a loss is a sure sign of a mistake. An
// unknown CA is not, because `caFile` lists the CAs of the other side, and need not
// include the CA of the port's own certificate.

import { X509Certificate } from 'node:crypto';
import * as nodeTls from 'node:tls';
import { isKommanderError } from '../../base/errors.ts';
import { listed } from '../../base/wording.ts';
import type { CertificateProblem } from '../../ports/certificates.ts';
import { alternativeNames } from './certificate-owner.ts';
import { certificatesIn, type TlsContents, type WatchedFiles } from './contents.ts';
import { gapText, type SignerPath, signerPath } from './signers.ts';
import { tryHandshake } from './test-handshake.ts';

/** Who the certificate is presented to. */
export interface Audience {
  /** `tls`: callers have no certificate. `mtls`: they have one. */
  readonly mode: 'tls' | 'mtls';
  /** Set for the HTTP port, whose clients know it by its host names and trust what they like. */
  readonly isForClients?: boolean;
}

export interface Inspection {
  readonly files: WatchedFiles;
  readonly contents: TlsContents;
  /** The certification path of the certificate. Undefined if peers check only its pinned key. */
  readonly path: SignerPath | undefined;
  /** The file with the CAs of `path`. */
  readonly caFile: string | undefined;
  readonly usageProblem: CertificateProblem | undefined;
}

export async function inspect(
  { files, contents }: Pick<Inspection, 'files' | 'contents'>,
  { mode, isForClients }: Audience,
  nowMs: number,
): Promise<Inspection> {
  let { caFile } = files;
  if (files.pins !== undefined && !isForClients)
    return { files, contents, path: undefined, caFile, usageProblem: undefined };
  let path = signerPath(contents.presentedChain, contents.trustedCas, nowMs);
  if (!path.isTrusted && files.nodesCaFile !== undefined) {
    const other = signerPath(
      contents.presentedChain,
      await authoritiesIn(files.nodesCaFile),
      nowMs,
    );
    if (other.isTrusted) path = other;
    if (other.isTrusted || caFile === undefined) caFile = files.nodesCaFile;
  }
  const isAlsoClient = mode === 'mtls' && !isForClients;
  const failure = await tryHandshake(contents, {
    signers: path.certificates,
    isCalling: isAlsoClient,
  });
  const usageProblem = failure && {
    kind: 'usage' as const,
    text: `TLS refuses ${files.certificateFile} as the certificate of a ${failure.role}: ${failure.reason}`,
  };
  return { files, contents, path, caFile, usageProblem };
}

/** Empty if the file is unusable. The port between nodes, which owns the file, reports that. */
async function authoritiesIn(caFile: string): Promise<readonly X509Certificate[]> {
  try {
    return await certificatesIn('caFile', caFile);
  } catch (error) {
    if (!isKommanderError(error, 'INVALID_OPTION')) throw error;
    return [];
  }
}

/** The regressions from `former` to `next`: a lost path to a trusted CA, or lost host names. */
export function lossesOf(
  { former, next }: Readonly<Record<'former' | 'next', Inspection>>,
  { isForClients = false }: Audience,
  nowMs: number,
): CertificateProblem[] {
  const { path, caFile, files } = next;
  if (path === undefined || former.path === undefined) return [];
  // The early return saves a starting node from reading all public CAs.
  if (former.contents.chain === next.contents.chain && !former.path.isTrusted) return [];
  const losses: CertificateProblem[] = [];
  const isTrusted = (each: Inspection): boolean =>
    each.path?.isTrusted === true || (isForClients && isPublic(each, nowMs));
  if (!isTrusted(next) && (isTrusted(former) || hasLostIntermediates(former.path, path))) {
    const authorities = caFile === undefined ? 'a known CA' : `a CA in ${caFile}`;
    const text = `${files.certificateFile} no longer leads to ${authorities}: ${gapText(path, next.contents.trustedCas)}`;
    losses.push({ kind: 'untrusted', text });
  }
  const names = isForClients ? lostNames(former.contents, next.contents) : [];
  if (names.length > 0)
    losses.push({
      kind: 'names',
      text: `${files.certificateFile} is no longer valid for ${listed(names)}`,
    });
  return losses;
}

/** Whether a CA that Node.js trusts has signed the certificate. */
function isPublic({ contents }: Inspection, nowMs: number): boolean {
  const roots = nodeTls.getCACertificates?.('default') ?? nodeTls.rootCertificates;
  const authorities = roots.map((pem) => new X509Certificate(pem));
  return signerPath(contents.presentedChain, authorities, nowMs).isTrusted;
}

/**
 * Whether intermediates were probably left out of the new file: the old certificate had a known
 * signer, the new one has none, and its issuer is not the root of the old chain.
 */
function hasLostIntermediates(former: SignerPath, { certificates }: SignerPath): boolean {
  const [own, signer] = certificates;
  const { issuer: root } = former.certificates.at(-1) as X509Certificate;
  return former.certificates.length > 1 && signer === undefined && own.issuer !== root;
}

function lostNames(former: TlsContents, { certificate }: TlsContents): string[] {
  const kept = alternativeNames(certificate);
  return alternativeNames(former.certificate).flatMap((name) => {
    const [, kind, text = ''] = /^(DNS|IP Address):(.+)$/.exec(name) ?? [];
    if (kind === undefined || kept.includes(name)) return [];
    // A wildcard may have taken the name's place.
    return kind === 'DNS' && certificate.checkHost(text, { subject: 'never' }) ? [] : text;
  });
}
