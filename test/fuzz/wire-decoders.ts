// Decoders of what peers send: frames, the stream that carries them, greetings, answers.

import { createHmac } from 'node:crypto';
import type { IncomingHttpHeaders } from 'node:http2';
import type { Socket } from 'node:net';
import { MalformedBytesError } from '../../src/base/bytes.ts';
import {
  type Announcement,
  decodeAnnouncement,
  encodeAnnouncement,
} from '../../src/discovery/multicast/announcement.ts';
import { encodePayload, OutgoingPayload } from '../../src/node/shared/formats/payload.ts';
import { type Frame, type FrameItem, Lane } from '../../src/ports/transport.ts';
import type { PeerMessage } from '../../src/raft/types.ts';
import { sampleEntries, sampleItems } from '../../src/testing/contracts/transport/sample-frames.ts';
import { parseJoin, parseLeave } from '../../src/transport/calls/node-routes.ts';
import { noAnswerError } from '../../src/transport/direct/pending-requests.ts';
import {
  decodeFailure,
  encodeFailure,
  introductionHeaders,
  readIntroduction,
} from '../../src/transport/direct/request-wire.ts';
import { FrameDecoder } from '../../src/transport/frames/frame-decoder.ts';
import { FrameEncoder } from '../../src/transport/frames/frame-encoder.ts';
import { malformed } from '../../src/transport/protocol/errors.ts';
import { handshakeWith } from '../../src/transport/protocol/handshake.ts';
import {
  decodeBatch,
  decodeItems,
  encodeItems,
  routeOf,
} from '../../src/transport/rest/frame-json.ts';
import {
  decodeAnswer,
  decodeHandshake,
  decodeProof,
  encodeAnswer,
  encodeHandshake,
  encodeProof,
} from '../../src/transport/rest/handshake-json.ts';
import { nonceBytes } from '../../src/transport/security/challenge.ts';
import { SocketLink } from '../../src/transport/socket/socket-link.ts';
import { signalFlags } from '../../src/transport/socket/socket-wire.ts';
import {
  acceptedEvent,
  handshakeHeaders,
  MessageSplitter,
  prefixBytes,
  proofMessage,
  readEvent,
  readHandshake,
  readNonce,
  readProof,
  refusedEvent,
} from '../../src/transport/stream/grpc-framing.ts';
import { BrokenRuleError, type Decoder, decoderOf, textSample } from './decoder.ts';

const frameDecoder = new FrameDecoder();
const frameEncoder = new FrameEncoder({
  frameBytesMax: 0x4000_0000,
  frameBytesTarget: 0x4000_0000,
  headroomBytes: 0,
});

/** The samples of the contract suite, with less data. */
const items = sampleItems.map((item): FrameItem => {
  if (item.kind !== 'raft' || item.message.type !== 'appendEntries') return item;
  const entries = [
    ...sampleEntries({ firstIndex: 42, term: 7, count: 8, bytes: 5 }),
    ...sampleEntries({ firstIndex: 50, term: 8, count: 1, bytes: 0 }),
    ...sampleEntries({ firstIndex: 51, term: 8, count: 2, bytes: 200 }),
  ];
  return { ...item, message: { ...item.message, entries } };
});

/** Messages of `count` partitions that are sent as one item. */
function runOf(count: number, message: PeerMessage): FrameItem[] {
  return Array.from({ length: count }, (_, partitionId) => ({
    kind: 'raft',
    partitionId,
    message,
  }));
}

const runEnvelope = { from: 1, to: 2, term: 300 } as const;

function encodeFrame(frame: Frame): Uint8Array {
  const { frames } = frameEncoder.encode(frame);
  return Buffer.concat(frames.flatMap(({ chunks }) => chunks));
}

/** Largest message of the splitter under test. */
const messageBytesMax = 65_536;

function messagesOf(chunks: readonly Uint8Array[]): Uint8Array[] {
  const messages: Uint8Array[] = [];
  const splitter = new MessageSplitter(messageBytesMax, (message) => messages.push(message));
  for (const chunk of chunks) splitter.push(chunk);
  return messages;
}

