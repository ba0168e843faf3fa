// CAs, intermediates and certificates as a team's own infrastructure makes them, with the
// mistakes that `kommander certs dev` does not make.

import { generateKeyPairSync, type KeyObject, sign, X509Certificate } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { AsnConvert, OctetString } from '@peculiar/asn1-schema';
import * as x509 from '@peculiar/asn1-x509';
import { type CertificateContent, signCertificate } from '../../src/cli/certificates/x509.ts';
import type { TlsFiles } from '../../src/ports/tls-files.ts';
import { systemClock } from '../../src/time/system-clock.ts';

export const dayMs = 86_400_000;

export interface Signed {
  readonly certificate: X509Certificate;
  readonly privateKey: KeyObject;
}

export interface Wishes {
  /** Absent: it signs itself. */
  readonly by?: Signed;
  /** From now until its end (default 365), and until its beginning (default -30). */
  readonly days?: number;
  readonly fromDays?: number;
  readonly use?: CertificateContent['use'] | 'server';
  readonly dnsNames?: readonly string[];
}

/** A CA that may sign intermediates, or with `by` such an intermediate. */
export function authority(subject: string, wishes: Wishes = {}): Promise<Signed> {
  return signed(subject, { days: 3_650, ...wishes, use: 'authority' });
}

export async function signed(subject: string, wishes: Wishes): Promise<Signed> {
  const { by, days = 365, fromDays = -30, use = 'node', dnsNames = [subject] } = wishes;
  const { publicKey, privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
  const nowMs = systemClock.wallMs();
  const content: CertificateContent = {
    subject,
    dnsNames,
    addresses: ['127.0.0.1'],
    uris: [],
    use: use === 'server' ? 'node' : use,
    publicKey,
    notBeforeMs: nowMs + fromDays * dayMs,
    notAfterMs: nowMs + days * dayMs,
  };
  const signer = by ?? { privateKey };
  const { raw } = new X509Certificate(await signCertificate(content, signer));
  const parsed = AsnConvert.parse(raw, x509.Certificate);
  const replace = (id: string, value: object): void => {
    for (const each of parsed.tbsCertificate.extensions ?? [])
      if (each.extnID === id) each.extnValue = new OctetString(AsnConvert.serialize(value));
  };
  if (use === 'authority')
    replace(x509.id_ce_basicConstraints, new x509.BasicConstraints({ cA: true }));
  if (use === 'server')
    replace(x509.id_ce_extKeyUsage, new x509.ExtendedKeyUsage([x509.id_kp_serverAuth]));
  const { tbsCertificate, signatureAlgorithm } = parsed;
  const body = Buffer.from(AsnConvert.serialize(tbsCertificate));
  const signatureValue = Uint8Array.from(sign('sha256', body, signer.privateKey)).buffer;
  const whole = new x509.Certificate({ tbsCertificate, signatureAlgorithm, signatureValue });
  return { certificate: new X509Certificate(Buffer.from(AsnConvert.serialize(whole))), privateKey };
}

export function pemOf(...all: readonly Signed[]): string {
  return all.map(({ certificate }) => certificate.toString()).join('');
}

export function keyOf({ privateKey }: Signed): string {
  return String(privateKey.export({ type: 'pkcs8', format: 'pem' }));
}

/** Writes a certificate with its intermediates, and its key. */
export function install(files: TlsFiles, own: Signed, ...intermediates: readonly Signed[]): void {
  writeFileSync(files.certificateFile, pemOf(own, ...intermediates));
  writeFileSync(files.keyFile, keyOf(own));
}
