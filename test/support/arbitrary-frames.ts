// Random frames with every kind of item and message, for property tests.

import * as fc from 'fast-check';
import './property-seed.ts';
import { type ErrorCode, errorCatalogue } from '../../src/base/errors.ts';
import { layOutRun } from '../../src/ports/run.ts';
import type { Frame, FrameItem } from '../../src/ports/transport.ts';
import type { Entry, EntryKind, PeerMessage, PeerMessageType } from '../../src/raft/types.ts';

const replica = fc.oneof(fc.integer({ min: 1, max: 9 }), fc.integer({ min: 1, max: 2 ** 31 - 1 }));
const number = fc.oneof(
  fc.integer({ min: 0, max: 300 }),
  fc.maxSafeNat(),
  fc.constantFrom(0, 127, 128, 2 ** 31, 2 ** 32, 2 ** 35 - 1, Number.MAX_SAFE_INTEGER),
);
const bytes = fc.oneof(
  fc.uint8Array({ maxLength: 40 }),
  fc.uint8Array({ minLength: 4_000, maxLength: 9_000 }),
);
const text = fc.string({ unit: 'grapheme', maxLength: 40 });
const optionalNumber = fc.option(number, { nil: undefined });
const envelope = { from: replica, to: replica, term: number };
const replicas = fc.array(replica, { maxLength: 5 });

export const entries: fc.Arbitrary<{ prevLogIndex: number; entries: Entry[] }> = fc
  .record({
    prevLogIndex: fc.integer({ min: 0, max: 2 ** 40 }),
    groups: fc.array(
      fc.record({
        termStep: fc.integer({ min: 0, max: 3 }),
        payloads: fc.array(fc.tuple(fc.constantFrom<EntryKind[]>(0, 1), bytes), {
          minLength: 1,
          maxLength: 4,
        }),
      }),
      { maxLength: 3 },
    ),
  })
  .map(({ prevLogIndex, groups }) => {
    const list: Entry[] = [];
    let term = 1;
    for (const group of groups) {
      term += group.termStep;
      const laidOut = layOutRun(
        group.payloads.map(([kind, payload]) => ({
          kind,
          byteLength: payload.byteLength,
          write: (target, offset) => target.set(payload, offset),
        })),
      );
      for (const proposed of laidOut)
        list.push({ index: prevLogIndex + list.length + 1, term, ...proposed });
    }
    return { prevLogIndex, entries: list };
  });

export const messages: { readonly [Type in PeerMessageType]: fc.Arbitrary<PeerMessage> } = {
  appendEntries: fc
    .record({ ...envelope, prevLogTerm: number, log: entries, leaderCommit: number })
    .map(({ log, ...rest }) => ({ type: 'appendEntries', ...rest, ...log })),
  appendEntriesResponse: fc.record({
    type: fc.constant('appendEntriesResponse'),
    ...envelope,
    index: number,
    rejected: fc.boolean(),
    hintIndex: number,
    hintTerm: number,
  }),
  requestVote: fc.record({
    type: fc.constant('requestVote'),
    ...envelope,
    preVote: fc.boolean(),
    lastLogIndex: number,
    lastLogTerm: number,
    leadershipTransfer: fc.boolean(),
    commitIndex: fc.option(number, { nil: undefined }),
    commitTerm: fc.option(number, { nil: undefined }),
  }),
  requestVoteResponse: fc.record({
    type: fc.constant('requestVoteResponse'),
    ...envelope,
    preVote: fc.boolean(),
    rejected: fc.boolean(),
    lastLogIndex: number,
    lastLogTerm: number,
    commitIndex: number,
    commitTerm: number,
  }),
  heartbeat: fc.record({
    type: fc.constant('heartbeat'),
    ...envelope,
    leaderCommit: number,
    readRound: optionalNumber,
  }),
  heartbeatResponse: fc.record({
    type: fc.constant('heartbeatResponse'),
    ...envelope,
    readRound: optionalNumber,
  }),
  installSnapshot: fc.record({
    type: fc.constant('installSnapshot'),
    ...envelope,
    snapshot: fc.record({
      index: number,
      term: number,
      confState: fc.record({
        voters: replicas,
        votersOutgoing: replicas,
        learners: replicas,
        learnersNext: replicas,
        autoLeave: fc.boolean(),
      }),
      data: bytes,
    }),
  }),
  timeoutNow: fc.record({ type: fc.constant('timeoutNow'), ...envelope }),
  transferLeadership: fc.record({
    type: fc.constant('transferLeadership'),
    ...envelope,
    transferee: replica,
  }),
  readIndex: fc.record({ type: fc.constant('readIndex'), ...envelope, context: number }),
  readIndexResponse: fc.record({
    type: fc.constant('readIndexResponse'),
    ...envelope,
    context: number,
    index: number,
  }),
};

