// Signatures of client calls with a shared secret: three headers that cover method, path, called
// node and body. A signature is valid for one call, within a minute of its time.
//
// To prevent replays, the node remembers the nonce of each valid call until that minute has passed,
// and refuses further calls when it cannot store more nonces. It also refuses a call whose nonce it
// may have forgotten: one that was signed before the node started, or one that falls into the
// minute again because the node's clock was set back.

import { hash } from 'node:crypto';
import { KommanderError } from '../../base/errors.ts';
import type { Clock } from '../../ports/clock.ts';
import type { NodeId } from '../../ports/transport.ts';
import { hexOf, isSameProof, proofOf } from './secret-proof.ts';
import type { Secret, SecretRing } from './secret-ring.ts';

/**
 * How far the caller's clock may be from the node's in milliseconds, including the time on the
 * network.
 */
export const requestWindowMs = 60_000;
/** Nonces remembered by a node: enough for 4,300 calls per second, in at most 20 MB. */
const noncesMaxDefault = 262_144;
/**
 * Limit of the time spans in `#evictedRanges`. Beyond it, the two closest spans are merged.
 */
const forgottenSpansMax = 4;

export interface RequestFacts {
  readonly method: string;
  /** With its query string, as sent. */
  readonly path: string;
  readonly body: Uint8Array;
}

export interface RequestToSign extends RequestFacts {
  readonly secret: Secret;
  /** The called node. */
  readonly nodeId: NodeId;
  /** The caller's clock: milliseconds since 1970. */
  readonly timeMs: number;
  /** 32 random hexadecimal digits, different for every call and every retry. */
  readonly nonce: string;
}

export interface RequestSignature {
  readonly 'kommander-time': string;
  readonly 'kommander-nonce': string;
  readonly 'kommander-signature': string;
}

/** Returns the headers that sign a call. */
export function signRequest(request: RequestToSign): RequestSignature {
  return {
    'kommander-time': String(request.timeMs),
    'kommander-nonce': request.nonce,
    'kommander-signature': hexOf(proofOf(request.secret, signedFields(request))),
  };
}

function signedFields(request: Omit<RequestToSign, 'secret'>): string[] {
  const { method, path, nodeId, timeMs, nonce, body } = request;
  const bodyHash = hash('sha256', body, 'hex');
  return ['kommander request', method, path, nodeId, String(timeMs), nonce, bodyHash];
}

export interface ReceivedRequest extends RequestFacts {
  /** With lowercase names, as in Node.js. */
  readonly headers: Readonly<Record<string, string | readonly string[] | undefined>>;
}

/** Checks the calls to one node. Two checkers for one node would each accept the same call. */
export class RequestChecker {
  readonly #ring: Pick<SecretRing, 'current'>;
  readonly #clock: Clock;
  readonly #nodeId: NodeId;
  readonly #noncesMax: number;
  /** Nonces by the second of their signature, which is signed too. */
  readonly #nonces: Map<number, Set<string>> = new Map();
  #nonceCount = 0;
  /**
   * When this checker started. Calls signed before then are refused, because a previous process may
   * have accepted them already.
   */
  readonly #startTime: { readonly wallMs: number; readonly monotonicMs: number };
  /**
   * The spans of signing times whose nonces were evicted, ascending. If the clock is set back,
   * those calls could be replayed, so these times are refused. A single span would not do. Suppose
   * the clock is an hour ahead for a while, and is then corrected: one span from the first evicted
   * time to the last would include the present, and refuse all calls for an hour.
   */
  readonly #evictedRanges: { readonly fromMs: number; endMs: number }[] = [];

  constructor(
    ring: Pick<SecretRing, 'current'>,
    clock: Clock,
    nodeId: NodeId,
    noncesMax: number = noncesMaxDefault,
  ) {
    this.#ring = ring;
    this.#clock = clock;
    this.#nodeId = nodeId;
    this.#noncesMax = noncesMax;
    this.#startTime = { wallMs: clock.wallMs(), monotonicMs: clock.monotonicMs() };
  }

