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
  // Nodes up to release 0.4.0 report these two faults without a code.
  [/not a node/, 'node-mismatched'],
  [/was closed|ended the stream/, 'connection-dropped'],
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

const hints: Partial<Record<FailureCause, string>> = {
  'wrong-secret': '; give all nodes the same secret and security mode',
  // TLS on only one side tells no reason.
  'connection-dropped': '; check that both nodes have the same security mode',
};

/** For an error: the last refusal of the first of these peers that runs, but refuses this node. */
export function refusalAmong(peers: Peers, nodeIds: readonly NodeId[]): string | undefined {
  for (const nodeId of nodeIds) {
    if (peers.table.get(nodeId)?.isConnected !== false) continue;
    const failure = peers.transport.failureOf?.(nodeId) ?? '';
    const cause = causeOfFailure(failure);
    if (cause === undefined || cause === 'node-down') continue;
    return `the last connection to "${nodeId}" failed: ${failureText(failure)}${hints[cause] ?? ''}`;
  }
  return undefined;
}
