// Reads why a connection to a peer has failed. A peer that refuses this node would otherwise look
// like one that is down, so the errors of calls and `explain` both name the cause.

import type { NodeId } from '../../ports/transport.ts';
import type { Peers } from './context.ts';

export type FailureCause =
  | 'wrong-secret'
  | 'node-mismatched'
  | 'certificate-expired'
  | 'certificate-refused'
  | 'node-down'
  | 'connection-dropped';

/**
 * What tells the causes apart: our own codes (`error-catalogue.ts` and `connection-faults.ts`), and
 * the texts of the system and of OpenSSL. The first pattern that fits counts.
 */
const failurePatterns: readonly (readonly [RegExp, FailureCause])[] = [
  [/^NOT_AUTHENTICATED/, 'wrong-secret'],
  [
    /^(WRONG_CLUSTER|WRONG_NODE|PROTOCOL_VERSION)|NOT_A_NODE|wrong version number|Protocol error/,
    'node-mismatched',
  ],
  [/certificate has expired/, 'certificate-expired'],
  [/^WRONG_CERTIFICATE|\bcertificate\b|unknown ca/, 'certificate-refused'],
  [/ECONNREFUSED/, 'node-down'],
  [/ECONNRESET|EPIPE|socket (disconnected|hang up)|CONNECTION_CLOSED/, 'connection-dropped'],
];

/** @param failure as `Transport.failureOf` gives it */
export function causeOfFailure(failure: string): FailureCause | undefined {
  return failurePatterns.find(([pattern]) => pattern.test(failure))?.[1];
}

/** A failure without the repetition of its reason in the words of the other side. */
export function failureText(failure: string): string {
  const isOfSecret = causeOfFailure(failure) === 'wrong-secret';
  return isOfSecret ? failure.replace(/(?<=shared secret): .*/, '') : failure;
}

const refusalTexts: Readonly<Record<Exclude<FailureCause, 'node-down'>, string>> = {
  'wrong-secret': 'it has another secret or security mode',
  'node-mismatched': 'its cluster, number of partitions, address or protocol does not match',
  'certificate-expired': 'a certificate has expired',
  'certificate-refused': 'one side does not trust the certificate or the CA of the other',
  'connection-dropped': 'it has another security mode, or is down behind a proxy',
};

/** For an error: the last refusal of the first of these peers that has refused this node. */
export function refusalAmong(peers: Peers, nodeIds: readonly NodeId[]): string | undefined {
  for (const nodeId of nodeIds) {
    if (peers.table.get(nodeId)?.isConnected !== false) continue;
    const failure = peers.transport.failureOf?.(nodeId) ?? '';
    const cause = causeOfFailure(failure);
    if (cause === undefined || cause === 'node-down') continue;
    const refusal = `there is no connection to "${nodeId}", because ${refusalTexts[cause]}`;
    // The failure may name addresses, and the errors of a running cluster reach its public callers.
    return peers.node.state === 'forming' ? `${refusal}: ${failureText(failure)}` : refusal;
  }
  return undefined;
}
