// Nodes of different protocol versions understand each other: this build speaks to what version 1
// said, byte for byte as it was recorded, and clusters are upgraded node by node.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import { fromBinary } from '@bufbuild/protobuf';
import { must } from '../../src/base/assert.ts';
import { utf8Bytes } from '../../src/base/bytes.ts';
import { staticDiscovery } from '../../src/discovery/static.ts';
import { type KommanderNode, openNode } from '../../src/index.ts';
import type { Frame, NodeId } from '../../src/ports/transport.ts';
import { sampleItems } from '../../src/testing/contracts/transport/sample-frames.ts';
import { FrameDecoder } from '../../src/transport/frames/frame-decoder.ts';
import { FrameEncoder } from '../../src/transport/frames/frame-encoder.ts';
import {
  FrameSchema,
  StreamEventSchema,
} from '../../src/transport/generated/kommander/v1/raft_pb.ts';
import { grpcTransport } from '../../src/transport/grpc.ts';
import { memoryWal } from '../../src/wal/memory.ts';
import { openFrameRelay } from '../support/frame-relay.ts';
import { type Journal, journal } from '../support/journal.ts';
import { freePorts } from '../support/ports.ts';
import { type RecordedStep, readSession, shownFrame } from '../support/session-record.ts';
import { replaySession } from '../support/session-replay.ts';
import { until } from '../support/until.ts';

const session = readSession(new URL('../fixtures/protocol-1.ndjson', import.meta.url));

/** The frame in version 1. */
function encoded(frame: Frame): string {
  const encoder = new FrameEncoder({
    frameBytesMax: 1 << 24,
    frameBytesTarget: 1 << 24,
    headroomBytes: 0,
  });
  const { frames } = encoder.encode(frame, 1);
  return Buffer.concat(frames.flatMap(({ chunks }) => chunks)).toString('hex');
}

test('every frame of version 1 means what it meant, and is written with the same bytes', () => {
  const frames = session.filter((step) => 'frame' in step);
  assert.ok(frames.length > 50);
  for (const { frame, says } of frames) {
    const bytes = new Uint8Array(Buffer.from(frame, 'hex'));
    const { frame: decoded } = new FrameDecoder().decode(bytes);
    assert.deepEqual(shownFrame(decoded), says);
    assert.equal(encoded(decoded), frame);
  }
});

test('what the recorded session had no occasion for is written with the bytes of version 1 too', () => {
  const golden = [
    // A request for a piece of a snapshot, and a write that was refused.
    '0801121f080292011a0a0c080110f0a2041880bcc1960b12066e6f64652d6318808040',
    '0801126408057a60080a1204081110021a560a0a4e4f545f4c4541444552120f6ec3b67420746865206c65616465721a377b226c6561646572223a2262222c227465726d223a332c2269734b6e6f776e223a747275652c226f7468657273223a5b2261222c315d7d',
  ];
  const items = sampleItems.filter(
    ({ kind }) => kind === 'snapshotPieceRequest' || kind === 'proposeResponse',
  );
  assert.deepEqual(
    items.map((item) => encoded({ timestamp: 1, items: [item] })),
    golden,
  );
});

/**
 * Before it votes, a new node asks its peers to confirm its list of directories, which the recorded
 * member did not do. Every release answers with its gossip, so that of `a` is played once more.
 */
function withConfirmation(): RecordedStep[] {
  const frames = session
    .filter((step) => 'frame' in step)
    .map((step) => {
      const { frame } = new FrameDecoder().decode(new Uint8Array(Buffer.from(step.frame, 'hex')));
      return { step, frame };
    });
  const vote = frames.find(({ frame }) => frame.items[0]?.kind === 'raft') ?? assert.fail();
  const gossip = frames
    .flatMap(({ frame }) => frame.items)
    .find((item) => item.kind === 'genesis' && item.complete);
  const answer = { timestamp: vote.frame.timestamp - 1, items: [gossip ?? assert.fail()] };
  const step = { ...vote.step, frame: encoded(answer), says: shownFrame(answer) };
  return session.toSpliced(session.indexOf(vote.step), 0, step);
}

test('a node takes the place of one of version 1, and its peers notice nothing (slow)', async () => {
  const { end, sent, stats, greetings, observed } = await replaySession(withConfirmation(), 'c');
  assert.deepEqual(end, session.flatMap((step) => ('end' in step ? step.end : []))[0]);
  assert.deepEqual(
    observed.filter(({ name }) => name === 'frame-items-skipped'),
    [],
  );
  assert.equal(stats.itemsSkipped, 0);
  assert.equal(stats.peersRefused, 0);
  assert.equal(greetings[0]?.['kommander-protocol-min'], '1');
  assert.ok(sent.length > 20);
  for (const bytes of sent) {
    const { frame } = new FrameDecoder().decode(bytes);
    assert.equal(encoded(frame), Buffer.from(bytes).toString('hex'));
  }
});

