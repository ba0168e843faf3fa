// The network between simulated nodes. Real frames pass through the real codec, over connections
// that are made and lost as with TCP. Each link has its own faults: loss, duplicates, reordering,
// delay, low bandwidth, and silence in one direction. A frame in flight still arrives after its
// sender has died.
//
// No transport duplicates or reorders frames, but the Raft core must tolerate both. Only forwarded
// writes and calls are never duplicated. A link has several lanes (control, bulk and snapshot),
// none of which waits for another.

import { must } from '../../../base/assert.ts';
import { KommanderError } from '../../../base/errors.ts';
import type { Random } from '../../../base/random.ts';
import { protocolVersionMax } from '../../../base/release.ts';
import type { Clock } from '../../../ports/clock.ts';
import {
  type Endpoint,
  type Frame,
  type FrameItem,
  Lane,
  type NodeAnswer,
  type NodeId,
  type Transport,
  type TransportContext,
} from '../../../ports/transport.ts';
import { payloadBytesOf } from '../../../raft/types.ts';
import { FrameDecoder } from '../../../transport/frames/frame-decoder.ts';
import { type EncodedFrame, FrameEncoder } from '../../../transport/frames/frame-encoder.ts';
import {
  type Handshake,
  handshakeProblem,
  handshakeWith,
  isPostponed,
  reportRefusal,
} from '../../../transport/protocol/handshake.ts';
import { joined } from '../../snapshot-bytes.ts';
import type { Coverage } from '../plan/coverage.ts';
import { checksumPaddingOf } from './checksum-padding.ts';
import type { ProcessClock } from './process-clock.ts';

/** `silent`: frames vanish unnoticed. `cut`: the connection is reset, and cannot be made. */
export type LinkState = 'up' | 'silent' | 'cut';

/** How a link treats its frames. Chances are per ten thousand. */
export interface LinkQuality {
  readonly loss: number;
  readonly copies: number;
  readonly overtaking: number;
  /** Frames that take `spikeMs` more. */
  readonly spikes: number;
  readonly spikeMs: number;
  readonly delayMs: number;
  readonly jitterMs: number;
  readonly bytesPerMs: number;
}

/** A fault of one lane of a link. The other lanes do not notice it. */
export type LaneFault =
  /** Frames vanish, and the connection stays. */
  | { readonly kind: 'lost'; readonly lane: Lane }
  /**
   * A frame with entries blocks the bulk lane until the keep-alive closes the connection, as large
   * packets do where the MTU is wrong.
   */
  | { readonly kind: 'blocked' }
  /** A frame with entries takes this long on the bulk lane, and arrives in parts meanwhile. */
  | { readonly kind: 'narrow'; readonly frameMs: number; readonly partMs: number };

export const healthyLink: LinkQuality = {
  loss: 0,
  copies: 0,
  overtaking: 0,
  spikes: 0,
  spikeMs: 0,
  delayMs: 0.1,
  jitterMs: 0.5,
  bytesPerMs: 100_000,
};

export interface SimulatedNetwork {
  /** The transport of one process of a node. */
  transport(nodeId: NodeId, clock: ProcessClock): Transport;
  setLink(from: NodeId, to: NodeId, state: LinkState): void;
  setQuality(from: NodeId, to: NodeId, quality: LinkQuality): void;
  setLaneFault(from: NodeId, to: NodeId, fault: LaneFault): void;
  /** A process has ended. Its peers notice at once (`kill`) or after a timeout (`power`). */
  onProcessEnd(nodeId: NodeId, kind: 'kill' | 'power'): void;
  /** Everything works from now on, and all links are of this quality. */
  heal(quality: LinkQuality): void;
  /**
   * The network of a second cluster with the same endpoints.
   * @param isCrossed draws whether an attempt to reach an endpoint gets to the other cluster
   */
  addTwin(isCrossed: () => boolean): SimulatedNetwork;
}

export interface NetworkOptions {
  readonly time: Clock;
  readonly random: Random;
  readonly coverage: Coverage;
  /** The delay of a link's frames that is added to that of its quality. Default: none. */
  readonly distanceMsOf?: (link: string) => number;
  /** Called with every frame that a node sends, before anything else happens to it. */
  readonly onSend: (from: NodeId, to: NodeId, frame: Frame) => void;
  /** Called with every frame that arrives; only in recorded runs. */
  readonly onArrive: ((from: NodeId, to: NodeId, lane: Lane, frame: Frame) => void) | undefined;
}

