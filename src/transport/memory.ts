// A network inside one process, for tests: transports of the same `memoryNetwork` connect by
// endpoint. Delivery is asynchronous and in order per lane (traffic class); links can be cut or
// made lossy in one or both directions. By default frames (batches of messages) are encoded and
// decoded, so that tests notice what the wire format does not carry.

import { assert } from '../base/assert.ts';
import { adapterReused, isKommanderError, KommanderError } from '../base/errors.ts';
import { protocolVersionMax } from '../base/release.ts';
import { knownOptions } from '../ports/known-options.ts';
import {
  type Endpoint,
  type Frame,
  Lane,
  type NodeId,
  noClusterId,
  type Transport,
  type TransportContext,
} from '../ports/transport.ts';
import {
  answerOf,
  noAnswerError,
  PendingRequests,
  type Settle,
  transportClosedError,
} from './direct/pending-requests.ts';
import { FrameDecoder } from './frames/frame-decoder.ts';
import { type EncodedFrame, FrameEncoder } from './frames/frame-encoder.ts';
import { cannotListen } from './protocol/errors.ts';
import {
  copiedNodeError,
  type Handshake,
  handshakeProblem,
  handshakeWith,
  reportRefusal,
} from './protocol/handshake.ts';

/**
 * Milliseconds in which a direct request has to be answered, on the clock of the node that asks.
 */
const requestTimeoutMs = 500;

/** Whether a `memoryNetwork` encodes its frames, and how many it holds. */
export interface MemoryNetworkOptions {
  /** Encode and decode frames (default true). Otherwise they arrive by reference. */
  readonly encode?: boolean;
  /** Frames in flight per peer and lane, 1 … 2^31 - 1 (default 4_096). */
  readonly outboxFramesMax?: number;
  /** Bytes in flight per peer and lane (default 64 MiB). Counted only when frames are encoded. */
  readonly outboxBytesMax?: number;
  /** Bytes of one encoded item (default 20 MiB, so that any valid entry fits). */
  readonly frameBytesMax?: number;
}

/**
 * `up`: frames arrive. `drop`: frames are lost, and the sender does not notice. `cut`: there is no
 * connection, and the sender knows it.
 */
export type MemoryLinkState = 'up' | 'drop' | 'cut';

/** A frame in flight, as a filter sees it. */
export interface MemoryDelivery {
  readonly from: NodeId;
  readonly to: NodeId;
  readonly lane: Lane;
  readonly frame: Frame;
}

/** A network inside one process, whose links a test can cut and heal. */
export interface MemoryNetwork {
  /** A transport of this network, connected once it is open. */
  readonly transport: () => Transport;
  /** Sets the state of the link `from` → `to`, but not of the opposite direction. */
  setLink(from: NodeId, to: NodeId, state: MemoryLinkState): void;
  /** Sets both directions of the links between `node` and every other node. */
  setNode(node: NodeId, state: MemoryLinkState): void;
  /** All links are up again. */
  heal(): void;
  /**
   * Drops frames for which `predicate` returns true when they are delivered; undefined drops none.
   */
  dropWhen(predicate: ((delivery: MemoryDelivery) => boolean) | undefined): void;
  /** Frames lost so far: on links, by the filter, or because a send queue was full. */
  readonly droppedCount: number;
}

/** Makes a network without transports. */
export function memoryNetwork(options: MemoryNetworkOptions = {}): MemoryNetwork {
  const network: Network = {
    limits: {
      encode: options.encode ?? true,
      outboxFramesMax: checkedPositive(options.outboxFramesMax ?? 4_096, 'outboxFramesMax'),
      outboxBytesMax: checkedPositive(options.outboxBytesMax ?? 67_108_864, 'outboxBytesMax'),
      frameBytesMax: checkedPositive(options.frameBytesMax ?? 20_971_520, 'frameBytesMax'),
    },
    members: new Map(),
    links: new Map(),
    nodes: new Map(),
    predicate: undefined,
    droppedCount: 0,
    portNext: 1,
  };
  knownOptions('memoryNetwork', options, Object.keys(network.limits));
  return {
    transport(given?: unknown) {
      knownOptions('memoryNetwork().transport', given, []);
      return memoryTransport(network);
    },
    setLink(from, to, state) {
      network.links.set(linkKey(from, to), state);
      connectAll(network);
    },
    setNode(node, state) {
      network.nodes.set(node, state);
      connectAll(network);
    },
    heal() {
      network.links.clear();
      network.nodes.clear();
      connectAll(network);
    },
    dropWhen(predicate) {
      network.predicate = predicate;
    },
    get droppedCount() {
      return network.droppedCount;
    },
  };
}

