// Plays a recorded session to a node of the present build: it takes the place of the recorded
// member, and its peers say byte for byte what they said then. Nothing is timed: its clock stands
// still, and a step of the record waits until the node has said what the recorded member had said
// by then.

import { strict as assert } from 'node:assert';
import { once } from 'node:events';
import {
  type ClientHttp2Session,
  type ClientHttp2Stream,
  connect,
  createServer,
  type ServerHttp2Stream,
} from 'node:http2';
import type { AddressInfo } from 'node:net';
import { isDeepStrictEqual } from 'node:util';
import { must } from '../../src/base/assert.ts';
import { genesisState } from '../../src/cluster/system-state.ts';
import { staticDiscovery } from '../../src/discovery/static.ts';
import { type KommanderNode, openNode } from '../../src/index.ts';
import { partitionWrite } from '../../src/node/replica/storage/queue.ts';
import { encodeGenesis, newGenesis } from '../../src/node/shared/formats/genesis-record.ts';
import { metaKeys } from '../../src/node/shared/formats/meta.ts';
import type { Clock } from '../../src/ports/clock.ts';
import type { ObservedEvent } from '../../src/ports/observer.ts';
import type { FrameItem, NodeId, Transport } from '../../src/ports/transport.ts';
import type { Wal } from '../../src/ports/wal.ts';
import { emptyConfState, emptyHardState } from '../../src/raft/types.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { FrameDecoder } from '../../src/transport/frames/frame-decoder.ts';
import { grpcTransport, type NetworkTransport } from '../../src/transport/grpc.ts';
import { MessageSplitter, prefixBytes } from '../../src/transport/stream/grpc-framing.ts';
import { memoryWal } from '../../src/wal/memory.ts';
import { type Journal, journal } from './journal.ts';
import {
  callMember,
  endOf,
  greetingOf,
  type RecordedEnd,
  type RecordedStep,
  shownItems,
} from './session-record.ts';
import { until } from './until.ts';

/** What the present build did with the session. */
export interface ReplayedSession {
  readonly end: RecordedEnd;
  /** Every frame that it sent, as bytes. */
  readonly sent: readonly Uint8Array[];
  /** The greetings of its streams. */
  readonly greetings: readonly Readonly<Record<string, string>>[];
  readonly observed: readonly ObservedEvent[];
  readonly stats: ReturnType<NetworkTransport['stats']>;
}

type Step<Key extends string> = Extract<RecordedStep, { readonly [Name in Key]: unknown }>;

/** Plays all steps. `nodeId` is the recorded member. */
export async function replaySession(
  steps: readonly RecordedStep[],
  nodeId: NodeId,
): Promise<ReplayedSession> {
  const replay = new Replay(steps, nodeId);
  try {
    return await replay.run();
  } finally {
    await replay.close();
  }
}

class Replay {
  readonly #steps: readonly RecordedStep[];
  readonly #nodeId: NodeId;
  readonly #clock: Clock & { kill(): void };
  readonly #machine: Journal = journal();
  readonly #transport: NetworkTransport = grpcTransport({ backoffMsMin: 5, backoffMsMax: 20 });
  readonly #observed: ObservedEvent[] = [];
  readonly #peers: Map<NodeId, PlayedPeer> = new Map();
  /** Streams of peers to the node, by their number in the record. */
  readonly #streams: Map<number, PlayedStream> = new Map();
  /** Whom a recorded stream of the member went to, and in which lane. */
  readonly #own: Map<number, Step<'greeting'>> = new Map();
  readonly #calls: Promise<void>[] = [];
  #framesPlayed = 0;

  constructor(steps: readonly RecordedStep[], nodeId: NodeId) {
    this.#steps = steps;
    this.#nodeId = nodeId;
    const [opened] = steps;
    assert(opened !== undefined && 'wallMs' in opened, 'a record begins with its time');
    this.#clock = standingClock(opened.wallMs);
  }