interface Network extends NetworkOptions {
  readonly ports: Map<NodeId, Port>;
  readonly links: Map<string, NetworkLink>;
  /** The quality of links that were not given one of their own. */
  quality: LinkQuality;
  twin?: { readonly network: Network; readonly isCrossed: () => boolean };
}

interface NetworkLink {
  state: LinkState;
  quality: LinkQuality;
  readonly distanceMs: number;
  laneFault?: LaneFault;
  /** When the last byte that was sent has left. */
  freeAtMs: number;
}

/** The open transport of one process. */
interface Port {
  readonly nodeId: NodeId;
  readonly clock: ProcessClock;
  readonly context: TransportContext;
  readonly peers: Map<NodeId, Peer>;
  readonly encoder: FrameEncoder;
  readonly decoder: FrameDecoder;
  isOpen: boolean;
  /** Its gossip has said that its cluster has formed. */
  hasFormed?: boolean;
}

interface Peer {
  readonly nodeId: NodeId;
  readonly endpoint: Endpoint;
  connection: Connection | undefined;
  failures: number;
}

interface Connection {
  readonly from: Port;
  readonly to: Port;
  readonly handshake: Handshake;
  /** When the last frame of each lane is due. */
  readonly dueMs: Record<Lane, number>;
  bytesOnTheWay: number;
  /** The bulk lane carries nothing more. */
  isBlocked?: boolean;
  isBroken: boolean;
}

/** The time until a dead connection is noticed: three times the gRPC transport's `keepAliveMs`. */
const keepAliveMs = 3_000;
const askTimeoutMs = 2_000;
const reconnectMsMin = 10;
const reconnectMsMax = 320;
/** So long after the last fault, every dead connection has been noticed and made again. */
export const reconnectedMs: number = keepAliveMs + 2 * reconnectMsMax;
const outboxBytesMax = 33_554_432;
const frameBytesMax = 4_456_448;
const perTenThousand = 10_000;

export function simulatedNetwork(options: NetworkOptions): SimulatedNetwork {
  return controlsOf(newNetwork(options));
}

function newNetwork(options: NetworkOptions): Network {
  return { ...options, ports: new Map(), links: new Map(), quality: healthyLink };
}

function controlsOf(network: Network): SimulatedNetwork {
  return {
    addTwin(isCrossed) {
      const other = newNetwork({ ...network, onSend: () => {}, onArrive: undefined });
      network.twin = { network: other, isCrossed };
      other.twin = { network, isCrossed };
      return controlsOf(other);
    },
    transport: (nodeId, clock) => transportOf(network, nodeId, clock),
    setLink(from, to, state) {
      linkOf(network, from, to).state = state;
      disturbConnections(network, from, to, state);
    },
    setQuality(from, to, quality) {
      linkOf(network, from, to).quality = quality;
    },
    setLaneFault(from, to, fault) {
      linkOf(network, from, to).laneFault = fault;
    },
    onProcessEnd(nodeId, kind) {
      const port = network.ports.get(nodeId);
      if (port === undefined) return;
      port.isOpen = false;
      network.ports.delete(nodeId);
      for (const peer of connectionsTo(network, port)) {
        breakLater(network, peer, kind === 'kill' ? network.random.unit() * 2 : keepAliveMs);
      }
    },
    heal(quality) {
      // A blocked lane would stay blocked, and the frames that wait on a narrow one would keep it
      // slow, so their connections end.
      for (const { nodeId, peers } of network.ports.values()) {
        for (const { connection, nodeId: to } of peers.values()) {
          const isNarrow = network.links.get(`${nodeId}>${to}`)?.laneFault?.kind === 'narrow';
          if (connection && (isNarrow || connection.isBlocked))
            breakConnection(network, connection);
        }
      }
      network.quality = quality;
      network.links.clear();
    },
  };
}

function linkOf(network: Network, from: NodeId, to: NodeId): NetworkLink {
  const key = `${from}>${to}`;
  let link = network.links.get(key);
  if (link === undefined) {
    const distanceMs = network.distanceMsOf?.(key) ?? 0;
    link = { state: 'up', quality: network.quality, distanceMs, freeAtMs: 0 };
    network.links.set(key, link);
  }
  return link;
}

