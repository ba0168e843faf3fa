// Certificates for the time of a test: those that `kommander certs dev` makes, and others, with
// names of one's own, signed by nobody else.

import { generateKeyPairSync } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import type { TestContext } from 'node:test';
import { writeCertificates } from '../../src/cli/certificates/certificates.ts';
import { type CertificateContent, signCertificate } from '../../src/cli/certificates/x509.ts';
import type { TlsFiles } from '../../src/ports/tls-files.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { temporaryDirectory } from './temporary-directory.ts';

/** The files of `name`, which is a node or `client`. */
export type CertificatesOf = (name: string) => TlsFiles & { readonly caFile: string };

/**
 * A CA, and certificates for nodes and `client`. Without `hosts` they say nothing of where
 * a node is.
 */
export async function testCertificates(
  t: TestContext,
  nodes: readonly string[],
  hosts: readonly string[] = [],
): Promise<CertificatesOf> {
  const directory = temporaryDirectory(t);
  await writeCertificates({ directory, nodes, hosts });
  return (name) => ({
    caFile: path.join(directory, 'ca.pem'),
    certificateFile: path.join(directory, `${name}.pem`),
    keyFile: path.join(directory, `${name}.key`),
  });
}

/**
 * Writes NAME.pem and NAME.key, and returns their paths. The certificate is good for an hour, or
 * has ended an hour ago.
 */
export async function writeSelfSigned(
  directory: string,
  name: string,
  options: { readonly dnsNames?: readonly string[]; readonly isOver?: boolean } = {},
): Promise<{ readonly certificateFile: string; readonly keyFile: string }> {
  const { dnsNames = [name], isOver = false } = options;
  const { publicKey, privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
  const hourMs = 3_600_000;
  const notAfterMs = systemClock.wallMs() + (isOver ? -hourMs : hourMs);
  const content: CertificateContent = {
    ...{ subject: name, dnsNames, addresses: [], uris: [] },
    use: 'node',
    publicKey,
    notBeforeMs: notAfterMs - 2 * hourMs,
    notAfterMs,
  };
  const certificateFile = path.join(directory, `${name}.pem`);
  const keyFile = path.join(directory, `${name}.key`);
  writeFileSync(certificateFile, await signCertificate(content, { privateKey }));
  writeFileSync(keyFile, privateKey.export({ type: 'pkcs8', format: 'pem' }));
  return { certificateFile, keyFile };
}
