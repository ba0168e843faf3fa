// Maintains the outbound connection of one lane (traffic class: control, bulk or snapshot) to one
// peer. It connects, does the handshake, and reconnects with exponential backoff until it is
// closed. A connection sends the frames, which are batches of messages
// (socket/socket-connection.ts, grpc/grpc-connection.ts, rest/rest-connection.ts).
//
// A working connection must be replaced when the node's credentials change, or when the peer asks
// to close it. To avoid a gap, the lane then opens a second connection, the successor, and keeps
// sending on the current one until the peer has accepted the successor.

import { KommanderError } from '../../base/errors.ts';
import { protocolVersionMin } from '../../base/release.ts';
import type { Timer } from '../../ports/clock.ts';
import { backoffMs } from '../../ports/pauses.ts';
import type { Endpoint, Frame, Lane, NodeId } from '../../ports/transport.ts';
import { setDeadline } from '../protocol/deadline.ts';
import {
  type AcceptedHandshake,
  isPostponed,
  sameClusterAdvice,
  wrongNodeError,
} from '../protocol/handshake.ts';
import type { NetworkNode } from '../shared/network-node.ts';
import type { PeerAddresses } from './peer-addresses.ts';

export interface LaneTarget {
  readonly peer: NodeId;
  readonly endpoint: Endpoint;
  readonly lane: Lane;
  readonly addresses: PeerAddresses;
}

/**
 * Callbacks of a connection. None is called before `open` has returned, and none matters after the
 * first `onRefused` or `onLost`: a connection can report its end several times.
 */
export interface ConnectionEvents {
  /** The peer accepted the handshake, and `sender` takes frames. */
  onAccepted(answer: AcceptedHandshake, sender: FrameSender): void;
  onRefused(error: KommanderError): void;
  /** The peer, or a proxy, asks to close this connection soon. Data in flight still arrives. */
  onGoAway(): void;
  /** The connection is closed or unusable. */
  onLost(reason: string): void;
}

/** Takes the frames of a connection whose handshake was accepted. */
export interface FrameSender {
  /** Sends a frame, or queues it, and counts what is sent and dropped. See `Transport.send`. */
  trySend(frame: Frame, sent: (() => void) | undefined): boolean;
  /** Queued frames. */
  readonly waitingCount: number;
}

/** One connection of a lane, or an attempt to connect. */
export interface Connection {
  /** Takes no more frames, sends those that are queued, and closes. */
  finish(): void;
  /** Closes without calling back. */
  close(): void;
}

export type OpenConnection = (
  node: NetworkNode,
  target: LaneTarget,
  events: ConnectionEvents,
) => Connection;

/** A lane became ready, was lost, or failed to connect. */
export interface LaneChange {
  readonly isReady: boolean;
  /** Why it is not ready. */
  readonly reason: string | undefined;
}

export interface LaneOptions {
  readonly target: LaneTarget;
  readonly openConnection: OpenConnection;
  readonly onChange: (change: LaneChange) => void;
}

