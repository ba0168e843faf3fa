// Items of frames as JSON: they arrive as they were sent, the documentation has the golden texts,
// logs store the same bytes as over gRPC, and invalid data does no harm.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import * as fc from 'fast-check';
import '../../../test/support/property-seed.ts';
import { testSeed } from '../../../test/support/test-size.ts';
import { isKommanderError } from '../../base/errors.ts';
import {
  decodePayload,
  encodePayload,
  OutgoingPayload,
} from '../../node/shared/formats/payload.ts';
import { decodeRun, encodeRuns, layOutRun } from '../../ports/run.ts';
import type { FrameItem } from '../../ports/transport.ts';
import { type Entry, EntryKind, type PeerMessage, proposedEntry } from '../../raft/types.ts';
import {
  plainFrame,
  sampleEntries,
  sampleItems,
} from '../../testing/contracts/transport/sample-frames.ts';
import { FrameDecoder } from '../frames/frame-decoder.ts';
import { FrameEncoder } from '../frames/frame-encoder.ts';
import { decodeItems, encodeItems, itemRoutes, routeOf } from './frame-json.ts';
import {
  decodeAnswer,
  decodeHandshake,
  encodeAnswer,
  encodeHandshake,
  handshakeRoute,
} from './handshake-json.ts';

const bytesOf = (text: string): Uint8Array => new Uint8Array(Buffer.from(text));
const timestamp = 891_250_518_396_928;
const fromLeader = { from: 1, to: 2, term: 5 } as const;
const toLeader = { from: 2, to: 1, term: 5 } as const;

function payload(type: string, data: string, stamp = 0): OutgoingPayload {
  const outgoing = new OutgoingPayload(bytesOf(type), bytesOf(data));
  outgoing.timestamp = stamp;
  return outgoing;
}

/** The log of a leader that was elected in term 5 and was then given a write. */
function exampleEntries(): Entry[] {
  const nothing = { kind: EntryKind.normal, byteLength: 0, write: () => {} };
  const laidOut = layOutRun([nothing, payload('put', 'hello', timestamp - 4)]);
  return laidOut.map((proposed, i) => ({ index: 17 + i, term: 5, ...proposed }));
}

const snapshot = { index: 1_000, byteLength: 70_000, checksum: 3_000_000_000 };

function ofGroup(message: PeerMessage): FrameItem {
  return { kind: 'raft', partitionId: 1, message };
}

