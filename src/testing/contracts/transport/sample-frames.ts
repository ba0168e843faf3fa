// One sample of every frame item and of every message between replicas, with every field set. A
// transport must carry them all. The samples are records over the unions, so a new kind does not
// compile until it has a sample.

import { layOutRun } from '../../../ports/run.ts';
import type { Frame, FrameItem } from '../../../ports/transport.ts';
import {
  type Entry,
  EntryKind,
  type LogIndex,
  type PeerMessage,
  type PeerMessageType,
  payloadOf,
  type Term,
} from '../../../raft/types.ts';

/** One run of contiguous entries of one term. Entry i has `bytes` bytes of the value i. */
export function sampleEntries(options: {
  readonly firstIndex: LogIndex;
  readonly term: Term;
  readonly count: number;
  readonly bytes: number;
}): Entry[] {
  const { firstIndex, term, count, bytes } = options;
  const proposed = layOutRun(
    Array.from({ length: count }, (_, i) => ({
      kind: i % 7 === 6 ? EntryKind.confChange : EntryKind.normal,
      byteLength: bytes,
      write: (target: Uint8Array, offset: number) => target.fill(i, offset, offset + bytes),
    })),
  );
  return proposed.map((entry, i) => ({ index: firstIndex + i, term, ...entry }));
}

const firstTerm = { from: 1, to: 2, term: 1 } as const;
const envelope = { from: 2_147_483_647, to: 1, term: 9_007_199_254_740_991 } as const;

/** One message of every type. */
const sampleMessages: { readonly [Type in PeerMessageType]: PeerMessage } = {
  appendEntries: {
    type: 'appendEntries',
    ...envelope,
    prevLogIndex: 41,
    prevLogTerm: 6,
    entries: [
      ...sampleEntries({ firstIndex: 42, term: 7, count: 8, bytes: 5 }),
      ...sampleEntries({ firstIndex: 50, term: 8, count: 1, bytes: 0 }),
      ...sampleEntries({ firstIndex: 51, term: 8, count: 2, bytes: 70_000 }),
    ],
    leaderCommit: 300,
  },
  appendEntriesResponse: {
    type: 'appendEntriesResponse',
    ...envelope,
    index: 128,
    rejected: true,
    hintIndex: 127,
    hintTerm: 5,
  },
  requestVote: {
    type: 'requestVote',
    ...envelope,
    preVote: true,
    lastLogIndex: 4_294_967_296,
    lastLogTerm: 16_384,
    leadershipTransfer: true,
  },
  requestVoteResponse: {
    type: 'requestVoteResponse',
    ...envelope,
    preVote: true,
    rejected: true,
    lastLogIndex: 300,
    lastLogTerm: 7,
    commitIndex: 299,
    commitTerm: 6,
  },
  heartbeat: { type: 'heartbeat', ...envelope, leaderCommit: 2_097_152, readRound: 0 },
  heartbeatResponse: { type: 'heartbeatResponse', ...envelope, readRound: undefined },
  installSnapshot: {
    type: 'installSnapshot',
    ...envelope,
    snapshot: {
      index: 1_000,
      term: 3,
      confState: {
        voters: [1, 2, 200],
        votersOutgoing: [1],
        learners: [4],
        learnersNext: [5, 2_147_483_647],
        autoLeave: true,
      },
      data: new Uint8Array([1, 0, 255]),
    },
  },
  timeoutNow: { type: 'timeoutNow', ...envelope },
  transferLeadership: { type: 'transferLeadership', ...envelope, transferee: 77 },
  readIndex: { type: 'readIndex', ...envelope, context: 12_345_678_901 },
  readIndexResponse: { type: 'readIndexResponse', ...envelope, context: 1, index: 99 },
};