interface Network {
  readonly limits: Required<MemoryNetworkOptions>;
  /** Open transports by the endpoint at which they listen. */
  readonly members: Map<Endpoint, Member>;
  /** States that were set for single links. The worst of link, sender and receiver counts. */
  readonly links: Map<string, MemoryLinkState>;
  readonly nodes: Map<NodeId, MemoryLinkState>;
  predicate: ((delivery: MemoryDelivery) => boolean) | undefined;
  droppedCount: number;
  /** The port for the next transport that asks for port 0. */
  portNext: number;
}

/** An open transport. */
interface Member {
  readonly network: Network;
  readonly context: TransportContext;
  readonly endpoint: Endpoint;
  readonly peers: Map<NodeId, Peer>;
  readonly encoder: FrameEncoder;
  readonly decoder: FrameDecoder;
  readonly requests: PendingRequests;
  /**
   * Other nodes tried to connect before this node had joined a cluster. They retry when this node
   * sets its first peer.
   */
  isAwaited: boolean;
  isOpen: boolean;
}

interface Peer {
  readonly nodeId: NodeId;
  readonly endpoint: Endpoint;
  /** Undefined while disconnected. Frames of an earlier connection are lost. */
  connection: Connection | undefined;
}

interface Connection {
  readonly target: Member;
  readonly handshake: Handshake;
  readonly queues: Readonly<Record<Lane, SendQueue>>;
  /** A delivery is scheduled. */
  isDue: boolean;
}

interface SendQueue {
  frames: Queued[];
  bytes: number;
}

interface Queued {
  readonly encoded: EncodedFrame | undefined;
  readonly frame: Frame;
  readonly bytes: number;
}

function memoryTransport(network: Network): Transport {
  let member: Member | undefined;
  let isClosed = false;
  return {
    frameBytesMax: network.limits.frameBytesMax,
    async open(context) {
      if (member !== undefined) throw adapterReused('transport');
      if (isClosed) throw cannotListen(context.listen, 'the transport is closed');
      member = openMember(network, context);
      connectAll(network);
      return member.endpoint;
    },
    setPeer(peer, endpoint) {
      assert(isClosed || member !== undefined, 'peers are set after the transport was opened');
      if (member?.isOpen === true) setPeer(member, peer, endpoint);
    },
    send: (peer, lane, frame) => member?.isOpen === true && trySend(member, { peer, lane, frame }),
    async ask(endpoint, request) {
      const asker = member;
      if (asker === undefined) throw transportClosedError(endpoint);
      return await asker.requests.ask(endpoint, request, (settle) =>
        sendRequest(asker, { endpoint, request: new Uint8Array(request) }, settle),
      );
    },
    async close() {
      isClosed = true;
      if (member?.isOpen !== true) return;
      member.isOpen = false;
      network.members.delete(member.endpoint);
      member.peers.clear();
      member.requests.close();
      connectAll(network);
    },
  };
}

function openMember(network: Network, context: TransportContext): Member {
  const endpoint = context.listen.endsWith(':0')
    ? `${context.listen.slice(0, -2)}:${network.portNext++}`
    : context.listen;
  if (network.members.has(endpoint)) throw cannotListen(endpoint, 'the endpoint is taken');
  const { frameBytesMax } = network.limits;
  const member: Member = {
    network,
    context,
    endpoint,
    peers: new Map(),
    encoder: new FrameEncoder({ frameBytesMax, frameBytesTarget: frameBytesMax, headroomBytes: 0 }),
    decoder: new FrameDecoder(),
    requests: new PendingRequests(context.clock, requestTimeoutMs),
    isAwaited: false,
    isOpen: true,
  };
  network.members.set(endpoint, member);
  return member;
}

function setPeer(member: Member, nodeId: NodeId, endpoint: Endpoint | undefined): void {
  const present = member.peers.get(nodeId);
  if (present !== undefined && present.endpoint === endpoint) return;
  if (present !== undefined) {
    disconnect(member, present);
    member.peers.delete(nodeId);
  }
  if (endpoint === undefined) return;
  const peer: Peer = { nodeId, endpoint, connection: undefined };
  member.peers.set(nodeId, peer);
  if (!member.isAwaited) return connect(member, peer);
  member.isAwaited = false;
  connectAll(member.network);
}