/** What the documentation shows, by the name of the route. */
const exampleItems: { readonly [Kind in keyof typeof itemRoutes]: FrameItem } = {
  appendEntries: ofGroup({
    type: 'appendEntries',
    ...fromLeader,
    prevLogIndex: 16,
    prevLogTerm: 4,
    leaderCommit: 16,
    entries: exampleEntries(),
  }),
  appendEntriesResponse: ofGroup({
    type: 'appendEntriesResponse',
    ...toLeader,
    index: 18,
    rejected: false,
    hintIndex: 0,
    hintTerm: 0,
  }),
  requestVote: ofGroup({
    type: 'requestVote',
    ...fromLeader,
    preVote: false,
    lastLogIndex: 16,
    lastLogTerm: 4,
    leadershipTransfer: false,
  }),
  requestVoteResponse: ofGroup({
    type: 'requestVoteResponse',
    ...toLeader,
    preVote: false,
    rejected: false,
    lastLogIndex: 16,
    lastLogTerm: 4,
    commitIndex: 16,
    commitTerm: 4,
  }),
  heartbeat: ofGroup({ type: 'heartbeat', ...fromLeader, leaderCommit: 18, readRound: 3 }),
  heartbeatResponse: ofGroup({ type: 'heartbeatResponse', ...toLeader, readRound: 3 }),
  installSnapshot: ofGroup({
    type: 'installSnapshot',
    ...fromLeader,
    snapshot: {
      index: 1_000,
      term: 5,
      confState: {
        voters: [1, 2, 3],
        votersOutgoing: [],
        learners: [],
        learnersNext: [],
        autoLeave: false,
      },
      data: new Uint8Array([1, 0, 255]),
    },
  }),
  timeoutNow: ofGroup({ type: 'timeoutNow', ...fromLeader }),
  transferLeadership: ofGroup({ type: 'transferLeadership', ...toLeader, transferee: 3 }),
  readIndex: ofGroup({ type: 'readIndex', ...toLeader, context: 12 }),
  readIndexResponse: ofGroup({ type: 'readIndexResponse', ...fromLeader, context: 12, index: 18 }),
  snapshotPiece: {
    kind: 'snapshotPiece',
    partitionId: 1,
    snapshot,
    offset: 65_536,
    checksum: 907_060_870,
    bytes: bytesOf('hello'),
  },
  snapshotPieceRequest: {
    kind: 'snapshotPieceRequest',
    partitionId: 1,
    snapshot,
    to: 'c',
    offset: 65_536,
  },
  snapshotProgress: {
    kind: 'snapshotProgress',
    partitionId: 1,
    snapshot,
    receivedBytes: 65_536,
    isBroken: false,
  },
  propose: {
    kind: 'propose',
    partitionId: 1,
    requestId: 71,
    payloads: [encodePayload(payload('put', 'hello'))],
    rangeVersion: 2,
  },
  proposeResponse: {
    kind: 'proposeResponse',
    partitionId: 1,
    requestId: 71,
    appended: { firstIndex: 18, term: 5 },
    refused: undefined,
  },
  genesis: {
    kind: 'genesis',
    recordHash: '6f1ed002ab5595859014ebf0951522d96c2ad7ad8b5b1c2c1d0c8b4c1f0e2a37',
    complete: false,
    acceptances: [{ nodeId: 'a', nonce: '9b2f0c6d51e84a7f3d0e8b5c27a1f964', replicaId: 1 }],
    endpoint: undefined,
    addresses: [{ nodeId: 'b', endpoint: '10.0.0.2:8001', startedAt: 891_250_518_000_000 }],
    starts: [
      {
        nodeId: 'a',
        nonce: '9b2f0c6d51e84a7f3d0e8b5c27a1f964',
        incarnation: 3,
        startId: '7c41d9e2',
        syncedAt: 891_250_518_000_000,
        earlier: [{ incarnation: 2, startId: '0b5a66f1', syncedAt: 891_250_517_000_000 }],
      },
    ],
    roster: Uint8Array.of(1, 3, 0, 0, 1, 1, 0x61, 1, 1, 0, 0, 0, 0, 0),
    wantsAnswer: true,
    mapVersion: 4,
    level: 1,
    clusterLevel: 1,
    holdGeneration: 4,
    hasLedger: true,
    hasServices: true,
    electionPriority: 0,
    frameBytesMax: 4_456_448,
  },
  call: { kind: 'call', requestId: 72, topic: 'snapshot', bytes: Uint8Array.of(1) },
  callResponse: {
    kind: 'callResponse',
    requestId: 72,
    bytes: new Uint8Array(0),
    refused: undefined,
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

const textOf = (file: string): string =>
  readFileSync(path.join(import.meta.dirname, '../../..', file), 'utf8');
const page = textOf('docs/internals/wire-format.md');
/** The body of a request for each route. The page links to it. */
const bodies = JSON.parse(textOf('test/fixtures/rest-items.json')) as Record<string, unknown>;

for (const [kind, item] of Object.entries(exampleItems)) {
  const route = routeOf(item);
  test(`the documented JSON of ${route} is what is sent, and is understood`, () => {
    assert.equal(route, itemRoutes[kind as keyof typeof itemRoutes]);
    const documented = JSON.stringify(bodies[route]);
    assert.equal(documented, encodeItems(timestamp, [item]));
    assertArrives(decodeItems(route, bytesOf(documented)), [item]);
  });
}

test('the documented handshake and its answer are what is sent, and are understood', () => {
  const [, section = ''] = page.split(`\n### POST ${handshakeRoute}\n`);
  const [, json = ''] = /^```json\n([\s\S]*?)^```$/m.exec(section) ?? [];
  const [handshake = '', answer = ''] = json.split('\n\n');
  assert.equal(
    JSON.stringify(JSON.parse(handshake)),
    encodeHandshake(decodeHandshake(bytesOf(handshake))),
  );
  assert.equal(JSON.stringify(JSON.parse(answer)), encodeAnswer(decodeAnswer(bytesOf(answer))));
});

test('the requests of the documented command are understood', () => {
  const command = /^```sh\n([\s\S]*?)^```$/m.exec(page)?.[1] ?? '';
  const [handshake = '', items = ''] = [...command.matchAll(/-d '([^']*)'/g)].map(
    ([, body]) => body,
  );
  assert.equal(decodeHandshake(bytesOf(handshake)).peerId, 'a');
  const route = /:8001(\/v1\/raft\/(?!handshake)\S+)/.exec(command)?.[1] ?? '';
  assert.equal(decodeItems(route, bytesOf(items)).items.length, 1);
});

for (const item of sampleItems) {
  const route = routeOf(item);
  test(`every field of an item for ${route} arrives`, () => {
    assertArrives(decodeItems(route, bytesOf(encodeItems(timestamp, [item, item]))), [item, item]);
  });
}

function assertArrives(
  { skippedCount, firstProblem, ...received }: ReturnType<typeof decodeItems>,
  items: readonly FrameItem[],
): void {
  assert.equal(firstProblem, undefined);
  assert.equal(skippedCount, 0);
  assert.deepEqual(plainFrame(received), plainFrame({ timestamp, items }));
}

function appendOf(entries: readonly Entry[]): FrameItem {
  const [first] = entries;
  return ofGroup({
    type: 'appendEntries',
    ...fromLeader,
    prevLogIndex: (first?.index ?? 1) - 1,
    prevLogTerm: 1,
    leaderCommit: 0,
    entries,
  });
}

function entriesOf(items: readonly FrameItem[]): readonly Entry[] {
  const [item] = items;
  assert.ok(item?.kind === 'raft' && item.message.type === 'appendEntries');
  return item.message.entries;
}

function receivedOverGrpc(item: FrameItem): readonly Entry[] {
  const frameBytesMax = 0x100_0000;
  const encoder = new FrameEncoder({
    frameBytesMax,
    frameBytesTarget: frameBytesMax,
    headroomBytes: 0,
  });
  const [encoded] = encoder.encode({ timestamp, items: [item] }).frames;
  const bytes = new Uint8Array(Buffer.concat(encoded?.chunks ?? []));
  return entriesOf(new FrameDecoder().decode(bytes).frame.items);
}

function receivedAsJson(item: FrameItem): readonly Entry[] {
  return entriesOf(decodeItems(routeOf(item), bytesOf(encodeItems(timestamp, [item]))).items);
}

test('a log stores the same runs as over gRPC', () => {
  const item = appendOf([
    ...exampleEntries(),
    ...sampleEntries({ firstIndex: 19, term: 6, count: 9, bytes: 300 }),
  ]);
  const runs = encodeRuns(receivedAsJson(item));
  assert.equal(runs.length, 2);
  assert.deepEqual(runs, encodeRuns(receivedOverGrpc(item)));
  assert.deepEqual(runs.flatMap(decodeRun).length, 11);
});

test('received entries are stored without a further copy, one run per term', () => {
  const entries = [3, 4, 5].flatMap((firstIndex) =>
    sampleEntries({ firstIndex, term: 2, count: 1, bytes: 10 }),
  );
  const received = receivedAsJson(appendOf(entries));
  const runs = encodeRuns(received);
  assert.equal(runs.length, 1);
  assert.equal(runs[0], received[0]?.bytes);
});

test('every payload is restored byte for byte', async () => {
  const typed = fc
    .record({
      type: fc.string({ unit: 'grapheme', minLength: 1, maxLength: 20 }),
      stamp: fc.maxSafeNat(),
      data: fc.string(),
    })
    .map(({ type, stamp, data }) => encodePayload(payload(type, data, stamp)));
  const kind = fc.constantFrom<EntryKind[]>(EntryKind.normal, EntryKind.confChange);
  const payloads = fc.array(fc.tuple(kind, fc.oneof(typed, fc.uint8Array({ maxLength: 40 }))), {
    minLength: 1,
  });
  await fc.assert(
    fc.property(payloads, (list) => {
      const entries = list.map(([entryKind, bytes], i) => ({
        index: i + 1,
        term: 1,
        ...proposedEntry(entryKind, bytes),
      }));
      const sent = [appendOf(entries)];
      assertArrives(
        decodeItems(itemRoutes.appendEntries, bytesOf(encodeItems(timestamp, sent))),
        sent,
      );
      const passedOn: FrameItem[] = [
        {
          kind: 'propose',
          partitionId: 1,
          requestId: 1,
          payloads: list.map(([, bytes]) => bytes),
          rangeVersion: 3,
        },
      ];
      assertArrives(
        decodeItems(itemRoutes.propose, bytesOf(encodeItems(timestamp, passedOn))),
        passedOn,
      );
    }),
    { seed: testSeed },
  );
});

test('an entry shows its type, timestamp and data', () => {
  const { type, data, ...decoded } = decodePayload(exampleEntries()[1] as Entry);
  const shown = {
    ...{ index: 18, term: 5, kind: 'normal', type, timestamp: decoded.timestamp },
    data: Buffer.from(data).toString('base64'),
  };
  const body = encodeItems(timestamp, [exampleItems.appendEntries]);
  assert.ok(body.includes(JSON.stringify(shown)), body);
});

/** An item as it is written, with other values in some fields. */
function writtenItem(item: FrameItem, changes: object): object {
  const body = JSON.parse(encodeItems(timestamp, [item])) as { readonly items: readonly object[] };
  return { ...body.items[0], ...changes };
}

function bodyOf(items: readonly object[]): string {
  return JSON.stringify({ timestamp, items });
}

function heartbeatWith(changes: object): string {
  return bodyOf([writtenItem(exampleItems.heartbeat, changes)]);
}

function problemOf(route: string, body: string): string {
  const { items, skippedCount, firstProblem } = decodeItems(route, bytesOf(body));
  assert.equal(items.length, 0);
  assert.equal(skippedCount, 1);
  return firstProblem ?? '';
}

test('numbers outside of their range are refused', () => {
  const changes = [
    { from: 0 },
    { to: 2_147_483_648 },
    { partitionId: -1 },
    { term: 2 ** 53 },
    { term: 1.5 },
    { leaderCommit: '1' },
    { readRound: null },
    { term: undefined },
  ];
  for (const change of changes) {
    const [name = ''] = Object.keys(change);
    assert.match(
      problemOf(itemRoutes.heartbeat, heartbeatWith(change)),
      new RegExp(`^${name} is `),
    );
  }
});

test('unknown fields, __proto__ among them, are ignored and not copied', () => {
  const body = heartbeatWith({ later: [{}] }).replace(
    '"later"',
    '"__proto__":{"term":9,"isEvil":true},"later"',
  );
  assertArrives(decodeItems(itemRoutes.heartbeat, bytesOf(body)), [exampleItems.heartbeat]);
  assert.equal(Object.hasOwn(Object.prototype, 'isEvil'), false);
});

test('the last one of two fields with the same name counts', () => {
  const body = heartbeatWith({}).replace('"term":5', '"term":4,"term":5');
  assertArrives(decodeItems(itemRoutes.heartbeat, bytesOf(body)), [exampleItems.heartbeat]);
});

function appendWith(entries: readonly object[]): string {
  return bodyOf([writtenItem(exampleItems.appendEntries, { entries })]);
}

test('invalid entries are skipped', () => {
  const entry = { index: 17, term: 5, kind: 'normal', type: 'put', data: 'aGVsbG8=' };
  const { data, ...withoutData } = entry;
  const broken: readonly [RegExp, ...object[]][] = [
    [/^entry 19 where 18 is next$/, entry, { ...entry, index: 19 }],
    [/^entry 18 behind index 16$/, { ...entry, index: 18 }],
    [/^term 4 after 5$/, entry, { ...entry, index: 18, term: 4 }],
    [/^index is 0, not/, { ...entry, index: 0 }],
    [/^index is 9007199254740991, not/, { ...entry, index: Number.MAX_SAFE_INTEGER }],
    [/^kind is "toString", not one of normal, confChange$/, { ...entry, kind: 'toString' }],
    [/^type is missing$/, { ...withoutData, type: undefined }],
    [/^type is "", not/, { ...entry, type: '' }],
    [/^type is "ö+", not/, { ...entry, type: 'ö'.repeat(128) }],
    [/^type is ".*", not/, { ...entry, type: '\ud800' }],
    [/^data is missing$/, withoutData],
    [/both payload, and type or data/, { ...entry, payload: data }],
  ];
  for (const [problem, ...entries] of broken)
    assert.match(problemOf(itemRoutes.appendEntries, appendWith(entries)), problem);
});

test('invalid base64 is refused', () => {
  const texts = [
    'A',
    'A===',
    '====',
    'AA=A',
    'AA==AAAA',
    'AAA ',
    'AA-_',
    '\u0141AAA',
    'AAA\n',
    'AA',
  ];
  for (const data of texts) {
    const entry = { index: 17, term: 5, kind: 'normal', type: 'put', data };
    assert.match(
      problemOf(itemRoutes.appendEntries, appendWith([entry])),
      /^data is .*, not base64$/,
    );
  }
});

test('the other items are kept when up to 64 are damaged', () => {
  const good = writtenItem(exampleItems.heartbeat, {});
  const withBroken = (count: number): Uint8Array =>
    bytesOf(bodyOf([good, ...Array.from({ length: count }, () => ({})), good]));
  const decoded = decodeItems(itemRoutes.heartbeat, withBroken(64));
  assert.equal(decoded.items.length, 2);
  assert.equal(decoded.skippedCount, 64);
  assert.throws(() => decodeItems(itemRoutes.heartbeat, withBroken(65)), isMalformed);
});

function isMalformed(error: unknown): boolean {
  return isKommanderError(error, 'MALFORMED_MESSAGE');
}

test('an invalid body is refused', () => {
  const deep = '['.repeat(100_000);
  const bodies = [
    ...[
      '',
      '{',
      '[]',
      'null',
      '{}',
      '{"timestamp":1}',
      '{"items":[]}',
      '{"timestamp":-1,"items":[]}',
    ],
    ...['{"timestamp":1,"items":{}}', '{"timestamp":1e400,"items":[]}', deep],
    `{"timestamp":${deep}${']'.repeat(100_000)},"items":[]}`,
  ].map(bytesOf);
  bodies.push(new Uint8Array([0x7b, 0xff, 0x7d]));
  for (const body of bodies)
    assert.throws(() => decodeItems(itemRoutes.heartbeat, body), isMalformed);
});

test('a path without a kind of item is refused', () => {
  for (const route of ['/v1/raft/nothing', '__proto__', ''])
    assert.throws(
      () => decodeItems(route, bytesOf('{}')),
      (error) => isKommanderError(error, 'ROUTE_NOT_FOUND'),
    );
});

test('a refusal arrives even if its message is too long or has half a character', () => {
  const refusedWith = (message: string): FrameItem => ({
    ...{ kind: 'proposeResponse', partitionId: 1, requestId: 1, appended: undefined },
    refused: { code: 'APPLY_FAILED', message, details: {} },
  });
  const sent = [refusedWith('x'.repeat(70_000)), refusedWith('\ud800')];
  const expected = [refusedWith('x'.repeat(65_536)), refusedWith('\ufffd')];
  assertArrives(
    decodeItems(itemRoutes.proposeResponse, bytesOf(encodeItems(timestamp, sent))),
    expected,
  );
});