/** What a plain socket makes of its bytes: messages, and between them its answers to PINGs. */
function socketMessagesOf(chunks: readonly Uint8Array[]): Uint8Array[] {
  const seen: Uint8Array[] = [];
  const write = (bytes: Uint8Array, written: () => void): void => {
    seen.push(bytes);
    written();
  };
  const link = new SocketLink({ writable: true, write } as unknown as Socket, new Uint8Array(0));
  link.ping();
  const splitter = new MessageSplitter(messageBytesMax, (message) => seen.push(message), {
    takeSignal: (flags) => link.takeSignal(flags),
  });
  for (const chunk of chunks) splitter.push(chunk);
  return seen;
}

function chunksOf(bytes: Uint8Array, chunkBytes: number): Uint8Array[] {
  const count = Math.ceil(bytes.byteLength / chunkBytes);
  return Array.from({ length: count }, (_, i) =>
    bytes.subarray(i * chunkBytes, (i + 1) * chunkBytes),
  );
}

function stream(messages: readonly Uint8Array[]): Uint8Array {
  return Buffer.concat(
    messages.flatMap((message) => {
      const prefix = new Uint8Array(prefixBytes);
      new DataView(prefix.buffer).setUint32(1, message.byteLength);
      return [prefix, message];
    }),
  );
}

/** Header lines, as a string. */
function headerLines(headers: object): Uint8Array {
  return textSample(
    Object.entries(headers)
      .map(([name, value]) => `${name}: ${value}`)
      .join('\n'),
  );
}

function headersOf(bytes: Uint8Array): IncomingHttpHeaders {
  const lines = Buffer.from(bytes).toString().split('\n');
  return Object.fromEntries(
    lines.map((line) => {
      const [name = '', ...value] = line.split(': ');
      return [name, value.join(': ')];
    }),
  );
}

const identity = { clusterId: 'clüster/1', nodeId: 'node-a', incarnation: 12, startId: 'abc123' };

const announced: Announcement = {
  ...{ kind: 'here', nodeId: 'node-a', startId: 'abc123', endpoint: '[::1]:8001' },
  stamp: 1_800_000_000_000,
};

/** Announcements of multicast discovery, signed or not. */
function announcements(name: string, secrets: readonly string[]): Decoder {
  const group = { cluster: 'shop', secrets };
  return decoderOf({
    name,
    covers: secrets.length > 0 ? [] : ['discovery/multicast/announcement.ts#decodeAnnouncement'],
    form: 'bytes',
    samples: [
      encodeAnnouncement(group, announced),
      encodeAnnouncement(group, { ...announced, kind: 'goodbye' }),
    ],
    decode(bytes): Announcement {
      const taken = decodeAnnouncement(group, bytes);
      // It says why instead of throwing.
      if (typeof taken === 'string') throw new MalformedBytesError(taken);
      return taken;
    },
    encode: (announcement) => encodeAnnouncement(group, announcement),
    throws: ['MalformedBytesError'],
    bytesPerByte: 64,
    reseal(bytes) {
      const [secret] = secrets;
      if (secret === undefined || bytes.byteLength < 32) return bytes;
      const body = bytes.subarray(0, -32);
      return Buffer.concat([body, createHmac('sha256', secret).update(body).digest()]);
    },
  });
}

/** A payload that JSON shows in its parts. */
const shownPayload = encodePayload(new OutgoingPayload(Buffer.from('püt'), Buffer.from('hello')));

/** What is posted to the route of `item`. */
function restItems(item: FrameItem): Decoder {
  const route = routeOf(item);
  const sent = item.kind === 'propose' ? { ...item, payloads: [shownPayload, shownPayload] } : item;
  return decoderOf({
    name: `rest-${route.slice(route.lastIndexOf('/') + 1)}`,
    covers: ['transport/rest/frame-json.ts#decodeItems', 'transport/rest/json-codec.ts#readBody'],
    form: 'json',
    samples: [[item], [sent, item], []].map((list) => textSample(encodeItems(7_000_000, list))),
    decode: (bytes) => decodeItems(route, bytes),
    encode: ({ timestamp, items: received }) => textSample(encodeItems(timestamp, received)),
    throws: ['MALFORMED_MESSAGE'],
    bytesPerByte: 128,
    weight: 0.25,
  });
}

