// Makes one X.509 certificate: its fields and its signature. Node.js can read certificates but not
// make them. The package that writes their fields is loaded only when the first certificate is
// made.

import { createHash, type KeyObject, sign, type X509Certificate } from 'node:crypto';
import type { Certificate, Extension, Name } from '@peculiar/asn1-x509';

/** What a certificate contains. */
export interface CertificateContent {
  /** Common name of the owner, for people. Programs look at the names below. */
  readonly subject: string;
  readonly dnsNames: readonly string[];
  readonly addresses: readonly string[];
  readonly uris: readonly string[];
  /** A CA signs other certificates; a node serves and calls; a client only calls. */
  readonly use: 'authority' | 'node' | 'client';
  /** EC P-256. */
  readonly publicKey: KeyObject;
  /** First and last moment, in milliseconds since 1970; a certificate counts whole seconds. */
  readonly notBeforeMs: number;
  readonly notAfterMs: number;
}

/** The key that signs, and its certificate. */
export interface CertificateSigner {
  /** An EC key. */
  readonly privateKey: KeyObject;
  /** The certificate of the CA; absent when a certificate is signed with its own key. */
  readonly certificate?: X509Certificate;
}

/** Makes a certificate, as PEM. */
export async function signCertificate(
  content: CertificateContent,
  signer: CertificateSigner,
): Promise<string> {
  const asn1 = await import('@peculiar/asn1-schema');
  const x509 = await import('@peculiar/asn1-x509');
  const { AsnConvert } = asn1;
  const spki = content.publicKey.export({ type: 'spki', format: 'der' });
  const subject = nameOf(x509, content.subject);
  const issuer = signer.certificate && AsnConvert.parse(signer.certificate.raw, x509.Certificate);
  const signatureAlgorithm = new x509.AlgorithmIdentifier({ algorithm: ecdsaWithSha256 });
  const tbsCertificate = new x509.TBSCertificate({
    version: x509.Version.v3,
    serialNumber: serialNumberOf(spki),
    signature: signatureAlgorithm,
    issuer: issuer?.tbsCertificate.subject ?? subject,
    validity: new x509.Validity({
      notBefore: new Date(content.notBeforeMs),
      notAfter: new Date(content.notAfterMs),
    }),
    subject,
    subjectPublicKeyInfo: AsnConvert.parse(spki, x509.SubjectPublicKeyInfo),
    extensions: new x509.Extensions([
      ...extensionsOf({ asn1, x509 }, content),
      ...authorityKeyIdentifier({ asn1, x509 }, issuer),
    ]),
  });
  const signed = Buffer.from(AsnConvert.serialize(tbsCertificate));
  const signatureValue = arrayBufferOf(sign('sha256', signed, signer.privateKey));
  const certificate = new x509.Certificate({ tbsCertificate, signatureAlgorithm, signatureValue });
  return pem(Buffer.from(AsnConvert.serialize(certificate)));
}

type X509 = typeof import('@peculiar/asn1-x509');

/** The packages, once they are loaded. */
interface Asn1Library {
  readonly asn1: typeof import('@peculiar/asn1-schema');
  readonly x509: X509;
}

function nameOf(x509: X509, commonName: string): Name {
  const value = new x509.AttributeValue({ utf8String: commonName });
  const attribute = new x509.AttributeTypeAndValue({ type: commonNameType, value });
  return new x509.Name([new x509.RelativeDistinguishedName([attribute])]);
}

function extensionsOf(library: Asn1Library, content: CertificateContent): Extension[] {
  const { x509 } = library;
  const isAuthority = content.use === 'authority';
  const { keyCertSign, digitalSignature } = x509.KeyUsageFlags;
  const constraints = isAuthority ? { cA: true, pathLenConstraint: 0 } : {};
  const keyUsage = new x509.KeyUsage(isAuthority ? keyCertSign : digitalSignature);
  const spki = content.publicKey.export({ type: 'spki', format: 'der' });
  const keyIdentifier = new x509.SubjectKeyIdentifier(digest(spki).subarray(0, 20));
  const extensions = [
    criticalExtension(library, x509.id_ce_basicConstraints, new x509.BasicConstraints(constraints)),
    criticalExtension(library, x509.id_ce_keyUsage, keyUsage),
    extension(library, x509.id_ce_subjectKeyIdentifier, keyIdentifier),
  ];
  if (isAuthority) return extensions;
  const purposes = [x509.id_kp_clientAuth];
  if (content.use === 'node') purposes.push(x509.id_kp_serverAuth);
  const names = [
    ...content.dnsNames.map((dNSName) => ({ dNSName })),
    ...content.addresses.map((iPAddress) => ({ iPAddress })),
    ...content.uris.map((uniformResourceIdentifier) => ({ uniformResourceIdentifier })),
  ].map((name) => new x509.GeneralName(name));
  return [
    ...extensions,
    extension(library, x509.id_ce_extKeyUsage, new x509.ExtendedKeyUsage(purposes)),
    extension(library, x509.id_ce_subjectAltName, new x509.SubjectAlternativeName(names)),
  ];
}

/**
 * Copies the key identifier from the issuer's certificate, if it has one. It is not computed here,
 * because another program may have made that certificate and derived its identifier differently.
 */
function authorityKeyIdentifier(
  library: Asn1Library,
  issuer: Certificate | undefined,
): Extension[] {
  const { asn1, x509 } = library;
  const named = issuer?.tbsCertificate.extensions?.find(
    ({ extnID }) => extnID === x509.id_ce_subjectKeyIdentifier,
  );
  if (named === undefined) return [];
  const keyIdentifier = asn1.AsnConvert.parse(named.extnValue.buffer, x509.SubjectKeyIdentifier);
  const value = new x509.AuthorityKeyIdentifier({ keyIdentifier });
  return [extension(library, x509.id_ce_authorityKeyIdentifier, value)];
}

function extension({ asn1, x509 }: Asn1Library, extnID: string, value: object): Extension {
  const extnValue = new asn1.OctetString(asn1.AsnConvert.serialize(value));
  return new x509.Extension({ extnID, extnValue });
}

/** Programs that do not know a critical extension must reject the certificate. */
function criticalExtension(library: Asn1Library, extnID: string, value: object): Extension {
  return Object.assign(extension(library, extnID, value), { critical: true });
}

const commonNameType = '2.5.4.3';
const ecdsaWithSha256 = '1.2.840.10045.4.3.2';

function digest(bytes: Uint8Array): Buffer {
  return createHash('sha256').update(bytes).digest();
}

/**
 * Keys are drawn at random and used once, so their digest is a number that no other certificate
 * has.
 */
function serialNumberOf(spki: Uint8Array): ArrayBuffer {
  const number = digest(spki).subarray(0, 16);
  // A positive number without leading zeros, as DER requires.
  number[0] = ((number[0] ?? 0) & 0x3f) | 0x40;
  return arrayBufferOf(number);
}

function arrayBufferOf(bytes: Uint8Array): ArrayBuffer {
  return Uint8Array.from(bytes).buffer;
}

function pem(der: Buffer): string {
  const lines = der.toString('base64').match(/.{1,64}/g) ?? [];
  return ['-----BEGIN CERTIFICATE-----', ...lines, '-----END CERTIFICATE-----', ''].join('\n');
}