  async run(): Promise<ReplayedSession> {
    const greetings = this.#steps.filter((step) => 'greeting' in step);
    for (const peer of new Set(greetings.map(({ from }) => from))) {
      if (peer !== this.#nodeId) this.#peers.set(peer, await openPeer(this.#acceptanceOf(peer)));
    }
    const node = await this.#open();
    for (const [position, step] of this.#steps.entries()) {
      try {
        await this.#play(node, step);
      } catch (error) {
        throw new Error(`step ${position + 1}: ${JSON.stringify(step).slice(0, 600)}`, {
          cause: error,
        });
      }
    }
    await Promise.all(this.#calls);
    const peers = [...this.#peers.values()];
    return {
      end: endOf(node, this.#machine),
      sent: peers.flatMap(({ frames }) => frames),
      greetings: peers.flatMap((peer) => peer.greetings),
      observed: this.#observed,
      stats: this.#transport.stats(),
    };
  }

  /** The process is gone at once. */
  async close(): Promise<void> {
    this.#clock.kill();
    for (const { session } of this.#streams.values()) session.destroy();
    await this.#transport.close();
    await Promise.all([...this.#peers.values()].map((peer) => peer.close()));
  }

  /** What a peer answered to the member's first greeting. */
  #acceptanceOf(peer: NodeId): string {
    const greeting = this.#steps.find((step) => 'greeting' in step && step.to === peer);
    assert(greeting !== undefined && 'stream' in greeting, 'the member greeted every peer');
    const { stream } = greeting;
    const answer = this.#steps.find((step) => 'event' in step && step.stream === stream);
    assert(answer !== undefined && 'event' in answer, 'and was accepted');
    return answer.event;
  }

  async #open(): Promise<KommanderNode> {
    const endpoints = [...this.#peers].map(([peer, { endpoint }]) => [peer, endpoint] as const);
    const members = [...this.#peers.keys(), this.#nodeId].sort();
    return openNode({
      nodeId: this.#nodeId,
      members,
      listen: '127.0.0.1:0',
      discovery: staticDiscovery(Object.fromEntries(endpoints)),
      transport: this.#connecting(),
      wal: await this.#storedDirectory(members),
      stateMachine: () => this.#machine,
      trailingEntries: 0,
      clock: this.#clock,
      logger: (event) => {
        this.#observed.push(event);
      },
    });
  }

  /** Time goes on for the transport: it connects again when a peer has hung up. */
  #connecting(): Transport {
    const transport = this.#transport;
    return {
      open: (context) =>
        transport.open({
          ...context,
          get identity() {
            return context.identity;
          },
          clock: systemClock,
        }),
      setPeer: (peer, endpoint) => transport.setPeer(peer, endpoint),
      send: (peer, lane, frame, sent) => transport.send(peer, lane, frame, sent),
      close: () => transport.close(),
    };
  }

  /** A directory with the nonce that the recorded peers know the member by. */
  async #storedDirectory(members: readonly NodeId[]): Promise<Wal> {
    const nonce = /"nodeId":"(\w+)","nonce":"(\w+)"/g;
    const known = new Map(
      [...JSON.stringify(this.#steps).matchAll(nonce)].map(([, nodeId, value]) => [nodeId, value]),
    );
    const record = genesisState(new Map(members.map((nodeId) => [nodeId, undefined])), 1);
    const own = must(known.get(this.#nodeId), 'the record has the acceptance of its member');
    const wal = memoryWal();
    await wal.open({ damaged: () => {} });
    const genesis = encodeGenesis(newGenesis(record, this.#nodeId, own));
    const confState = { ...emptyConfState, voters: members.map((_, i) => i + 1) };
    const base = { index: 0, term: 0, confState, data: undefined };
    await wal.write({
      writes: [0, 1].map((id) => partitionWrite(id, { hardState: emptyHardState, base })),
      meta: new Map([[metaKeys.genesis, genesis]]),
      sync: true,
    });
    await wal.close();
    return wal;
  }

  async #play(node: KommanderNode, step: RecordedStep): Promise<void> {
    if ('greeting' in step) await this.#greet(node, step);
    else if ('frame' in step) await this.#say(step);
    else if ('event' in step) await this.#checkAnswer(step);
    else if ('isOver' in step) this.#end(step);
    else if ('call' in step) this.#calls.push(callMember(node, step.call));
    else if ('end' in step)
      await until(
        () =>
          isDeepStrictEqual(endOf(node, this.#machine), step.end) ||
          unlike({ expected: step.end, actual: endOf(node, this.#machine) }),
      );
  }

  async #greet(node: KommanderNode, step: Step<'greeting'>): Promise<void> {
    if (step.from !== this.#nodeId) {
      this.#streams.set(step.stream, openStream(node.status().endpoint, step.greeting));
      return;
    }
    this.#own.set(step.stream, step);
    const peer = this.#peerOf(step);
    const count = [...this.#own.values()].filter(
      ({ to, greeting }) =>
        to === step.to && greeting['kommander-lane'] === step.greeting['kommander-lane'],
    ).length;
    await until(
      () =>
        peer.greetings.filter((each) => each['kommander-lane'] === step.greeting['kommander-lane'])
          .length >= count,
    );
  }

  #peerOf({ to }: Step<'greeting'>): PlayedPeer {
    return must(this.#peers.get(to), 'the member speaks to its peers');
  }

  async #say(step: Step<'frame'>): Promise<void> {
    const own = this.#own.get(step.stream);
    const bytes = this.#withPresentStart(step.frame);
    if (own !== undefined) {
      const { items } = new FrameDecoder().decode(bytes).frame;
      const { frames } = this.#peerOf(own);
      const saidNow = (): FrameItem[] =>
        frames.flatMap((each) => new FrameDecoder().decode(each).frame.items);
      await until(
        () =>
          items.every((item) => saidNow().some((said) => covers(said, item))) ||
          unlike(shownItems(saidNow())),
      );
      return;
    }
    must(this.#streams.get(step.stream), 'a stream begins with a greeting').stream.write(
      prefixed(bytes),
    );
    this.#framesPlayed += 1;
    // The lanes are connections of their own: only one after the other arrives in the order of the
    // record.
    await until(() => this.#transport.stats().framesReceived === this.#framesPlayed);
  }

  /** Frames name the member's start id, which is random. Another id would prove a copy. */
  #withPresentStart(frame: string): Uint8Array {
    const [recorded] = this.#own.values();
    const [present] = [...this.#peers.values()].flatMap(({ greetings }) => greetings);
    const hexOf = (greeting: typeof present): string =>
      Buffer.from(must(greeting?.['kommander-start-id'], 'the member has greeted')).toString('hex');
    const changed = frame.replaceAll(hexOf(recorded?.greeting), hexOf(present));
    return new Uint8Array(Buffer.from(changed, 'hex'));
  }

  /** The node answers the greetings of its peers as the member did. */
  async #checkAnswer(step: Step<'event'>): Promise<void> {
    const played = this.#streams.get(step.stream);
    if (played === undefined) return;
    await until(() => played.events.length > 0);
    // Later events are those of the keep-alive, which only the time brings about.
    const first = this.#steps.find((each) => 'event' in each && each.stream === step.stream);
    if (step === first) assert.equal(played.events[0], step.event);
  }

  #end({ stream }: Step<'isOver'>): void {
    const own = this.#own.get(stream);
    if (own === undefined) this.#streams.get(stream)?.session.destroy();
    else this.#peerOf(own).hangUp(must(own.greeting['kommander-lane'], 'a greeting has a lane'));
  }
}

/**
 * Whether the node has said at least what the member had: it may have put more into one message, or
 * less.
 */
function covers(said: FrameItem, recorded: FrameItem): boolean {
  if (said.kind === 'snapshotProgress' && recorded.kind === 'snapshotProgress')
    return said.receivedBytes >= recorded.receivedBytes;
  if (said.kind === 'raft' && recorded.kind === 'raft') {
    const [one, other] = [said.message, recorded.message];
    if (said.partitionId !== recorded.partitionId || one.to !== other.to) return false;
    if (one.type === 'appendEntriesResponse' && other.type === 'appendEntriesResponse')
      return one.term === other.term && one.rejected === other.rejected && one.index >= other.index;
    if (one.type === 'appendEntries' && other.type === 'appendEntries') {
      const isAsLong =
        one.prevLogIndex + one.entries.length >= other.prevLogIndex + other.entries.length;
      return one.term === other.term && isAsLong && one.leaderCommit >= other.leaderCommit;
    }
    // Those that only the time brings about do not come while it stands still.
    if (other.type === 'heartbeat' && other.readRound === undefined) return true;
  }
  // Gossip describes the process and its release, and the time decides when it is sent again.
  if (said.kind === 'genesis' && recorded.kind === 'genesis')
    return said.recordHash === recorded.recordHash;
  return isDeepStrictEqual(shownItems([said]), shownItems([recorded]));
}

/** A member of the recorded cluster, as the node reaches it. */
interface PlayedPeer {
  readonly endpoint: string;
  readonly frames: Uint8Array[];
  readonly greetings: Readonly<Record<string, string>>[];
  /** Breaks the node's connection in a lane. */
  hangUp(lane: string): void;
  close(): Promise<void>;
}

async function openPeer(acceptance: string): Promise<PlayedPeer> {
  const frames: Uint8Array[] = [];
  const greetings: Readonly<Record<string, string>>[] = [];
  const streams = new Map<string, ServerHttp2Stream>();
  const server = createServer();
  server.on('session', (session) => session.on('error', () => {}));
  server.on('stream', (stream: ServerHttp2Stream, headers) => {
    stream.on('error', () => {});
    const greeting = greetingOf(headers);
    greetings.push(greeting);
    streams.set(greeting['kommander-lane'] ?? '', stream);
    stream.respond({ ':status': 200, 'content-type': 'application/grpc+proto' });
    stream.write(prefixed(Buffer.from(acceptance, 'hex')));
    const splitter = new MessageSplitter(1 << 24, (message) => frames.push(message));
    stream.on('data', (chunk: Uint8Array) => splitter.push(chunk));
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  return {
    endpoint: `127.0.0.1:${(server.address() as AddressInfo).port}`,
    frames,
    greetings,
    hangUp: (lane) => streams.get(lane)?.session?.destroy(),
    async close() {
      for (const { session } of streams.values()) session?.destroy();
      server.close();
      await once(server, 'close');
    },
  };
}

/** A stream of a peer to the node. */
interface PlayedStream {
  readonly session: ClientHttp2Session;
  readonly stream: ClientHttp2Stream;
  readonly events: string[];
}

function openStream(endpoint: string, greeting: Readonly<Record<string, string>>): PlayedStream {
  const session = connect(`http://${endpoint}`);
  session.on('error', () => {});
  const stream = session.request(
    {
      ':method': 'POST',
      ':path': '/kommander.v1.Raft/Stream',
      'content-type': 'application/grpc+proto',
      te: 'trailers',
      ...greeting,
    },
    { endStream: false },
  );
  stream.on('error', () => {});
  const events: string[] = [];
  const splitter = new MessageSplitter(65_536, (message) =>
    events.push(Buffer.from(message).toString('hex')),
  );
  stream.on('data', (chunk: Uint8Array) => splitter.push(chunk));
  return { session, stream, events };
}

function prefixed(message: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(prefixBytes + message.byteLength);
  new DataView(bytes.buffer).setUint32(1, message.byteLength);
  bytes.set(message, prefixBytes);
  return bytes;
}

/** Timers never fire; what is deferred runs, until the process is gone. */
function standingClock(wallMs: number): Clock & { kill(): void } {
  let isKilled = false;
  return {
    wallMs: () => wallMs,
    monotonicMs: () => 0,
    setTimer: () => ({ cancel: () => {} }),
    defer: (callback) =>
      systemClock.defer(() => {
        if (!isKilled) callback();
      }),
    kill() {
      isKilled = true;
    },
  };
}

function unlike(found: unknown): Error {
  return new Error(`there is ${JSON.stringify(found)}`);
}