  /**
   * Returns why a call is refused; undefined if it is valid, which each call is only once.
   *
   * @returns NOT_AUTHENTICATED unsigned, signed with another secret, outside of the time window, or
   *   repeated; see `details.reason`
   * @returns QUEUE_FULL there is no room to remember it: sign it again after a pause
   * @returns SERVER_STARTING it was signed before this node began to remember calls: sign it again
   */
  check(request: ReceivedRequest): KommanderError | undefined {
    const signed = signatureIn(request.headers);
    if (signed === undefined)
      return notAuthentic('unsigned', 'the call is not signed with a shared secret');
    const { timeMs, nonce, signature } = signed;
    const nowMs = this.#clock.wallMs();
    const aheadMs = timeMs - nowMs;
    if (Math.abs(aheadMs) > requestWindowMs) {
      return notAuthentic(
        'time',
        `the caller's clock is ${aheadMs} ms ahead of that of node ${this.#nodeId}, ${requestWindowMs} either way are allowed: check both`,
      );
    }
    const { method, path, body } = request;
    const fields = signedFields({ method, path, body, nodeId: this.#nodeId, timeMs, nonce });
    const isSignatureValid = this.#ring
      .current()
      .some((secret) => isSameProof(proofOf(secret, fields), signature));
    // Only valid calls are remembered, so that others cannot fill the memory.
    if (!isSignatureValid) {
      return notAuthentic(
        'signature',
        `the call is not signed with a secret of node ${this.#nodeId}, or not for it`,
      );
    }
    this.#forget(nowMs);
    return this.#remember(timeMs, nonce);
  }

  /** Forgets calls outside of the time window. */
  #forget(nowMs: number): void {
    for (const [second, nonces] of this.#nonces) {
      const endMs = (second + 1) * 1_000;
      if (endMs + requestWindowMs > nowMs) continue;
      this.#nonces.delete(second);
      this.#nonceCount -= nonces.size;
      this.#noteForgotten({ fromMs: second * 1_000, endMs });
    }
  }

  #noteForgotten(span: { readonly fromMs: number; endMs: number }): void {
    const spans = this.#evictedRanges;
    spans.push(span);
    spans.sort((a, b) => a.fromMs - b.fromMs);
    if (spans.length <= forgottenSpansMax) return;
    const gaps = spans.slice(1).map(({ fromMs }, at) => fromMs - (spans[at]?.endMs ?? fromMs));
    const at = gaps.indexOf(Math.min(...gaps));
    const [earlier, later] = spans.slice(at, at + 2);
    if (earlier && later) earlier.endMs = Math.max(earlier.endMs, later.endMs);
    spans.splice(at + 1, 1);
  }

  #mayBeForgotten(timeMs: number): boolean {
    const { wallMs, monotonicMs } = this.#startTime;
    // If the clock was far ahead at the start and has been corrected since, all calls would seem to
    // be signed before the start. In that case, use the time of the start according to the present
    // clock.
    const correctedMs = this.#clock.wallMs() - (this.#clock.monotonicMs() - monotonicMs);
    const startMs = wallMs - correctedMs > requestWindowMs ? correctedMs : wallMs;
    return (
      timeMs < startMs ||
      this.#evictedRanges.some(({ fromMs, endMs }) => timeMs >= fromMs && timeMs < endMs)
    );
  }

  #remember(timeMs: number, nonce: string): KommanderError | undefined {
    if (this.#mayBeForgotten(timeMs)) {
      return new KommanderError(
        `the call was signed before node ${this.#nodeId} began to remember calls: sign it again, and check both clocks if that does not help`,
        { code: 'SERVER_STARTING', details: { reason: 'time' } },
      );
    }
    const second = Math.floor(timeMs / 1_000);
    const nonces = this.#nonces.get(second) ?? new Set();
    // Copies 16 characters: a header's string may keep the whole received buffer in memory.
    const key = Buffer.from(nonce, 'hex').toString('latin1');
    if (nonces.has(key))
      return notAuthentic('repeated', 'the call was repeated: sign every call with a new nonce');
    if (this.#nonceCount >= this.#noncesMax) {
      return new KommanderError(
        `node ${this.#nodeId} had ${this.#noncesMax} signed calls within ${requestWindowMs} ms and can remember no more: try again later`,
        { code: 'QUEUE_FULL', details: { noncesMax: this.#noncesMax } },
      );
    }
    nonces.add(key);
    this.#nonces.set(second, nonces);
    this.#nonceCount += 1;
    return undefined;
  }
}

interface SignedFacts {
  readonly timeMs: number;
  readonly nonce: string;
  readonly signature: Uint8Array;
}

/** The signature of a call; undefined if a header is missing or malformed. */
function signatureIn(headers: ReceivedRequest['headers']): SignedFacts | undefined {
  const time = headers['kommander-time'];
  const nonce = headers['kommander-nonce'];
  const signature = headers['kommander-signature'];
  if (typeof time !== 'string' || !/^[1-9]\d{0,14}$/.test(time)) return undefined;
  if (typeof nonce !== 'string' || !/^[0-9a-f]{32}$/.test(nonce)) return undefined;
  if (typeof signature !== 'string' || !/^[0-9a-f]{64}$/.test(signature)) return undefined;
  return { timeMs: Number(time), nonce, signature: Buffer.from(signature, 'hex') };
}

function notAuthentic(reason: string, message: string): KommanderError {
  return new KommanderError(message, { code: 'NOT_AUTHENTICATED', details: { reason } });
}
