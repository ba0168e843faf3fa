// Reads and checks the files for TLS. Files that do not fit together are not used. Messages name
// files, but never show their content.

import { createPrivateKey, X509Certificate } from 'node:crypto';
import { readFile, stat } from 'node:fs/promises';
import { createSecureContext, type SecureContext } from 'node:tls';
import { KommanderError } from '../../base/errors.ts';
import { isError, isSystemError } from '../../base/thrown.ts';
import { decodePemFile } from '../../base/written-text.ts';
import { inCredentialsThread } from '../../ports/thread-pool.ts';
import type { TlsFiles } from '../../ports/tls-files.ts';
import type { Chain } from './signers.ts';

/** Only TLS 1.3. */
export const tlsVersions = { minVersion: 'TLSv1.3', maxVersion: 'TLSv1.3' } as const;

/** Size limit of a file. The CAs of all browsers take a fifth of it. */
const fileBytesMax = 1_048_576;

/**
 * A certificate may become valid this much later than now: clocks differ, and new certificates are
 * used immediately.
 */
export const clockSlackMs = 60_000;

export interface WatchedFiles extends TlsFiles {
  /**
   * For the HTTP port: the CAs of the nodes. They may have signed its certificate, but
   * admit no caller.
   */
  readonly nodesCaFile?: string | undefined;
}

/** The content of files that fit together. */
export interface TlsContents {
  /** This node's own certificate. */
  readonly certificate: X509Certificate;
  /** The parsed forms of `chain` and `caPems`. */
  readonly presentedChain: Chain;
  readonly trustedCas: readonly X509Certificate[];
  /** PEM of the certificate and the intermediate ones. */
  readonly chain: string;
  /** PEM. */
  readonly key: string;
  /** PEM, one each; empty if keys are pinned. */
  readonly caPems: string[];
  /** For outbound connections. */
  readonly context: SecureContext;
}

/**
 * Reads the files.
 *
 * @param nowMs wall clock time
 * @throws INVALID_OPTION a file cannot be read, is incomplete or does not fit the others, or the
 *   certificate has expired
 */
export async function loadTlsContents(files: TlsFiles, nowMs: number): Promise<TlsContents> {
  const { certificateFile, keyFile, caFile } = files;
  const chain = await textOf('certificateFile', certificateFile);
  const presentedChain = certificatesOf('certificateFile', certificateFile, chain);
  const [certificate] = presentedChain;
  const key = await textOf('keyFile', keyFile);
  checkKey(files, certificate, key);
  const authorities = caFile === undefined ? [] : await certificatesIn('caFile', caFile);
  // With pinned keys the dates of certificates are ignored.
  if (caFile !== undefined) checkDates(certificateFile, certificate, nowMs);
  const ca = authorities.map((authority) => authority.toString());
  try {
    const context = createSecureContext({ ...tlsVersions, cert: chain, key, ca });
    return {
      certificate,
      presentedChain,
      trustedCas: authorities,
      chain,
      key,
      caPems: ca,
      context,
    };
  } catch (error) {
    if (!isOpenSslError(error)) throw error;
    throw invalid('certificateFile', `${certificateFile} cannot be used: ${error.message}`, error);
  }
}

/**
 * A value that changes when a file, or a link on the way to it, is written or replaced. It can stay
 * the same after two writes within one tick of the file system's clock.
 *
 * @returns undefined if a file is missing
 */
export async function stampOf(files: WatchedFiles): Promise<string | undefined> {
  const { certificateFile, keyFile, caFile, nodesCaFile } = files;
  const paths = [certificateFile, keyFile, caFile, nodesCaFile].flatMap((path) => path ?? []);
  try {
    const found = await Promise.all(
      paths.map((path) => inCredentialsThread(() => stat(path, { bigint: true }))),
    );
    return found
      .map(({ dev, ino, size, mtimeNs, ctimeNs }) => [dev, ino, size, mtimeNs, ctimeNs].join())
      .join(' ');
  } catch (error) {
    if (isSystemError(error)) return undefined;
    throw error;
  }
}

type FileOption = 'certificateFile' | 'keyFile' | 'caFile';

/** The certificates of a file, whatever their dates. @throws INVALID_OPTION */
export async function certificatesIn(option: FileOption, path: string): Promise<Chain> {
  return certificatesOf(option, path, await textOf(option, path));
}

async function textOf(option: FileOption, path: string): Promise<string> {
  try {
    const { size } = await inCredentialsThread(() => stat(path));
    if (size > fileBytesMax) throw invalid(option, `${path} is larger than ${fileBytesMax} bytes`);
    return decodePemFile(await inCredentialsThread(() => readFile(path)));
  } catch (error) {
    if (!isSystemError(error)) throw error;
    throw invalid(option, `${path} cannot be read: ${error.message}`, error);
  }
}

/**
 * All certificates of a file, at least one. OpenSSL would accept the complete ones of a file that
 * is being written.
 */
export function certificatesOf(option: FileOption, path: string, text: string): Chain {
  const begun = text.match(/-----BEGIN [A-Z0-9 ]*CERTIFICATE-----/g) ?? [];
  const whole = text.match(/-----BEGIN ([A-Z0-9 ]*CERTIFICATE)-----[^-]*-----END \1-----/g) ?? [];
  try {
    const [first, ...others] = whole.map((pem) => new X509Certificate(pem));
    if (first !== undefined && begun.length === whole.length) return [first, ...others];
  } catch (error) {
    if (!isOpenSslError(error)) throw error;
    throw invalid(option, `${path} holds a damaged certificate`, error);
  }
  throw invalid(option, `${path} holds ${begun.length === 0 ? 'no' : 'half a'} certificate in PEM`);
}

function checkKey(files: TlsFiles, certificate: X509Certificate, key: string): void {
  const { certificateFile, keyFile } = files;
  try {
    if (certificate.checkPrivateKey(createPrivateKey(key))) return;
  } catch (error) {
    if (!isOpenSslError(error)) throw error;
    throw invalid('keyFile', `${keyFile} holds no key that can be used without a password`, error);
  }
  throw invalid('keyFile', `${keyFile} is not the key of the certificate in ${certificateFile}`);
}

function checkDates(path: string, certificate: X509Certificate, nowMs: number): void {
  const { validFromDate, validToDate } = certificate;
  if (validToDate.getTime() <= nowMs) {
    throw invalid('certificateFile', `${path} has expired, at ${validToDate.toISOString()}`);
  }
  if (validFromDate.getTime() > nowMs + clockSlackMs) {
    throw invalid('certificateFile', `${path} is not valid before ${validFromDate.toISOString()}`);
  }
}

/** What `node:crypto` throws for invalid keys and certificates. */
function isOpenSslError(error: unknown): error is Error {
  return isError(error) && 'code' in error && /^ERR_(?:OSSL|SSL|CRYPTO)_/.test(String(error.code));
}

function invalid(option: FileOption, why: string, cause?: unknown): KommanderError {
  return new KommanderError(`option ${option}: ${why}`, {
    code: 'INVALID_OPTION',
    details: { option },
    cause,
  });
}