function transportOf(network: Network, nodeId: NodeId, clock: ProcessClock): Transport {
  let port: Port | undefined;
  return {
    frameBytesMax,
    async open(context) {
      port = {
        nodeId,
        clock,
        context,
        peers: new Map(),
        encoder: new FrameEncoder({
          frameBytesMax,
          frameBytesTarget: frameBytesMax,
          headroomBytes: 0,
        }),
        decoder: new FrameDecoder(),
        // A start that waits for a real turn of the event loop goes on after its process has died.
        isOpen: !clock.isDead,
      };
      if (port.isOpen) network.ports.set(nodeId, port);
      return context.listen;
    },
    setPeer(peerId, endpoint) {
      const opened = must(port, 'peers are set after the transport was opened');
      const former = opened.peers.get(peerId);
      if (!opened.isOpen || former?.endpoint === endpoint) return;
      opened.peers.delete(peerId);
      if (former?.connection !== undefined) {
        former.connection.isBroken = true;
        clock.defer(() => opened.context.reachable(peerId, false));
      }
      if (endpoint === undefined) return;
      const peer: Peer = { nodeId: peerId, endpoint, connection: undefined, failures: 0 };
      opened.peers.set(peerId, peer);
      connectSoon(network, opened, peer);
    },
    send(peerId, lane, frame) {
      if (port?.isOpen !== true) return false;
      network.onSend(nodeId, peerId, frame);
      port.hasFormed ||= frame.items.some((item) => item.kind === 'genesis' && item.complete);
      const connection = port.peers.get(peerId)?.connection;
      if (connection === undefined || connection.bytesOnTheWay > outboxBytesMax) return false;
      if (!passesLaneFault(network, connection, lane, frame)) return true;
      const { frames, oversizedCount } = port.encoder.encode(frame);
      const paddingBytes = checksumPaddingOf(frame.items) / frames.length;
      for (const encoded of frames) dispatch(network, connection, { lane, encoded, paddingBytes });
      return oversizedCount === 0;
    },
    ask: (endpoint, request) =>
      ask(network, must(port, 'a transport is opened before it asks'), endpoint, request),
    async close() {
      if (port?.isOpen !== true) return;
      port.isOpen = false;
      if (network.ports.get(nodeId) === port) network.ports.delete(nodeId);
      for (const connection of connectionsTo(network, port)) breakLater(network, connection, 0.5);
    },
  };
}

function portAt({ ports }: Network, endpoint: Endpoint): Port | undefined {
  return [...ports.values()].find(({ context }) => context.listen === endpoint);
}

/** An empty node cannot tell its cluster from a twin, so only formed ones meet. */
function reachedPort(network: Network, from: Port, endpoint: Endpoint): Port | undefined {
  const { twin } = network;
  const stranger = twin && from.hasFormed ? portAt(twin.network, endpoint) : undefined;
  if (!stranger?.hasFormed || !twin?.isCrossed()) return portAt(network, endpoint);
  network.coverage.twinReached += 1;
  return stranger;
}

/** The request and its answer may each be lost, or arrive after the caller has given up. */
function ask(
  network: Network,
  port: Port,
  endpoint: Endpoint,
  request: Uint8Array,
): Promise<NodeAnswer> {
  return new Promise((resolve, reject) => {
    const target = port.isOpen ? reachedPort(network, port, endpoint) : undefined;
    const isReset =
      target === undefined || linkOf(network, port.nodeId, target.nodeId).state === 'cut';
    const deadline = port.clock.setTimer(isReset ? 1 : askTimeoutMs, () => {
      if (!isReset) network.coverage.questionLost += 1;
      const details = { endpoint };
      reject(
        new KommanderError(`${endpoint} does not answer`, { code: 'TRANSPORT_FAILED', details }),
      );
    });
    if (isReset) return;
    const reply = (answer: Promise<NodeAnswer>): void =>
      sendDirect(network, { from: target, to: port }, () => {
        deadline.cancel();
        resolve(answer);
      });
    sendDirect(network, { from: port, to: target }, () => {
      const answer = target.context
        .answer?.(port.nodeId, request)
        .then((bytes) => ({ nodeId: target.nodeId, bytes }));
      if (answer !== undefined) void Promise.allSettled([answer]).then(() => reply(answer));
    });
  });
}

function sendDirect(
  network: Network,
  { from, to }: Pick<Connection, 'from' | 'to'>,
  arrive: () => void,
): void {
  const { random, time } = network;
  const { state, quality } = linkOf(network, from.nodeId, to.nodeId);
  if (!from.isOpen || state !== 'up' || happens(random, quality.loss)) return;
  const spreadMs = quality.jitterMs + (happens(random, quality.spikes) ? quality.spikeMs : 0);
  time.setTimer(quality.delayMs + random.unit() * spreadMs, () =>
    to.clock.input(() => {
      if (to.isOpen) arrive();
    }),
  );
}

