// The limits on size, number and time, and the errors, that all transports share for direct
// requests (`Transport.ask`). A direct request goes to an address that need not be a peer, for
// example to join a cluster. How a request travels is decided in memory.ts and request-client.ts.

import { endpointProblem } from '../../base/endpoint.ts';
import { invalidArgument, isKommanderError, KommanderError } from '../../base/errors.ts';
import { protocolVersionMax, protocolVersionMin } from '../../base/release.ts';
import { stackOf } from '../../base/thrown.ts';
import type { Clock } from '../../ports/clock.ts';
import {
  directRequestBytesMax,
  type Endpoint,
  type NodeAnswer,
  type NodeId,
  type TransportContext,
} from '../../ports/transport.ts';
import { setDeadline } from '../protocol/deadline.ts';

/** Requests of one node that wait for their answers. A node may ask all others at once. */
export const pendingRequestsMax = 1_024;

/** Ends a request. Only the first call counts. */
export type Settle = (outcome: NodeAnswer | KommanderError) => void;

/** The requests of one transport that wait for their answers. */
export class PendingRequests {
  readonly #clock: Clock;
  readonly #timeoutMs: number;
  readonly #pending: Map<Settle, Endpoint> = new Map();
  #isClosed = false;

  constructor(clock: Clock, timeoutMs: number) {
    this.#clock = clock;
    this.#timeoutMs = timeoutMs;
  }

  /**
   * Checks a request, lets `send` send it, and waits for the outcome.
   *
   * @throws INVALID_ARGUMENT the endpoint is malformed, or the request too large
   * @throws TRANSPORT_FAILED too many are open, the request timed out, or the transport was closed
   */
  async ask(
    endpoint: Endpoint,
    request: Uint8Array,
    send: (settle: Settle) => void,
  ): Promise<NodeAnswer> {
    checkRequest(endpoint, request);
    if (this.#isClosed) throw transportClosedError(endpoint);
    if (this.#pending.size >= pendingRequestsMax)
      throw noAnswerError(endpoint, `${pendingRequestsMax} other requests are waiting`);
    const { promise, resolve: settle } = Promise.withResolvers<NodeAnswer | KommanderError>();
    const deadline = setDeadline(this.#clock, this.#timeoutMs, () =>
      settle(noAnswerError(endpoint, `${this.#timeoutMs} ms have passed`)),
    );
    this.#pending.set(settle, endpoint);
    try {
      send(settle);
      const outcome = await promise;
      if (isKommanderError(outcome)) throw outcome;
      return outcome;
    } finally {
      deadline.cancel();
      this.#pending.delete(settle);
    }
  }

  /** Ends all requests, and refuses new ones. */
  close(): void {
    this.#isClosed = true;
    for (const [settle, endpoint] of this.#pending) settle(transportClosedError(endpoint));
  }
}

/** The node's answer to a request, or the error for the asking node. Never rejects. */
export async function answerOf(
  context: TransportContext,
  from: NodeId,
  request: Uint8Array,
): Promise<Uint8Array | KommanderError> {
  const { nodeId } = context.identity;
  if (context.answer === undefined) return earlierVersionError(`node ${nodeId}`);
  let problem: string;
  try {
    const bytes = await context.answer(from, request);
    if (bytes.byteLength <= directRequestBytesMax) return bytes;
    problem = `the answer has ${bytes.byteLength} bytes; ${directRequestBytesMax} are allowed`;
  } catch (error) {
    if (isKommanderError(error)) return error;
    problem = stackOf(error);
  }
  context.observer({ level: 'error', name: 'call-failed', fields: { peer: from, error: problem } });
  return new KommanderError(`node ${nodeId} failed to answer: see its log`, {
    code: 'INTERNAL_ERROR',
    details: { nodeId },
  });
}

/** The error for a request that got no answer. */
export function noAnswerError(endpoint: Endpoint, reason: string): KommanderError {
  return new KommanderError(`no answer from ${endpoint}: ${reason}`, {
    code: 'TRANSPORT_FAILED',
    details: { endpoint },
  });
}

/** The error for a request before `open` or after `close`. */
export function transportClosedError(endpoint: Endpoint): KommanderError {
  return noAnswerError(endpoint, 'the transport of this node is closed');
}

/** The error for a node that takes no direct requests. */
export function earlierVersionError(who: string, otherCause = ''): KommanderError {
  const message = `${who} runs an earlier version, which no node can join: upgrade it${otherCause}`;
  return new KommanderError(message, {
    code: 'PROTOCOL_VERSION',
    details: { protocolVersionMin, protocolVersionMax },
  });
}

function checkRequest(endpoint: Endpoint, { byteLength }: Uint8Array): void {
  const problem = endpointProblem(endpoint);
  if (problem !== undefined) {
    throw invalidArgument('endpoint', `"${endpoint.slice(0, 128)}" is not an endpoint: ${problem}`);
  }
  if (byteLength <= directRequestBytesMax) return;
  throw invalidArgument(
    'question',
    `the request has ${byteLength} bytes; ${directRequestBytesMax} are allowed`,
  );
}
