// Decides which peers are admitted, passes on what they send, and closes the connections of callers
// that are refused or send malformed data. A peer sends frames (batches of messages) over one
// connection per lane (traffic class).

import type { Http2Session, ServerHttp2Stream } from 'node:http2';
import type { Duplex } from 'node:stream';
import { KommanderError } from '../../base/errors.ts';
import type { NodeId } from '../../ports/transport.ts';
import { type DecodedFrame, FrameDecoder } from '../frames/frame-decoder.ts';
import { type Handshake, handshakeProblem, isPostponed } from '../protocol/handshake.ts';
import { secretNotProvenError } from '../security/challenge.ts';
import type { Secret } from '../security/secret-ring.ts';
import { tlsSocketOf } from '../security/security.ts';
import { unaskedPeerError } from '../security/unasked-port.ts';
import type { Link } from '../shared/link.ts';
import { type NetworkNode, widenFlowControl } from '../shared/network-node.ts';
import { type InboundLane, InboundLanes } from './inbound-lanes.ts';
import { remoteEndpoint } from './listener.ts';

/** Accepted lanes for each of `inboundSessionsMax`, however they are spread over connections. */
const lanesPerSession = 4;

export interface PeerGateOptions {
  /** Called when a peer's handshake was accepted. */
  readonly onHandshake: (peer: NodeId) => void;
  /** Called when a connection turns out to be a peer's. */
  readonly markAsPeer: (link: Link) => void;
  /**
   * The random token with which gRPC responses advertise plain sockets (`offerHeader`); undefined
   * if the node takes no plain sockets.
   */
  readonly socketOffer: string | undefined;
}

/** The inbound side of one node. */
export class PeerGate {
  readonly node: NetworkNode;
  readonly decoder: FrameDecoder = new FrameDecoder();
  readonly lanes: InboundLanes;
  readonly socketOffer: string | undefined;
  /** Accepted gRPC streams, by connection. Behind a proxy, they are those of several peers. */
  readonly #streamCounts: WeakMap<Link, number> = new WeakMap();
  readonly #options: PeerGateOptions;
  /** Sessions that are being closed. */
  readonly #closing: WeakSet<Http2Session> = new WeakSet();
  #isClosed = false;

  constructor(node: NetworkNode, options: PeerGateOptions) {
    this.node = node;
    this.#options = options;
    this.socketOffer = options.socketOffer;
    const lanes = new InboundLanes(node.context.clock, node.context._directories);
    this.lanes = lanes;
    // When a secret is removed, peers that authenticated with it have to use another one.
    node.security.secrets?.onChange(() => lanes.endWhere(({ secret }) => this.isRemoved(secret)));
  }

  get isClosed(): boolean {
    return this.#isClosed;
  }

  /** Stops admitting peers and delivering frames. */
  close(): void {
    this.#isClosed = true;
  }

  /**
   * Decides whether to accept a handshake. `decide` is called once, immediately or within a second;
   * undefined means yes.
   *
   * @param caller with the secret that it authenticated with, if there is a shared secret
   */
  checkHandshake(
    link: Link,
    { handshake, secret }: Pick<InboundLane, 'handshake' | 'secret'>,
    decide: (error: KommanderError | undefined) => void,
  ): void {
    const { context, security, settings } = this.node;
    const socket = tlsSocketOf(link.socket);
    const error =
      unaskedPeerError(this.node) ??
      (socket && security.tls?.peerProblem(socket, handshake.nodeId)) ??
      handshakeProblem(
        context.identity,
        handshake,
        settings.protocolVersionMax,
        context._directories,
      );
    if (error !== undefined) return decide(error);
    if (this.lanes.count >= lanesPerSession * settings.inboundSessionsMax) {
      const message = `${this.lanes.count} streams of peers are open: raise inboundSessionsMax`;
      return decide(new KommanderError(message, { code: 'TRANSPORT_FAILED' }));
    }
    this.lanes.admit(handshake, (refusal) =>
      decide(
        refusal ?? (this.isRemoved(secret) ? secretNotProvenError(handshake.nodeId) : undefined),
      ),
    );
  }

  /** Whether the secret that a caller authenticated with is no longer accepted. */
  isRemoved(secret: Secret | undefined): boolean {
    return secret !== undefined && this.node.security.secrets?.current().includes(secret) !== true;
  }