/** If the request or its answer is lost, the asking node waits until its time limit. */
function sendRequest(
  asker: Member,
  { endpoint, request }: { readonly endpoint: Endpoint; readonly request: Uint8Array },
  settle: Settle,
): void {
  const { clock, identity } = asker.context;
  const target = asker.network.members.get(endpoint);
  if (target === undefined || stateBetween(asker, target) === 'cut') {
    const reason = target === undefined ? 'nothing listens there' : 'the link is cut';
    return clock.defer(() => settle(noAnswerError(endpoint, reason)));
  }
  const { nodeId } = target.context.identity;
  const reply = (outcome: Uint8Array | KommanderError): void => {
    if (!target.isOpen || !asker.isOpen) return;
    const answer = isKommanderError(outcome) ? outcome : { nodeId, bytes: new Uint8Array(outcome) };
    clock.defer(() => {
      if (stateBetween(target, asker) === 'up') settle(answer);
    });
  };
  target.context.clock.defer(() => {
    if (target.isOpen && stateBetween(asker, target) === 'up')
      void answerOf(target.context, identity.nodeId, request).then(reply);
  });
}

/** A node always reaches itself. */
function stateBetween(from: Member, to: Member): MemoryLinkState {
  if (from === to) return 'up';
  return linkState(from.network, from.context.identity.nodeId, to.context.identity.nodeId);
}

/** Connects and disconnects according to which transports are open and which links are up. */
function connectAll(network: Network): void {
  for (const member of network.members.values())
    for (const peer of member.peers.values()) connect(member, peer);
}

function connect(member: Member, peer: Peer): void {
  const { network, context } = member;
  const target = network.members.get(peer.endpoint);
  const isCut = linkState(network, context.identity.nodeId, peer.nodeId) === 'cut';
  const reachableTarget = target === undefined || isCut ? undefined : target;
  if (peer.connection?.target === reachableTarget) return;
  disconnect(member, peer);
  if (reachableTarget?.context.identity.clusterId === noClusterId) {
    reachableTarget.isAwaited = true;
    return;
  }
  if (reachableTarget === undefined) return;
  const handshake = handshakeWith(
    peer.nodeId,
    Lane.control,
    context.identity,
    context._directories,
  );
  const error = admit(reachableTarget, handshake);
  if (error !== undefined) return refuse(member, peer, reachableTarget, error);
  const queues = { control: emptyQueue(), bulk: emptyQueue(), snapshot: emptyQueue() };
  peer.connection = { target: reachableTarget, handshake, queues, isDue: false };
  reportReachable(member, peer, true);
}

function disconnect(member: Member, peer: Peer): void {
  if (peer.connection === undefined) return;
  for (const queue of Object.values(peer.connection.queues)) {
    member.network.droppedCount += queue.frames.length;
    queue.frames = [];
  }
  peer.connection = undefined;
  reportReachable(member, peer, false);
}

function refuse(member: Member, peer: Peer, target: Member, error: KommanderError): void {
  const { endpoint } = peer;
  reportRefusal(
    target.context.observer,
    { direction: 'inbound', peer: member.context.identity.nodeId, endpoint: member.endpoint },
    error,
  );
  reportRefusal(
    member.context.observer,
    { direction: 'outbound', peer: peer.nodeId, endpoint },
    error,
  );
  member.context.clock.defer(() => {
    if (member.isOpen) member.context.refused(peer.nodeId, error);
  });
}

/** Makes room for a caller at `target`, or returns why it is refused. */
function admit(target: Member, handshake: Handshake): KommanderError | undefined {
  const { identity, _directories: checks } = target.context;
  const problem = handshakeProblem(identity, handshake, protocolVersionMax, checks);
  if (problem !== undefined) return problem;
  for (const other of target.network.members.values()) {
    const peer = other.peers.get(identity.nodeId);
    if (other.context.identity.nodeId !== handshake.nodeId || peer?.connection?.target !== target)
      continue;
    const rival = peer.connection.handshake;
    if (!checks?.displaces(handshake, rival)) return copiedNodeError(handshake, rival);
    disconnect(other, peer);
  }
  return undefined;
}

function reportReachable(member: Member, peer: Peer, isReachable: boolean): void {
  const { context } = member;
  context.clock.defer(() => {
    if (member.isOpen) context.reachable(peer.nodeId, isReachable);
  });
}

