// The called side of a handshake with a shared secret. The caller proves first that it has the
// secret: a node must not give an unauthenticated caller anything to test guesses on. After that,
// every answer of the node carries a proof too.

import { randomBytes } from 'node:crypto';
import { KommanderError } from '../../base/errors.ts';
import type { NodeId } from '../../ports/transport.ts';
import { notAuthenticated } from '../protocol/errors.ts';
import type { Handshake } from '../protocol/handshake.ts';
import type { Link } from '../shared/link.ts';
import { findSecret, type Transcript } from './secret-proof.ts';
import type { Secret, SecretRing } from './secret-ring.ts';
import { channelBindingOf } from './security.ts';

/** Random bytes that each side adds to the proofs. */
export const nonceBytes = 16;

/** Random bytes of one side, which make the proofs of a handshake useless for any other one. */
export function drawProofNonce(): Uint8Array {
  return randomBytes(nonceBytes);
}

/** A handshake whose caller has proved that it has the secret. */
export interface ProvenHandshake {
  readonly secret: Secret;
  readonly transcript: Transcript;
}

/** The challenge of one handshake. */
export class Challenge {
  readonly nonce: Uint8Array = drawProofNonce();
  readonly #transcript: Transcript;

  constructor(link: Link, handshake: Handshake, clientNonce: Uint8Array) {
    const channelBinding = channelBindingOf(link);
    this.#transcript = { handshake, clientNonce, serverNonce: this.nonce, channelBinding };
  }

  get handshake(): Handshake {
    return this.#transcript.handshake;
  }

  /**
   * @throws NOT_AUTHENTICATED the proof was made with none of the secrets, or for another handshake
   */
  check(secrets: SecretRing, proof: Uint8Array): ProvenHandshake {
    const secret = findSecret(secrets, this.#transcript, proof);
    if (secret !== undefined) return { secret, transcript: this.#transcript };
    throw secretNotProvenError(this.handshake.nodeId);
  }
}

/** The error for a caller that claims to be node `nodeId` but has none of our secrets. */
export function secretNotProvenError(nodeId: NodeId): KommanderError {
  return new KommanderError(
    'the caller did not prove that it has the shared secret: give all nodes the same one',
    { code: 'NOT_AUTHENTICATED', details: { nodeId: nodeId.slice(0, 64) } },
  );
}

/** The error for a caller without a secret, where there is a shared one. */
export function missingNonceError(): KommanderError {
  return notAuthenticated(
    'the caller does not offer to prove itself with a shared secret: give all nodes the same security',
  );
}