/** A node whose members can be changed at will. */
export const wireDecoders: readonly Decoder[] = [
  decoderOf({
    name: 'raft-routes',
    covers: [
      'transport/calls/node-routes.ts#parseJoin',
      'transport/calls/node-routes.ts#parseLeave',
    ],
    form: 'json',
    samples: [
      textSample('{"nodeId":"b","partitionId":1,"as":"learner"}'),
      textSample('{"nodeId":"b","partitionId":0}'),
    ],
    decode(body) {
      if (parseJoin(body).as === undefined) parseLeave(body);
    },
    throws: ['INVALID_ARGUMENT'],
    bytesPerByte: 200,
  }),
  announcements('announcement', []),
  announcements('signed-announcement', ['s3cret']),
  decoderOf({
    name: 'frame',
    covers: ['transport/frames/heartbeat-runs.ts#readHeartbeatRun'],
    form: 'protobuf',
    samples: [
      ...[undefined, 4_000].flatMap((readRound) => [
        encodeFrame({
          timestamp: 1,
          items: runOf(9, { type: 'heartbeat', ...runEnvelope, leaderCommit: 70_000, readRound }),
        }),
        encodeFrame({
          timestamp: 1,
          items: runOf(1_000, { type: 'heartbeatResponse', ...runEnvelope, readRound }),
        }),
      ]),
      ...items.map((item) => encodeFrame({ timestamp: 7_000_000_000_000, items: [item] })),
      encodeFrame({ timestamp: 1, items }),
      encodeFrame({ timestamp: 0, items: [] }),
    ],
    decode: (bytes) => frameDecoder.decode(bytes).frame,
    encode: encodeFrame,
    throws: ['MALFORMED_MESSAGE'],
    bytesPerByte: 128,
    weight: 6,
  }),
  decoderOf({
    name: 'message-stream',
    covers: [],
    form: 'bytes',
    samples: [
      stream([new Uint8Array(0), new Uint8Array(3).fill(1), new Uint8Array(300).fill(2)]),
      stream([new Uint8Array(1_000).fill(5)]),
    ],
    decode(bytes) {
      const whole = messagesOf([bytes]);
      const pieces = messagesOf(chunksOf(bytes, 1 + ((bytes.at(-1) ?? 0) % 13)));
      if (Buffer.compare(stream(whole), stream(pieces)) !== 0)
        throw new BrokenRuleError('messages depend on how their bytes arrive');
    },
    throws: ['MALFORMED_MESSAGE'],
    bytesPerByte: 600,
  }),
  decoderOf({
    name: 'socket-stream',
    covers: [],
    form: 'bytes',
    samples: [
      Buffer.concat([
        Uint8Array.of(signalFlags.ping, 0, 0, 0, 0),
        stream([new Uint8Array(40).fill(1), new Uint8Array(0)]),
        Uint8Array.of(signalFlags.pong, 0, 0, 0, 0),
        Uint8Array.of(signalFlags.receiving, 0, 0, 0, 0),
      ]),
      stream([new Uint8Array(60).fill(5)]),
    ],
    decode(bytes) {
      const whole = socketMessagesOf([bytes]);
      const pieces = socketMessagesOf(chunksOf(bytes, 1 + ((bytes.at(-1) ?? 0) % 13)));
      if (Buffer.compare(stream(whole), stream(pieces)) !== 0)
        throw new BrokenRuleError('messages and PINGs depend on how their bytes arrive');
    },
    throws: ['MALFORMED_MESSAGE'],
    bytesPerByte: 600,
  }),
  decoderOf({
    name: 'greeting',
    covers: ['transport/stream/grpc-framing.ts#readHandshake'],
    form: 'text',
    samples: [
      headerLines(handshakeHeaders({ handshake: handshakeWith('node-b', Lane.control, identity) })),
      headerLines(
        handshakeHeaders({
          handshake: {
            ...handshakeWith('node-b', Lane.bulk, { ...identity, clusterId: '' }),
            directories: ['2e', 'c0'],
          },
        }),
      ),
    ],
    decode: (bytes) => readHandshake(headersOf(bytes)),
    encode: (greeting) => headerLines(handshakeHeaders({ handshake: greeting })),
    throws: ['MALFORMED_MESSAGE'],
    bytesPerByte: 200,
  }),
  decoderOf({
    name: 'greeting-nonce',
    covers: ['transport/stream/grpc-framing.ts#readNonce'],
    form: 'text',
    samples: [headerLines({ 'kommander-nonce': 'a1'.repeat(nonceBytes) })],
    decode: (bytes) => readNonce(headersOf(bytes)),
    encode: (nonce) => headerLines({ 'kommander-nonce': Buffer.from(nonce).toString('hex') }),
    throws: ['MALFORMED_MESSAGE', 'NOT_AUTHENTICATED'],
    bytesPerByte: 200,
    weight: 0.25,
  }),
  decoderOf({
    name: 'question-introduction',
    covers: ['transport/direct/request-wire.ts#readIntroduction'],
    form: 'text',
    samples: [undefined, new Uint8Array(nonceBytes)].map((nonce) =>
      headerLines(introductionHeaders({ nodeId: 'node-a', nonce })),
    ),
    decode: (bytes) => readIntroduction(headersOf(bytes)),
    encode: (introduction) => headerLines(introductionHeaders(introduction)),
    throws: ['MALFORMED_MESSAGE'],
    bytesPerByte: 200,
    weight: 0.25,
  }),
  decoderOf({
    name: 'question-failure',
    covers: ['transport/direct/request-wire.ts#decodeFailure'],
    form: 'json',
    samples: [encodeFailure(noAnswerError('[::1]:8001', 'the link is cut'))],
    decode: decodeFailure,
    throws: ['MALFORMED_MESSAGE'],
    bytesPerByte: 128,
    weight: 0.25,
  }),
  decoderOf({
    name: 'stream-proof',
    covers: ['transport/stream/grpc-framing.ts#readProof'],
    form: 'protobuf',
    samples: [proofMessage(new Uint8Array(32).fill(7)).subarray(prefixBytes)],
    decode: readProof,
    encode: (proof) => proofMessage(proof).subarray(prefixBytes),
    throws: ['MALFORMED_MESSAGE'],
    bytesPerByte: 400,
    weight: 0.25,
  }),
  decoderOf({
    name: 'stream-event',
    covers: ['transport/stream/grpc-framing.ts#readEvent'],
    form: 'protobuf',
    samples: [
      acceptedEvent(identity, 1).subarray(prefixBytes),
      refusedEvent(malformed('what came is nothing')).subarray(prefixBytes),
    ],
    decode: readEvent,
    throws: ['MALFORMED_MESSAGE'],
    bytesPerByte: 400,
  }),
  ...items.map(restItems),
  decoderOf({
    name: 'rest-batch',
    covers: ['transport/rest/frame-json.ts#decodeBatch'],
    form: 'json',
    samples: items.map((item) => {
      const request = `{"path":"${routeOf(item)}","body":${encodeItems(7_000_000, [item])}}`;
      return textSample(`[${request},${request}]`);
    }),
    decode: decodeBatch,
    throws: ['MALFORMED_MESSAGE'],
    bytesPerByte: 128,
    weight: 0.25,
  }),
  decoderOf({
    name: 'rest-handshake',
    covers: ['transport/rest/handshake-json.ts#decodeHandshake'],
    form: 'json',
    samples: [undefined, 'f'.repeat(32)].map((nonce) =>
      textSample(
        encodeHandshake({
          ...handshakeWith('node-b', Lane.bulk, identity),
          nonce,
          directories: ['2e', 'c0'],
        }),
      ),
    ),
    decode: decodeHandshake,
    encode: (greeting) => textSample(encodeHandshake(greeting)),
    throws: ['MALFORMED_MESSAGE'],
    bytesPerByte: 128,
  }),
  decoderOf({
    name: 'rest-proof',
    covers: ['transport/rest/handshake-json.ts#decodeProof'],
    form: 'json',
    samples: [textSample(encodeProof('b2'.repeat(32)))],
    decode: decodeProof,
    encode: (proof) => textSample(encodeProof(proof)),
    throws: ['MALFORMED_MESSAGE'],
    bytesPerByte: 128,
    weight: 0.25,
  }),
  decoderOf({
    name: 'rest-accepted',
    covers: ['transport/rest/handshake-json.ts#decodeAnswer'],
    form: 'json',
    samples: [
      textSample(encodeAnswer({ accepted: { ...identity, protocolVersion: 1 } })),
      textSample(encodeAnswer({ challenged: { nonce: 'a1'.repeat(16) }, proof: 'b2'.repeat(32) })),
      textSample(
        encodeAnswer({ refused: { code: 'WRONG_NODE', message: 'no', details: { actual: 'b' } } }),
      ),
    ],
    decode: decodeAnswer,
    encode: (answer) => textSample(encodeAnswer(answer)),
    throws: ['MALFORMED_MESSAGE'],
    bytesPerByte: 128,
  }),
];
