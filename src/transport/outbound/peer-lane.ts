// One lane to one peer, over gRPC or REST. It connects, does the handshake, and reconnects with growing pauses until it is
// closed. When the node's credentials change, a new connection replaces the present one without a gap. The link sends the
// frames (grpc/grpc-connection.ts, rest/rest-connection.ts).

import { KommanderError } from '../../base/errors.ts';
import { protocolVersionMin } from '../../base/release.ts';
import type { Timer } from '../../ports/clock.ts';
import type { Endpoint, Frame, Lane, NodeId } from '../../ports/transport.ts';
import { setDeadline } from '../protocol/deadline.ts';
import {
  type AcceptedHandshake,
  isPostponed,
  sameClusterAdvice,
  wrongNode,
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
 * Callbacks of a link. None is called before `open` has returned, and none matters after the first `refused` or `lost`: a
 * connection can report its end several times.
 */
export interface LinkEvents {
  /** The peer accepted the handshake, and the link takes frames. */
  accepted(answer: AcceptedHandshake): void;
  refused(error: KommanderError): void;
  /** The peer, or a proxy, asks to close this connection soon. Data in flight still arrives. */
  retiring(): void;
  /** The connection is closed or unusable. */
  lost(reason: string): void;
}

/** One connection of a lane, or an attempt to connect. */
export interface Link {
  /** Sends a frame, or queues it, and counts what is sent and dropped. See `Transport.send`. */
  trySend(frame: Frame, sent: (() => void) | undefined): boolean;
  /** Queued frames. */
  readonly waitingCount: number;
  /** Takes no more frames, sends those that are queued, and closes. */
  finish(): void;
  /** Closes without calling back. */
  close(): void;
}

export type OpenLink = (node: NetworkNode, target: LaneTarget, events: LinkEvents) => Link;

/** A lane became ready, was lost, or failed to connect. */
export interface LaneChange {
  readonly isReady: boolean;
  /** Why it is not ready. */
  readonly reason: string | undefined;
}

export interface LaneOptions {
  readonly target: LaneTarget;
  readonly openLink: OpenLink;
  readonly onChange: (change: LaneChange) => void;
}

/** Sends frames to one peer in one lane. */
export class PeerLane {
  readonly #node: NetworkNode;
  readonly #options: LaneOptions;
  #connection: Connection | undefined;
  /** Replaces the present connection once it is accepted. */
  #successor: Connection | undefined;
  #isClosed = false;
  /** Attempts since the last stable connection. */
  #failureCount = 0;
  #retry: Timer | undefined;
  readonly #begin = (): void => {
    this.#connection = this.#connect();
  };

  constructor(node: NetworkNode, options: LaneOptions) {
    this.#node = node;
    this.#options = options;
  }

  get isReady(): boolean {
    return this.#connection?.readySinceMs !== undefined;
  }

  /** Chosen by the peer; undefined while the lane is not ready. */
  get protocolVersion(): number | undefined {
    return this.#connection?.protocolVersion;
  }

  /** Connects without waiting for the next attempt. Does nothing if there is a connection or an attempt. */
  wake(): void {
    if (this.#isClosed || this.#connection !== undefined) return;
    this.#retry?.cancel();
    this.#retry = undefined;
    this.#node.connects.enter(this.#begin);
  }

  /**
   * Authenticates again, after a change of secrets or certificate. The present connection is used until the new one is
   * accepted, and kept if it is refused. An attempt that is running already is finished first, since it uses the old
   * credentials.
   */
  renew(): void {
    const attempt = this.isReady ? this.#successor : this.#connection;
    if (attempt !== undefined) attempt.isOutdated = true;
    else if (this.isReady) this.#successor = this.#connect();
  }

  trySend(frame: Frame, sent?: () => void): boolean {
    const connection = this.#connection;
    if (connection?.readySinceMs !== undefined) return connection.link.trySend(frame, sent);
    this.#node.counters.framesDropped += 1;
    return false;
  }

  close(): void {
    this.#isClosed = true;
    this.#node.connects.leave(this.#begin);
    this.#retry?.cancel();
    this.#retry = undefined;
    for (const connection of [this.#connection, this.#successor])
      if (connection !== undefined) this.#forget(connection);
    this.#connection = undefined;
    this.#successor = undefined;
  }

  #connect(): Connection {
    const { context, settings } = this.#node;
    const deadline = setDeadline(context.clock, settings.connectTimeoutMs, () =>
      this.#lose(connection, `no answer within ${settings.connectTimeoutMs} ms`),
    );
    const link = this.#options.openLink(this.#node, this.#options.target, {
      accepted: (answer) => this.#accept(connection, answer),
      refused: (error) => this.#refuse(connection, error),
      retiring: () => this.#replace(connection),
      lost: (reason) => this.#lose(connection, reason),
    });
    const connection: Connection = {
      link,
      deadline,
      isOutdated: false,
      incarnation: undefined,
      protocolVersion: undefined,
      readySinceMs: undefined,
    };
    return connection;
  }

  #accept(connection: Connection, answer: AcceptedHandshake): void {
    if (!this.#isCurrent(connection)) return;
    const { context, counters } = this.#node;
    const error = this.#mismatch(answer);
    if (error !== undefined) return this.#refuse(connection, error);
    const former = connection === this.#successor ? this.#connection : undefined;
    if (former !== undefined && former.incarnation !== answer.incarnation) {
      this.#lose(former, 'another process of the peer has taken its place');
      if (!this.#isCurrent(connection)) return;
    }
    connection.deadline.cancel();
    connection.incarnation = answer.incarnation;
    connection.protocolVersion = answer.protocolVersion;
    connection.readySinceMs = context.clock.monotonicMs();
    counters.connectsSucceeded += 1;
    if (connection === this.#successor) {
      this.#connection?.link.finish();
      this.#connection = connection;
      this.#successor = undefined;
    } else this.#options.onChange({ isReady: true, reason: undefined });
    if (connection.isOutdated) this.renew();
  }

  /** Events of replaced connections are ignored. */
  #isCurrent(connection: Connection): boolean {
    return connection === this.#connection || connection === this.#successor;
  }

  /**
   * Replaces a connection that is to be closed. One that is new is kept until it is lost: if the peer asks this of every
   * connection, the node would reconnect without end.
   */
  #replace(connection: Connection): void {
    const { context, settings } = this.#node;
    const { readySinceMs = Number.POSITIVE_INFINITY } = connection;
    const ageMs = context.clock.monotonicMs() - readySinceMs;
    if (connection === this.#connection && ageMs >= settings.backoffMsMax) this.renew();
  }

  /** Checks the peer, as the peer has checked us. */
  #mismatch({ clusterId, nodeId, protocolVersion }: AcceptedHandshake): KommanderError | undefined {
    const expected = this.#node.context.identity.clusterId;
    const { peer } = this.#options.target;
    const { protocolVersionMax } = this.#node.settings;
    if (clusterId !== expected) {
      return new KommanderError(
        `node ${peer} belongs to a cluster other than ${expected}: ${sameClusterAdvice}`,
        { code: 'WRONG_CLUSTER', details: { expected, actual: clusterId.slice(0, 256) } },
      );
    }
    if (nodeId !== peer) return wrongNode(peer, nodeId.slice(0, 64));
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

  #refuse(connection: Connection, error: KommanderError): void {
    if (!this.#isCurrent(connection)) return;
    if (isPostponed(error.details.code)) return this.#lose(connection, error.message);
    const { context, counters, refusals } = this.#node;
    const { peer, endpoint } = this.#options.target;
    counters.peersRefused += 1;
    refusals.report({ direction: 'outbound', peer, endpoint }, error);
    this.#lose(connection, `${error.code}: ${error.message}`);
    context.refused(peer, error);
  }

  /** Called for every sign that a connection is lost; only the first one counts. */
  #lose(connection: Connection, reason: string): void {
    if (!this.#isCurrent(connection)) return;
    const { context, settings, counters } = this.#node;
    const { readySinceMs } = connection;
    const lastedMs = readySinceMs === undefined ? 0 : context.clock.monotonicMs() - readySinceMs;
    this.#forget(connection);
    if (readySinceMs === undefined) {
      counters.connectsFailed += 1;
      this.#options.target.addresses.noteFailure();
    }
    const successor = this.#successor;
    this.#successor = undefined;
    if (connection === successor) {
      if (connection.isOutdated) this.renew();
      return;
    }
    this.#connection = successor;
    if (successor !== undefined) return this.#options.onChange({ isReady: false, reason });
    this.#failureCount = lastedMs >= settings.backoffMsMax ? 0 : this.#failureCount + 1;
    this.#retry = context.clock.setTimer(this.#pauseMs(), () => this.wake());
    this.#options.onChange({ isReady: false, reason });
  }

  #forget(connection: Connection): void {
    connection.deadline.cancel();
    this.#node.counters.framesDropped += connection.link.waitingCount;
    connection.link.close();
  }

  /** Doubles with every failure. Half of it is random, so that nodes do not retry at the same time. */
  #pauseMs(): number {
    const { settings, random } = this.#node;
    const doublings = Math.min(Math.max(this.#failureCount - 1, 0), 20);
    const fullMs = Math.min(settings.backoffMsMax, settings.backoffMsMin * 2 ** doublings);
    return fullMs * (0.5 + random.unit() / 2);
  }
}

interface Connection {
  readonly link: Link;
  /** For the attempt to connect, handshake included. */
  readonly deadline: Timer;
  /** The node's credentials have changed since the attempt began. */
  isOutdated: boolean;
  /** Of the peer's process; set when the handshake is accepted. */
  incarnation: number | undefined;
  /** Set when the handshake is accepted. */
  protocolVersion: number | undefined;
  /** Set when the handshake is accepted. */
  readySinceMs: number | undefined;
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