const sampleOtherItems: { readonly [Kind in Exclude<FrameItem['kind'], 'raft'>]: FrameItem } = {
  snapshotPiece: {
    kind: 'snapshotPiece',
    partitionId: 3,
    snapshot: { index: 9_007_199_254_740_991, byteLength: 1_000_000, checksum: 4_294_967_295 },
    offset: 65_536,
    checksum: 12_345,
    bytes: new Uint8Array(9_000).fill(4),
  },
  snapshotPieceRequest: {
    kind: 'snapshotPieceRequest',
    partitionId: 2,
    snapshot: { index: 1, byteLength: 70_000, checksum: 3_000_000_000 },
    to: 'node-c',
    offset: 1_048_576,
  },
  snapshotProgress: {
    kind: 'snapshotProgress',
    partitionId: 6,
    snapshot: { index: 70_000, byteLength: 9_007_199_254_740_991, checksum: 1 },
    receivedBytes: 524_288,
    isBroken: true,
  },
  propose: {
    kind: 'propose',
    partitionId: 4,
    requestId: 9,
    payloads: [new Uint8Array([0]), new Uint8Array(0), new Uint8Array(5_000).fill(1)],
    rangeVersion: 7,
  },
  proposeResponse: {
    kind: 'proposeResponse',
    partitionId: 5,
    requestId: 10,
    appended: { firstIndex: 17, term: 2 },
    refused: {
      code: 'NOT_LEADER',
      message: 'nöt the leader',
      details: { leader: 'b', term: 3, isKnown: true, others: ['a', 1] },
    },
  },
  genesis: {
    kind: 'genesis',
    recordHash: 'c0ffee',
    complete: true,
    acceptances: [
      { nodeId: 'a', nonce: '1f', replicaId: 1 },
      { nodeId: 'b', nonce: '2e', replicaId: 1_026 },
    ],
    endpoint: '10.0.0.1:8001',
    addresses: [{ nodeId: 'b', endpoint: '10.0.0.2:8001', startedAt: 891_250_518_396_928 }],
    starts: [
      {
        nodeId: 'b',
        nonce: '2e',
        incarnation: 7,
        startId: 'a1b2',
        syncedAt: 891_250_518_000_000,
        earlier: [{ incarnation: 6, startId: '09ff', syncedAt: 891_250_517_000_000 }],
      },
    ],
    roster: Uint8Array.of(1, 3, 0, 0, 1, 1, 0x61, 1, 1, 0, 0, 0, 0, 0),
    wantsAnswer: true,
    mapVersion: 0,
    level: 1,
    clusterLevel: 0,
    holdGeneration: 4,
    hasLedger: true,
    hasServices: true,
    electionPriority: 0,
    frameBytesMax: 4_456_448,
  },
  call: { kind: 'call', requestId: 10, topic: 'snapshot', bytes: Uint8Array.of(4) },
  callResponse: {
    kind: 'callResponse',
    requestId: 10,
    bytes: new Uint8Array(0),
    refused: { code: 'NOT_LEADER', message: 'ask "b"', details: { partitionId: 4, leader: 'b' } },
    mayHaveCommitted: false,
  },
  pulse: {
    kind: 'pulse',
    startedAt: 900_173_813_002_240,
    heardStartedAt: 900_173_812_500_480,
    receivedNumber: 6,
    bytes: Uint8Array.of(1, 9, 4, 1, 2, 7),
  },
};

/** One item of every kind, and one message of every type. */
export const sampleItems: readonly FrameItem[] = [
  ...Object.values(sampleMessages).map(
    (message, partitionId): FrameItem => ({ kind: 'raft', partitionId, message }),
  ),
  ...Object.values(sampleOtherItems),
];

/** A frame in a form for deep equality, which ignores where payloads lie in memory. */
export function plainFrame(frame: Frame): unknown {
  return { timestamp: frame.timestamp, items: frame.items.map((item) => plainValue(item)) };
}

function plainValue(value: unknown): unknown {
  if (value instanceof Uint8Array) return Buffer.from(value).toString('hex');
  if (Array.isArray(value)) return value.map(plainValue);
  if (typeof value !== 'object' || value === null) return value;
  if (isEntry(value)) {
    const { index, term, kind } = value;
    return { index, term, kind, payload: plainValue(payloadOf(value)) };
  }
  // A node cannot tell an undefined field from a missing one.
  const fields = Object.entries(value).filter(([, one]) => one !== undefined);
  return Object.fromEntries(fields.map(([key, one]) => [key, plainValue(one)]));
}

function isEntry(value: object): value is Entry {
  return 'bytes' in value && 'start' in value && 'end' in value;
}

/**
 * The heartbeat of partition `partitionId` whose commit index is `number`: a frame that tests can
 * tell from others.
 */
export function numberedFrame(number: number, partitionId = 1): Frame {
  const message: PeerMessage = {
    type: 'heartbeat',
    ...firstTerm,
    leaderCommit: number,
    readRound: undefined,
  };
  return { timestamp: number, items: [{ kind: 'raft', partitionId, message }] };
}

/** An append of one entry of `bytes` payload bytes. */
export function appendFrame(index: LogIndex, bytes: number): Frame {
  const entries = sampleEntries({ firstIndex: index, term: 1, count: 1, bytes });
  const position = { prevLogIndex: index - 1, prevLogTerm: 0, leaderCommit: 0 };
  const message: PeerMessage = { type: 'appendEntries', ...firstTerm, ...position, entries };
  return { timestamp: index, items: [{ kind: 'raft', partitionId: 1, message }] };
}
