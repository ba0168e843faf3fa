// Tries a certificate in a handshake with itself, in memory. This lets OpenSSL check what only it
// fully implements: key usage and CA constraints.

import type { X509Certificate } from 'node:crypto';
import { duplexPair } from 'node:stream';
import { connect, createServer, type TLSSocket } from 'node:tls';
import { type TlsContents, tlsVersions } from './contents.ts';

/**
 * The errors that a trial ignores, because dates and signers are checked elsewhere. Also, a Node.js
 * server rejects every chain whose root it lacks, and a port need not know the root of its own
 * chain.
 */
const ignoredCodes = [
  'CERT_HAS_EXPIRED',
  'CERT_NOT_YET_VALID',
  'UNABLE_TO_GET_ISSUER_CERT',
  'UNABLE_TO_GET_ISSUER_CERT_LOCALLY',
  'UNABLE_TO_VERIFY_LEAF_SIGNATURE',
];

export interface TrialFailure {
  readonly role: 'server' | 'client';
  readonly reason: string;
}

/**
 * @param signers are trusted for the trial, whether or not one of them is a root
 * @param isCalling the certificate is also shown to servers
 */
export async function tryHandshake(
  { chain, key }: TlsContents,
  { signers, isCalling }: { signers: readonly X509Certificate[]; isCalling: boolean },
): Promise<TrialFailure | undefined> {
  const options = {
    ...tlsVersions,
    cert: chain,
    key,
    ca: signers.map(String),
    allowPartialTrustChain: true,
    rejectUnauthorized: false,
  };
  const [near, far] = duplexPair();
  const server = createServer({ ...options, requestCert: isCalling });
  const caller = connect({ ...options, socket: near, checkServerIdentity: () => undefined });
  const { promise, resolve } = Promise.withResolvers<TrialFailure | undefined>();
  const fail = ({ message }: Error): void => resolve({ role: 'server', reason: message });
  caller.on('error', fail);
  server.on('tlsClientError', fail);
  server.on('secureConnection', (called) => {
    called.on('error', fail);
    resolve(failureAt(caller, 'server') ?? (isCalling ? failureAt(called, 'client') : undefined));
    called.destroy();
  });
  server.emit('connection', far);
  try {
    return await promise;
  } finally {
    caller.destroy();
    far.destroy();
  }
}

function failureAt(socket: TLSSocket, role: TrialFailure['role']): TrialFailure | undefined {
  const reason = String(socket.authorizationError);
  return socket.authorized || ignoredCodes.includes(reason) ? undefined : { role, reason };
}