const partitionId = fc.oneof(
  fc.integer({ min: 0, max: 9 }),
  fc.integer({ min: 0, max: 2 ** 31 - 1 }),
);
const fact = fc.oneof(text, fc.integer(), fc.boolean());
const codes = Object.keys(errorCatalogue) as ErrorCode[];

const checksum = fc.nat(0xffff_ffff);
const snapshotIdentity = fc.record({ index: number, byteLength: number, checksum });

const refused = fc.option(
  fc.record({
    code: fc.constantFrom(...codes),
    message: text,
    details: fc.dictionary(fc.string({ minLength: 1, maxLength: 9 }), fact, { maxKeys: 4 }),
  }),
  { nil: undefined },
);

export const items: { readonly [Kind in FrameItem['kind']]: fc.Arbitrary<FrameItem> } = {
  raft: fc.record({
    kind: fc.constant('raft'),
    partitionId,
    message: fc.oneof(...Object.values(messages)),
  }),
  snapshotPiece: fc.record({
    kind: fc.constant('snapshotPiece'),
    partitionId,
    snapshot: snapshotIdentity,
    offset: number,
    checksum,
    bytes,
  }),
  snapshotPieceRequest: fc.record({
    kind: fc.constant('snapshotPieceRequest'),
    partitionId,
    snapshot: snapshotIdentity,
    to: text,
    offset: number,
  }),
  snapshotProgress: fc.record({
    kind: fc.constant('snapshotProgress'),
    partitionId,
    snapshot: snapshotIdentity,
    receivedBytes: number,
    isBroken: fc.boolean(),
  }),
  propose: fc.record({
    kind: fc.constant('propose'),
    partitionId,
    requestId: number,
    payloads: fc.array(bytes, { maxLength: 4 }),
    rangeVersion: number.map((version) => version || undefined),
  }),
  proposeResponse: fc.record({
    kind: fc.constant('proposeResponse'),
    partitionId,
    requestId: number,
    appended: fc.option(fc.record({ firstIndex: number, term: number }), { nil: undefined }),
    refused,
  }),
  call: fc.record({ kind: fc.constant('call'), requestId: number, topic: text, bytes }),
  callResponse: fc.record({
    kind: fc.constant('callResponse'),
    requestId: number,
    bytes,
    refused,
    mayHaveCommitted: fc.boolean(),
  }),
  pulse: fc.record({
    kind: fc.constant('pulse'),
    startedAt: number,
    heardStartedAt: number,
    receivedNumber: number,
    bytes,
  }),
  genesis: fc.record({
    kind: fc.constant('genesis'),
    recordHash: text,
    complete: fc.boolean(),
    roster: fc.option(fc.uint8Array({ minLength: 1 }), { nil: undefined }),
    mapVersion: fc.option(number, { nil: undefined }),
    level: fc.option(number, { nil: undefined }),
    clusterLevel: fc.option(number, { nil: undefined }),
    holdGeneration: fc.option(number, { nil: undefined }),
    hasLedger: fc.constantFrom(true, undefined),
    frameBytesMax: fc.option(number, { nil: undefined }),
    electionPriority: fc.constantFrom(0, 3, undefined),
    hasServices: fc.constantFrom(true, undefined),
    wantsAnswer: fc.constantFrom(true, undefined),
    acceptances: fc.array(fc.record({ nodeId: text, nonce: text, replicaId: replica }), {
      maxLength: 3,
    }),
    endpoint: fc.option(fc.domain(), { nil: undefined }),
    addresses: fc.option(
      fc.array(fc.record({ nodeId: text, endpoint: text, startedAt: number }), {
        minLength: 1,
        maxLength: 3,
      }),
      { nil: undefined },
    ),
    starts: fc.option(
      fc.array(
        fc.record({
          nodeId: text,
          nonce: text,
          incarnation: number,
          syncedAt: number,
          startId: text,
          earlier: fc.array(fc.record({ incarnation: number, syncedAt: number, startId: text }), {
            maxLength: 2,
          }),
        }),
        { minLength: 1, maxLength: 3 },
      ),
      { nil: undefined },
    ),
  }),
};

export const frame: fc.Arbitrary<Frame> = fc.record({
  timestamp: number,
  items: fc.array(fc.oneof(...Object.values(items)), { maxLength: 12 }),
});