  /** Registers the lane of an admitted peer. */
  addLane(lane: InboundLane): void {
    this.lanes.add(lane);
    this.#options.markAsPeer(lane.link);
    this.#options.onHandshake(lane.handshake.nodeId);
  }

  /**
   * Prepares the session of an admitted peer for frames: widens flow control, and exempts it from
   * the idle timeout.
   */
  keepSession(session: Http2Session): void {
    widenFlowControl(session, this.node.settings);
    this.node.sessions.exemptFromIdleTimeout(session);
  }

  /** Keeps a session until its last accepted gRPC stream ends, since no idle timeout closes it. */
  keepStream(session: Http2Session, stream: Duplex): void {
    const counts = this.#streamCounts;
    this.keepSession(session);
    counts.set(session, (counts.get(session) ?? 0) + 1);
    stream.on('close', () => {
      counts.set(session, (counts.get(session) ?? 0) - 1);
      if (!counts.get(session)) session.close();
    });
  }

  /** Ends a caller's connection, or only its stream if peers have streams on that connection. */
  disconnect(link: Link, stream?: Duplex): void {
    (this.#streamCounts.get(link) ? stream : link)?.destroy();
  }

  /** Passes a peer's frame on to the node. */
  deliver(handshake: Handshake, decoded: DecodedFrame, byteLength: number): void {
    if (this.#isClosed) return;
    const { nodeId: peer, lane } = handshake;
    const { context, counters, refusals } = this.node;
    const { frame, skippedCount, firstProblem } = decoded;
    counters.framesReceived += 1;
    counters.bytesReceived += byteLength;
    if (skippedCount > 0) {
      counters.itemsSkipped += skippedCount;
      refusals.reportOnce(`skipped ${peer} ${lane}`, (unreportedCount) =>
        context.observer({
          level: 'warn',
          name: 'frame-items-skipped',
          fields: { peer, lane, skippedCount, firstProblem, unreportedCount },
        }),
      );
    }
    context.receive(peer, lane, frame, handshake);
  }

  /** Notes that part of a frame has arrived: the link may be slow, but it is alive. */
  noteReceiving(link: Link, { nodeId: peer, lane }: Handshake): void {
    this.node.sessions.noteReceiving(link);
    this.node.context.receiving?.(peer, lane);
  }

  /** Counts and reports a refused caller. */
  countRefused(link: Link | undefined, peer: NodeId | undefined, error: KommanderError): void {
    if (isPostponed(error.code)) return;
    const { counters, refusals } = this.node;
    counters.peersRefused += 1;
    const endpoint = remoteEndpoint(link?.socket);
    refusals.report({ direction: 'inbound', peer: peer?.slice(0, 64), endpoint }, error);
  }

  /** Counts and reports a connection with malformed data. */
  countMalformed(peer: NodeId | undefined, message: string): void {
    const { context, counters, refusals } = this.node;
    counters.peersMalformed += 1;
    refusals.reportOnce(`malformed ${peer}`, (unreportedCount) =>
      context.observer({
        level: 'warn',
        name: 'peer-malformed',
        fields: { peer, message, unreportedCount },
      }),
    );
  }

  /**
   * Closes the session of a refused caller once the answer on `stream` is read, or after a timeout:
   * otherwise the caller could stay connected forever. A session with streams of peers stays.
   */
  closeAfter(stream: ServerHttp2Stream): void {
    const { session } = stream;
    if (session === undefined || session.destroyed) return;
    const { context, settings } = this.node;
    const deadline = context.clock.setTimer(settings.connectTimeoutMs, () =>
      this.disconnect(session, stream),
    );
    const isShared = Boolean(this.#streamCounts.get(session));
    (isShared || this.#closing.has(session) ? stream : session).on('close', () =>
      deadline.cancel(),
    );
    // The windows of such a session are wide, so what still arrives is discarded.
    if (isShared) return void stream.resume();
    stream.on('close', () => session.close());
    this.#closing.add(session);
  }

  /** Whether a session is being closed: its caller knows why, and gets no more answers. */
  isClosing(session: Http2Session | undefined): boolean {
    return session !== undefined && this.#closing.has(session);
  }

  /** Disconnects a caller that has timed out, and counts it. */
  drop(link: Link, stream: Duplex): void {
    if (link.destroyed || (stream.destroyed && this.#streamCounts.get(link))) return;
    this.node.counters.connectionsDropped += 1;
    this.disconnect(link, stream);
  }
}