/**
 * What two nodes agreed on when they last connected, and how heartbeats came since: one by one, or
 * in runs too.
 */
interface Conversation {
  readonly version: number;
  heartbeats: 'none' | 'single' | 'runs';
}

/** Conversations in the control lane, by sender and receiver. */
function conversations(): {
  readonly found: ReadonlyMap<string, Conversation>;
  readonly tell: (step: RecordedStep) => void;
} {
  const found = new Map<string, Conversation>();
  const pairs = new Map<number, string>();
  return {
    found,
    tell(step) {
      if ('greeting' in step && step.greeting['kommander-lane'] === 'control')
        pairs.set(step.stream, `${step.from} to ${step.to}`);
      const pair = 'stream' in step ? pairs.get(step.stream) : undefined;
      if (pair === undefined) return;
      if ('event' in step) {
        const { event } = fromBinary(StreamEventSchema, Buffer.from(step.event, 'hex'));
        if (event.case !== 'accepted') return;
        found.set(pair, { version: event.value.protocolVersion, heartbeats: 'none' });
      }
      if ('frame' in step) {
        const { items } = fromBinary(FrameSchema, Buffer.from(step.frame, 'hex'));
        const present = must(found.get(pair), 'frames come after the greeting');
        const cases = items.map(({ item }) => item.case);
        if (cases.includes('heartbeats')) present.heartbeats = 'runs';
        else if (cases.includes('heartbeat') && present.heartbeats === 'none')
          present.heartbeats = 'single';
      }
    },
  };
}

const members = ['a', 'b', 'c'];

test('a cluster is upgraded node by node, and each two speak the newest version that both know (slow)', async (t) => {
  const { found, tell } = conversations();
  let streams = 0;
  const ports = await freePorts(members.length);
  const seats = await Promise.all(
    members.map(async (nodeId, i) => {
      const endpoint = `127.0.0.1:${ports[i]}`;
      const relay = await openFrameRelay({ nodeId, endpoint, nextStream: () => ++streams, tell });
      return { nodeId, endpoint, relay, wal: memoryWal() };
    }),
  );
  const discovered = Object.fromEntries(seats.map(({ nodeId, relay }) => [nodeId, relay.endpoint]));
  const nodes = new Map<NodeId, KommanderNode>();
  const journals = new Map<NodeId, Journal>();
  t.after(async () => {
    await Promise.all([...nodes.values()].map((node) => node.close()));
    await Promise.all(seats.map(({ relay }) => relay.close()));
  });

  async function open({ nodeId, endpoint, wal }: (typeof seats)[number], held: object) {
    const machine = journal();
    journals.set(nodeId, machine);
    const node = await openNode({
      ...{ nodeId, members, wal, listen: endpoint },
      // Enough partitions for runs of heartbeats.
      ...{ partitions: 12, tickMs: 20, heartbeatTicks: 2, electionTicks: 20 },
      discovery: staticDiscovery(discovered),
      transport: grpcTransport({ backoffMsMin: 5, backoffMsMax: 20, ...held }),
      stateMachine: (partitionId) => (partitionId === 1 ? machine : journal()),
    });
    nodes.set(nodeId, node);
  }

  const written: string[] = [];
  /** Every node writes, all apply everything, and everybody speaks to everybody as they should. */
  async function check(upgraded: readonly NodeId[]): Promise<void> {
    for (const node of nodes.values()) {
      const text = `${node.nodeId} beside ${upgraded.join(' and ') || 'old ones'}`;
      await node.replicate(1, 'text', utf8Bytes(text), { timeoutMs: 20_000 });
      written.push(text);
    }
    const hasAll = ({ entries }: Journal): boolean =>
      isDeepStrictEqual(
        entries.map(({ text }) => text),
        written,
      );
    const isSpokenRight = ([pair, { version }]: [string, Conversation]): boolean =>
      version === (pair.split(' to ').every((nodeId) => upgraded.includes(nodeId)) ? 2 : 1);
    await until(() => [...journals.values()].every(hasAll) && [...found].every(isSpokenRight));
    assert.equal(found.size, members.length * (members.length - 1));
    const expected = upgraded.length === members.length ? 'runs' : 'single';
    await until(() => [...found.values()].some(({ heartbeats }) => heartbeats === expected));
    for (const { version, heartbeats } of found.values())
      assert.ok(version === 2 || heartbeats !== 'runs');
  }

  await Promise.all(seats.map((seat) => open(seat, { protocolVersionMax: 1 })));
  await check([]);
  const upgraded: NodeId[] = [];
  for (const seat of seats) {
    await nodes.get(seat.nodeId)?.close();
    await open(seat, {});
    upgraded.push(seat.nodeId);
    await check(upgraded);
  }
});
