// The calling side of a handshake: what it proves when there is a shared secret, and which answers
// it accepts. Without a secret, only the peer's TLS certificate authenticates it, if there is one.

import { assert } from '../../base/assert.ts';
import { isErrorCode, KommanderError, UntypedKommanderError } from '../../base/errors.ts';
import { malformed } from '../protocol/errors.ts';
import { type Handshake, handshakeWith } from '../protocol/handshake.ts';
import { drawProofNonce, nonceBytes } from '../security/challenge.ts';
import {
  clientProof,
  frameKey,
  isServerProof,
  type ServerAnswer,
  type Transcript,
} from '../security/secret-proof.ts';
import type { Secret } from '../security/secret-ring.ts';
import { channelBindingOf } from '../security/security.ts';
import type { Link } from '../shared/link.ts';
import type { NetworkNode } from '../shared/network-node.ts';
import type { LaneTarget } from './peer-lane.ts';

/** One outbound handshake. */
export class HandshakeClient {
  readonly handshake: Handshake;
  /** Our random bytes for the proofs; undefined without a shared secret. */
  readonly nonce: Uint8Array | undefined;
  readonly #secret: Secret | undefined;
  #transcript: Transcript | undefined;

  constructor({ context, security, settings }: NetworkNode, { peer, lane }: LaneTarget) {
    const versionMax = settings.protocolVersionMax;
    this.handshake = {
      ...handshakeWith(peer, lane, context.identity, context._directories),
      versionMax,
    };
    [this.#secret] = security.secrets?.current() ?? [];
    this.nonce = this.#secret && drawProofNonce();
  }

  /**
   * Answers a peer's challenge.
   *
   * @throws NOT_AUTHENTICATED this node has no secret
   * @throws MALFORMED_MESSAGE the challenge is invalid, or the second one
   */
  answerChallenge(link: Link, serverNonce: Uint8Array): Uint8Array {
    const { handshake, nonce: clientNonce } = this;
    if (this.#secret === undefined || clientNonce === undefined)
      throw this.#notShared('asks for a shared secret, and this node has none');
    if (this.#transcript !== undefined || serverNonce.byteLength !== nonceBytes)
      throw malformed('the challenge is invalid, or the second one');
    const channelBinding = channelBindingOf(link);
    this.#transcript = { handshake, clientNonce, serverNonce, channelBinding };
    return clientProof(this.#secret, this.#transcript);
  }

  /**
   * Checks that the node that accepted the handshake has the secret.
   *
   * @throws NOT_AUTHENTICATED
   */
  checkAccepted(answer: ServerAnswer, proof: Uint8Array): void {
    if (this.#secret !== undefined && !this.#isProven(answer, proof))
      throw this.#notShared('did not prove that it has the shared secret');
  }

  /**
   * The error of a refusal. A refusal without a proof may come from an attacker, and must not stop
   * the node.
   */
  errorOf(answer: ServerAnswer & { readonly case: 'refused' }, proof: Uint8Array): KommanderError {
    const { code, message } = answer.value;
    if (this.#secret !== undefined && !this.#isProven(answer, proof)) {
      const said = `${code}: ${message}`.slice(0, 512);
      return this.#notShared(`refused without a proof that it has the shared secret: ${said}`);
    }
    return new UntypedKommanderError(`the peer refused: ${message.slice(0, 512)}`, {
      code: isErrorCode(code) ? code : 'TRANSPORT_FAILED',
      details: { refusedBy: 'peer', code: code.slice(0, 64) },
    });
  }

  /** The key that signs our frames; undefined when they are not signed. */
  frameKey(): Uint8Array | undefined {
    if (this.#secret === undefined) return undefined;
    assert(this.#transcript !== undefined, 'the handshake was accepted');
    return frameKey(this.#secret, this.#transcript);
  }

  #isProven(answer: ServerAnswer, proof: Uint8Array): boolean {
    const [secret, transcript] = [this.#secret, this.#transcript];
    if (secret === undefined || transcript === undefined) return false;
    return isServerProof(secret, transcript, { answer, proof });
  }

  #notShared(problem: string): KommanderError {
    const { peerId: peer } = this.handshake;
    return new KommanderError(`node ${peer} ${problem}: give all nodes the same security`, {
      code: 'NOT_AUTHENTICATED',
      details: { peer },
    });
  }
}