/** Sends frames to one peer in one lane. */
export class PeerLane {
  readonly #node: NetworkNode;
  readonly #options: LaneOptions;
  #current: ConnectAttempt | undefined;
  /** Replaces the present connection once it is accepted. */
  #successor: ConnectAttempt | undefined;
  #isClosed = false;
  /** Attempts since the last stable connection. */
  #failureCount = 0;
  #retry: Timer | undefined;
  readonly #begin = (): void => {
    this.#current = this.#connect();
  };

  constructor(node: NetworkNode, options: LaneOptions) {
    this.#node = node;
    this.#options = options;
  }

  get isReady(): boolean {
    return this.#current?.accepted !== undefined;
  }

  /**
   * Connects without waiting for the next attempt. Does nothing if there is a connection or an
   * attempt.
   */
  wake(): void {
    if (this.#isClosed || this.#current !== undefined) return;
    this.#retry?.cancel();
    this.#retry = undefined;
    // The queue starts one attempt per turn of the event loop, over all lanes and peers.
    this.#node.connectQueue.enqueue(this.#begin);
  }

  /**
   * Authenticates again, after a change of secrets or certificate. The present connection is used
   * until the new one is accepted, and kept if the new one is refused. An attempt that is running
   * already is finished first, since it uses the old credentials.
   */
  renew(): void {
    const attempt = this.isReady ? this.#successor : this.#current;
    if (attempt !== undefined) attempt.isOutdated = true;
    else if (this.isReady) this.#successor = this.#connect();
  }

  trySend(frame: Frame, sent?: () => void): boolean {
    const sender = this.#current?.accepted?.sender;
    if (sender !== undefined) return sender.trySend(frame, sent);
    this.#node.counters.framesDropped += 1;
    return false;
  }

  close(): void {
    this.#isClosed = true;
    this.#node.connectQueue.remove(this.#begin);
    this.#retry?.cancel();
    this.#retry = undefined;
    for (const attempt of [this.#current, this.#successor])
      if (attempt !== undefined) this.#forget(attempt);
    this.#current = undefined;
    this.#successor = undefined;
  }

  #connect(): ConnectAttempt {
    const { context, settings } = this.#node;
    const deadline = setDeadline(context.clock, settings.connectTimeoutMs, () =>
      this.#handleLoss(attempt, `no answer within ${settings.connectTimeoutMs} ms`),
    );
    const connection = this.#options.openConnection(this.#node, this.#options.target, {
      onAccepted: (answer, sender) => this.#accept(attempt, answer, sender),
      onRefused: (error) => this.#refuse(attempt, error),
      onGoAway: () => this.#replace(attempt),
      onLost: (reason) => this.#handleLoss(attempt, reason),
    });
    const attempt: ConnectAttempt = {
      connection,
      deadline,
      isOutdated: false,
      accepted: undefined,
    };
    return attempt;
  }

  #accept(attempt: ConnectAttempt, answer: AcceptedHandshake, sender: FrameSender): void {
    if (!this.#isCurrent(attempt)) return;
    const { context, counters } = this.#node;
    const error = this.#identityError(answer);
    if (error !== undefined) return this.#refuse(attempt, error);
    const former = attempt === this.#successor ? this.#current : undefined;
    // The incarnation grows with each start of the peer. If it differs, the connection that is
    // being replaced leads to an earlier process, and counts as lost.
    if (former !== undefined && former.accepted?.incarnation !== answer.incarnation) {
      this.#handleLoss(former, 'another process of the peer has taken its place');
      if (!this.#isCurrent(attempt)) return;
    }
    attempt.deadline.cancel();
    attempt.accepted = { ...answer, sender, atMs: context.clock.monotonicMs() };
    counters.connectsSucceeded += 1;
    if (attempt === this.#successor) {
      this.#current?.connection.finish();
      this.#current = attempt;
      this.#successor = undefined;
    } else this.#options.onChange({ isReady: true, reason: undefined });
    if (attempt.isOutdated) this.renew();
  }

  /** Events of replaced connections are ignored. */
  #isCurrent(attempt: ConnectAttempt): boolean {
    return attempt === this.#current || attempt === this.#successor;
  }

  /**
   * Replaces a connection that the peer has asked to close. One that is younger than `backoffMsMax`
   * is kept until it is lost: if the peer asked this of every connection, the node would reconnect
   * in a tight loop.
   */
  #replace(attempt: ConnectAttempt): void {
    const { context, settings } = this.#node;
    const readySinceMs = attempt.accepted?.atMs ?? Number.POSITIVE_INFINITY;
    const ageMs = context.clock.monotonicMs() - readySinceMs;
    if (attempt === this.#current && ageMs >= settings.backoffMsMax) this.renew();
  }

  /** Validates the cluster, node id and protocol version in the peer's answer. */
  #identityError({
    clusterId,
    nodeId,
    protocolVersion,
  }: AcceptedHandshake): KommanderError | undefined {
    const expected = this.#node.context.identity.clusterId;
    const { peer } = this.#options.target;
    const { protocolVersionMax } = this.#node.settings;
    if (clusterId !== expected) {
      return new KommanderError(
        `node ${peer} belongs to a cluster other than ${expected}: ${sameClusterAdvice}`,
        { code: 'WRONG_CLUSTER', details: { expected, actual: clusterId.slice(0, 256) } },
      );
    }
    if (nodeId !== peer) return wrongNodeError(peer, nodeId.slice(0, 64));
    if (protocolVersion >= protocolVersionMin && protocolVersion <= protocolVersionMax)
      return undefined;
    return new KommanderError(
      `node ${peer} chose protocol ${protocolVersion}, which this node does not support`,
      {
        code: 'PROTOCOL_VERSION',
        details: { protocolVersionMin, protocolVersionMax, version: protocolVersion },
      },
    );
  }

  #refuse(attempt: ConnectAttempt, error: KommanderError): void {
    if (!this.#isCurrent(attempt)) return;
    // The peer only says "not yet", for example because it has no cluster yet. Retry, and do not
    // report a refusal.
    if (isPostponed(error.details.code)) return this.#handleLoss(attempt, error.message);
    const { context, counters, refusals } = this.#node;
    const { peer, endpoint } = this.#options.target;
    counters.peersRefused += 1;
    refusals.report({ direction: 'outbound', peer, endpoint }, error);
    this.#handleLoss(attempt, `${error.code}: ${error.message}`);
    context.refused(peer, error);
  }

  /** Called for every sign that a connection is lost; only the first one counts. */
  #handleLoss(attempt: ConnectAttempt, reason: string): void {
    if (!this.#isCurrent(attempt)) return;
    const { context, settings, counters } = this.#node;
    const readySinceMs = attempt.accepted?.atMs;
    const lastedMs = readySinceMs === undefined ? 0 : context.clock.monotonicMs() - readySinceMs;
    this.#forget(attempt);
    if (readySinceMs === undefined) {
      counters.connectsFailed += 1;
      this.#options.target.addresses.noteFailure();
    }
    const successor = this.#successor;
    this.#successor = undefined;
    // If only the successor has failed, the current connection stays. If the current one is lost, a
    // successor takes its place. Without one, the lane reconnects after a pause.
    if (attempt === successor) {
      if (attempt.isOutdated) this.renew();
      return;
    }
    this.#current = successor;
    if (successor !== undefined) return this.#options.onChange({ isReady: false, reason });
    this.#failureCount = lastedMs >= settings.backoffMsMax ? 0 : this.#failureCount + 1;
    const { backoffMsMin: msMin, backoffMsMax: msMax } = settings;
    const pauseMs = backoffMs(this.#node.random, this.#failureCount, { msMin, msMax });
    this.#retry = context.clock.setTimer(pauseMs, () => this.wake());
    this.#options.onChange({ isReady: false, reason });
  }

  #forget(attempt: ConnectAttempt): void {
    attempt.deadline.cancel();
    this.#node.counters.framesDropped += attempt.accepted?.sender.waitingCount ?? 0;
    attempt.connection.close();
  }
}

/** An attempt to connect. Once the peer has accepted it, it is the connection of the lane. */
interface ConnectAttempt {
  readonly connection: Connection;
  /** For the attempt to connect, handshake included. */
  readonly deadline: Timer;
  /** The node's credentials have changed since the attempt began. */
  isOutdated: boolean;
  /** The peer's answer to the handshake, when it arrived, and what takes the frames since. */
  accepted:
    | (AcceptedHandshake & { readonly atMs: number; readonly sender: FrameSender })
    | undefined;
}

/** Reports items that are too large for a frame: an option has to be changed. */
export function reportOversized(
  { context, settings }: NetworkNode,
  { peer, lane }: LaneTarget,
  oversizedCount: number,
): void {
  const { frameBytesMax } = settings;
  context.observer({
    level: 'error',
    name: 'frame-item-too-large',
    fields: { peer, lane, oversizedCount, frameBytesMax },
  });
}