function* connectionsTo(network: Network, port: Port): Generator<Connection> {
  for (const other of network.ports.values()) {
    for (const { connection } of other.peers.values()) {
      if (connection?.to === port) yield connection;
    }
  }
}

function connectSoon(network: Network, port: Port, peer: Peer): void {
  const { random } = network;
  const backoffMs = Math.min(reconnectMsMin * 2 ** peer.failures, reconnectMsMax);
  const delayMs = 0.5 + random.unit() * backoffMs;
  port.clock.setTimer(delayMs, () => {
    if (!port.isOpen || peer.connection !== undefined || port.peers.get(peer.nodeId) !== peer)
      return;
    const target = reachedPort(network, port, peer.endpoint);
    const { identity, _directories } = port.context;
    const handshake = handshakeWith(peer.nodeId, Lane.control, identity, _directories);
    const isOpen =
      target !== undefined &&
      !target.clock.isPaused &&
      linkOf(network, port.nodeId, peer.nodeId).state === 'up' &&
      linkOf(network, peer.nodeId, port.nodeId).state === 'up';
    if (!isOpen || isRefused(port, peer, target, handshake)) {
      peer.failures += 1;
      connectSoon(network, port, peer);
      return;
    }
    peer.failures = 0;
    peer.connection = {
      from: port,
      to: target,
      handshake,
      dueMs: { control: 0, bulk: 0, snapshot: 0 },
      bytesOnTheWay: 0,
      isBroken: false,
    };
    // The address does not stay with the other cluster.
    if (network.ports.get(peer.nodeId) !== target)
      breakLater(network, peer.connection, random.unit() * keepAliveMs);
    port.context.reachable(peer.nodeId, true);
  });
}

function isRefused(port: Port, peer: Peer, { context }: Port, handshake: Handshake): boolean {
  const error = handshakeProblem(
    context.identity,
    handshake,
    protocolVersionMax,
    context._directories,
  );
  if (error === undefined) return false;
  if (isPostponed(error.code)) return true;
  const { endpoint } = peer;
  reportRefusal(
    port.context.observer,
    { direction: 'outbound', peer: peer.nodeId, endpoint },
    error,
  );
  return true;
}

/** Breaks the connections over a link: at once if it is cut, after the keep-alive if silent. */
function disturbConnections(network: Network, a: NodeId, b: NodeId, state: LinkState): void {
  if (state === 'up') return;
  const connectionOf = (from: NodeId, to: NodeId) =>
    network.ports.get(from)?.peers.get(to)?.connection;
  for (const connection of [connectionOf(a, b), connectionOf(b, a)]) {
    if (connection === undefined) continue;
    if (state === 'cut') {
      breakConnection(network, connection);
      continue;
    }
    network.time.setTimer(keepAliveMs, () => {
      // A PING or its answer had to cross the silent direction.
      const isSilent =
        linkOf(network, a, b).state === 'silent' || linkOf(network, b, a).state === 'silent';
      if (isSilent) breakConnection(network, connection);
    });
  }
}

function breakLater(network: Network, connection: Connection, delayMs: number): void {
  network.time.setTimer(delayMs, () => breakConnection(network, connection));
}

function breakConnection(network: Network, connection: Connection): void {
  if (connection.isBroken) return;
  connection.isBroken = true;
  const { from, to } = connection;
  const peer = from.peers.get(to.nodeId);
  if (peer?.connection === connection) peer.connection = undefined;
  from.clock.input(() => {
    if (!from.isOpen || peer === undefined) return;
    from.context.reachable(to.nodeId, false);
    connectSoon(network, from, peer);
  });
}

function happens(random: Random, chance: number): boolean {
  return chance > 0 && random.below(perTenThousand) < chance;
}