function trySend(
  member: Member,
  sent: { readonly peer: NodeId; readonly lane: Lane; readonly frame: Frame },
): boolean {
  const { network } = member;
  const peer = member.peers.get(sent.peer);
  if (peer?.connection === undefined) return false;
  const queue = peer.connection.queues[sent.lane];
  const { queued, isComplete } = queuedFrames(member, sent.frame);
  let bytes = queue.bytes;
  for (const one of queued) bytes += one.bytes;
  const { outboxFramesMax, outboxBytesMax } = network.limits;
  if (queue.frames.length + queued.length > outboxFramesMax || bytes > outboxBytesMax) {
    network.droppedCount += 1;
    return false;
  }
  queue.frames.push(...queued);
  queue.bytes = bytes;
  if (!peer.connection.isDue) deferDelivery(member, peer, peer.connection);
  return isComplete;
}

function queuedFrames(
  member: Member,
  frame: Frame,
): { readonly queued: readonly Queued[]; readonly isComplete: boolean } {
  if (!member.network.limits.encode)
    return { queued: [{ encoded: undefined, frame, bytes: 0 }], isComplete: true };
  const { frames, oversizedCount } = member.encoder.encode(frame);
  if (oversizedCount > 0) {
    member.context.observer({
      level: 'error',
      name: 'frame-item-too-large',
      fields: { oversizedCount, frameBytesMax: member.network.limits.frameBytesMax },
    });
  }
  const queued = frames.map((encoded) => ({ encoded, frame, bytes: encoded.byteLength }));
  return { queued, isComplete: oversizedCount === 0 };
}

function deferDelivery(member: Member, peer: Peer, connection: Connection): void {
  connection.isDue = true;
  connection.target.context.clock.defer(() => {
    connection.isDue = false;
    // The control lane comes first: it never waits for another one.
    for (const lane of Object.values(Lane)) deliverLane(member, { peer, connection, lane });
  });
}

interface Delivery {
  readonly peer: Peer;
  readonly connection: Connection;
  readonly lane: Lane;
}

function deliverLane(member: Member, delivery: Delivery): void {
  const queue = delivery.connection.queues[delivery.lane];
  const { frames } = queue;
  queue.frames = [];
  queue.bytes = 0;
  for (const queued of frames) deliver(member, delivery, queued);
}

function deliver(member: Member, delivery: Delivery, queued: Queued): void {
  const { network } = member;
  const { peer, connection, lane } = delivery;
  const from = member.context.identity.nodeId;
  // The previous frame may have closed the connection. What a closed sender still had in flight
  // arrives, as long as the receiver is open.
  const isOver = peer.connection !== connection || !connection.target.isOpen;
  if (isOver || linkState(network, from, peer.nodeId) === 'drop') {
    network.droppedCount += 1;
    return;
  }
  const frame =
    queued.encoded === undefined ? queued.frame : decode(connection.target, queued.encoded);
  if (network.predicate?.({ from, to: peer.nodeId, lane, frame }) === true) {
    network.droppedCount += 1;
    return;
  }
  connection.target.context.receive(from, lane, frame, connection.handshake);
}

/** The receiver gets its own buffers, as on a real network. */
function decode(target: Member, encoded: EncodedFrame): Frame {
  const bytes = new Uint8Array(encoded.byteLength);
  let at = 0;
  for (const chunk of encoded.chunks) {
    bytes.set(chunk, at);
    at += chunk.byteLength;
  }
  const { frame, skippedCount, firstProblem } = target.decoder.decode(bytes);
  if (skippedCount > 0) {
    target.context.observer({
      level: 'warn',
      name: 'frame-items-skipped',
      fields: { skippedCount, firstProblem },
    });
  }
  return frame;
}

function linkState(network: Network, from: NodeId, to: NodeId): MemoryLinkState {
  const states = [
    network.links.get(linkKey(from, to)),
    network.nodes.get(from),
    network.nodes.get(to),
  ];
  if (states.includes('cut')) return 'cut';
  return states.includes('drop') ? 'drop' : 'up';
}

function linkKey(from: NodeId, to: NodeId): string {
  return `${from}>${to}`;
}

function emptyQueue(): SendQueue {
  return { frames: [], bytes: 0 };
}

function checkedPositive(value: number, option: string): number {
  if (Number.isSafeInteger(value) && value >= 1) return value;
  throw new KommanderError(`${option} is ${value}; give a whole number of at least 1`, {
    code: 'INVALID_OPTION',
    details: { option },
  });
}
