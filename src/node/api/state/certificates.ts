// What a node keeps about certificates, besides what its transport knows of its own.

import type { CertificateState, CertificateVerdict } from '../../../ports/certificates.ts';
import type { NodeId } from '../../../ports/transport.ts';

/** @owner api/diagnosis */
export interface Certificates {
  /** What the HTTP port has last reported of its certificates; undefined unless it speaks TLS. */
  http: CertificateState | undefined;
  /** By connected peer, this node's verdict on the certificate that it would show next. */
  verdicts: ReadonlyMap<NodeId, CertificateVerdict>;
  /** When the peers are asked next, on the monotonic clock; infinite while they are being asked. */
  dueMs: number;
}

export function newCertificates(): Certificates {
  return { http: undefined, verdicts: new Map(), dueMs: 0 };
}