/** Applies the link's `LaneFault` to a frame. @returns false if the frame is lost */
function passesLaneFault(
  network: Network,
  connection: Connection,
  lane: Lane,
  { items }: Frame,
): boolean {
  const { from, to, dueMs } = connection;
  if (connection.isBlocked && lane === Lane.bulk) return false;
  const fault = linkOf(network, from.nodeId, to.nodeId).laneFault;
  if (fault === undefined) return true;
  if (fault.kind === 'lost') return fault.lane !== lane;
  if (!items.some(hasPayload)) return true;
  if (fault.kind === 'blocked') {
    connection.isBlocked = true;
    breakLater(network, connection, keepAliveMs);
    return false;
  }
  const nowMs = network.time.monotonicMs();
  const startMs = Math.max(nowMs, dueMs.bulk);
  dueMs.bulk = startMs + fault.frameMs;
  for (let atMs = startMs; atMs < dueMs.bulk; atMs += fault.partMs)
    network.time.setTimer(atMs - nowMs, () => {
      if (connection.isBroken || !to.isOpen) return;
      to.clock.input(() => to.context.receiving?.(from.nodeId, lane));
    });
  return true;
}

/** The empty entry of a new leader does not count. */
function hasPayload(item: FrameItem): boolean {
  if (item.kind !== 'raft' || item.message.type !== 'appendEntries') return false;
  return payloadBytesOf(item.message.entries) > 0;
}

function dispatch(
  network: Network,
  connection: Connection,
  sent: { readonly lane: Lane; readonly encoded: EncodedFrame; readonly paddingBytes: number },
): void {
  const { lane, encoded, paddingBytes } = sent;
  const { random, time, coverage } = network;
  const { from, to } = connection;
  const link = linkOf(network, from.nodeId, to.nodeId);
  const { quality } = link;
  if (link.state !== 'up' || happens(random, quality.loss)) return;
  const now = time.monotonicMs();
  link.freeAtMs =
    Math.max(link.freeAtMs, now) + (encoded.byteLength + paddingBytes) / quality.bytesPerMs;
  if (link.freeAtMs - now > keepAliveMs) {
    // The queue delays the PING beyond its timeout, so the connection is closed and its queue is
    // lost.
    link.freeAtMs = now;
    breakLater(network, connection, 0);
    return;
  }
  let dueMs = link.freeAtMs + link.distanceMs + quality.delayMs + random.unit() * quality.jitterMs;
  if (happens(random, quality.spikes)) dueMs += random.unit() * quality.spikeMs;
  if (happens(random, quality.overtaking)) {
    // This frame takes another route, so later frames may overtake it.
    dueMs += random.unit() * 20 * (quality.delayMs + quality.jitterMs);
    coverage.messageReordered += 1;
  } else {
    dueMs = Math.max(dueMs, connection.dueMs[lane]);
    connection.dueMs[lane] = dueMs;
  }
  const bytes = joined(encoded.chunks);
  connection.bytesOnTheWay += bytes.byteLength;
  time.setTimer(dueMs - now, () => {
    connection.bytesOnTheWay -= bytes.byteLength;
    deliver(network, connection, { lane, bytes, isCopy: false });
  });
  if (!happens(random, quality.copies)) return;
  time.setTimer(dueMs - now + random.unit() * 50, () =>
    deliver(network, connection, { lane, bytes: bytes.slice(), isCopy: true }),
  );
}

function deliver(
  network: Network,
  connection: Connection,
  arrival: { readonly lane: Lane; readonly bytes: Uint8Array; readonly isCopy: boolean },
): void {
  const { from, to } = connection;
  if (connection.isBroken || !to.isOpen) return;
  if (linkOf(network, from.nodeId, to.nodeId).state !== 'up') return;
  to.clock.input(() => {
    if (!to.isOpen) return;
    const { lane, bytes, isCopy } = arrival;
    const { frame, skippedCount, firstProblem } = to.decoder.decode(bytes);
    // Fail loudly: Raft would resend a skipped item, and so hide the sender's bug.
    if (skippedCount > 0) throw new Error(`${from.nodeId} sent a malformed item: ${firstProblem}`);
    const deliveredFrame = isCopy ? repeatablePart(frame) : frame;
    if (from.clock.isDead) network.coverage.messageFromThePast += 1;
    if (isCopy) network.coverage.messageDuplicated += 1;
    network.onArrive?.(from.nodeId, to.nodeId, lane, deliveredFrame);
    to.context.receive(from.nodeId, lane, deliveredFrame, connection.handshake);
  });
}

/**
 * A `Transport` delivers frames at most once, but only forwarded writes and calls rely on that. So
 * a duplicate frame leaves them out.
 */
function repeatablePart(frame: Frame): Frame {
  return {
    ...frame,
    items: frame.items.filter(({ kind }) => kind !== 'propose' && kind !== 'call'),
  };
}
