// A node sends frames (batches of Raft messages) to a peer on one long gRPC stream. This file has
// what gRPC puts around them, written by hand over node:http2, and compatible with any
// implementation of gRPC. A plain socket carries the same (socket/socket-wire.ts).
//
// - Every message has a prefix of five bytes, by which `MessageSplitter` cuts up the stream.
// - The request's headers are the handshake: which node calls which, in which cluster.
// - The response consists of events, which accept or refuse the handshake. With a shared secret,
//   the first is a challenge, which the caller answers with a proof of that secret.

import type { IncomingHttpHeaders, OutgoingHttpHeaders } from 'node:http2';
import { create, fromBinary, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import { assert, must } from '../../base/assert.ts';
import type { KommanderError } from '../../base/errors.ts';
import { Lane, type NodeIdentity } from '../../ports/transport.ts';
import type { EncodedFrame } from '../frames/frame-encoder.ts';
import {
  FrameSchema,
  type StreamEvent,
  StreamEventSchema,
} from '../generated/kommander/v1/raft_pb.ts';
import { malformed } from '../protocol/errors.ts';
import { directoriesPattern, type Handshake } from '../protocol/handshake.ts';
import { missingNonceError, type ProvenHandshake } from '../security/challenge.ts';
import {
  acceptedAnswer,
  hexOf,
  refusedAnswer,
  type ServerAnswer,
  serverProof,
} from '../security/secret-proof.ts';
import type { ReadBuffer } from './read-buffer.ts';

export const streamPath = '/kommander.v1.Raft/Stream';
export const grpcContentType = 'application/grpc+proto';
/**
 * In the response of a node that takes plain sockets too. Its value is random for every start of
 * the node, so that a caller can tell whether it has tried this offer already.
 */
export const offerHeader = 'kommander-socket-offer';
/** In front of every message: one byte of flags, and four bytes of length, big-endian. */
export const prefixBytes = 5;
/** In a request: the caller echoes `pingMessage`. In its response: the milliseconds between two. */
export const pingHeader = 'kommander-pings';
export const pingMessage: Buffer = Buffer.alloc(prefixBytes);
/**
 * The most bytes that are allocated for a message before they arrive. That is enough for a usual
 * full frame.
 */
const partialBytesMin = 1_114_112;
/**
 * A message that arrives in several chunks is copied together, and the chunks can then be freed
 * without waiting for the garbage collector (`read-buffer.ts`). That is done only for messages of
 * at least this size. Freeing has a cost: once any buffer in the process has been detached, V8
 * checks for that at every access to a typed array.
 */
const freeingBytesMin = 262_144;
/** Characters of a cluster id in a handshake. */
const clusterIdCharsMax = 256;

/** The status codes of gRPC that this transport uses. */
export const grpcStatus = {
  ok: 0,
  invalidArgument: 3,
  failedPrecondition: 9,
  unauthenticated: 16,
} as const;

/** Fills in the prefix of a frame that was encoded with `prefixBytes` of headroom. */
export function sealPrefix({ chunks, byteLength }: EncodedFrame): void {
  const first = chunks[0] as Uint8Array;
  const messageBytes = byteLength - prefixBytes;
  first[0] = 0;
  first[1] = messageBytes >>> 24;
  first[2] = messageBytes >>> 16;
  first[3] = messageBytes >>> 8;
  first[4] = messageBytes;
}

export interface SplitterOptions {
  /** Frees the chunks of large messages; the caller must not keep chunks then. */
  readonly read?: ReadBuffer;
  /**
   * Handles a signal (an empty message with non-zero flags, such as a PING), and may throw
   * MALFORMED_MESSAGE. Without it, no message may have flags.
   */
  readonly takeSignal?: ((flags: number) => void) | undefined;
}

/** Splits a stream of bytes into messages. */
export class MessageSplitter {
  readonly #messageBytesMax: number;
  readonly #onMessage: (message: Uint8Array) => void;
  readonly #read: ReadBuffer | undefined;
  readonly #takeSignal: SplitterOptions['takeSignal'];
  readonly #prefix: Uint8Array = new Uint8Array(prefixBytes);
  #prefixLength = 0;
  /** Buffer of an incomplete message, the bytes that have arrived, and the message's length. */
  #partial: Uint8Array | undefined;
  #partialLength = 0;
  #messageLength = 0;
  #isStopped = false;

  /** @param onMessage gets views of bytes that never change afterwards */
  constructor(
    messageBytesMax: number,
    onMessage: (message: Uint8Array) => void,
    { read, takeSignal }: SplitterOptions = {},
  ) {
    this.#takeSignal = takeSignal;
    this.#read = read;
    this.#messageBytesMax = messageBytesMax;
    this.#onMessage = onMessage;
  }

  /** Whether a message has begun to arrive, and is not complete. */
  get isWithinMessage(): boolean {
    return this.#partial !== undefined;
  }

  /** No message is passed on any more, not even from the chunk that is being split. */
  stop(): void {
    this.#isStopped = true;
    this.#partial = undefined;
  }

  /**
   * Takes a chunk.
   *
   * @throws MALFORMED_MESSAGE a message is compressed, or too large
   */
  push(chunk: Uint8Array): void {
    const length = chunk.byteLength - prefixBytes;
    const isBetween = this.#partial === undefined && this.#prefixLength === 0 && !this.#isStopped;
    // The usual chunk is exactly one message. `ReadBuffer` need not be told: it treats a chunk that
    // it has not seen as still in use.
    if (isBetween && length >= 0 && chunk[0] === 0 && this.#lengthAt(chunk, 0) === length)
      this.#onMessage(new Uint8Array(chunk.buffer, chunk.byteOffset + prefixBytes, length));
    else this.#split(chunk);
  }

  #split(chunk: Uint8Array): void {
    this.#read?.noteChunk(
      chunk,
      this.#partial !== undefined && this.#messageLength >= freeingBytesMin,
    );
    let at = 0;
    while (at < chunk.byteLength && !this.#isStopped) {
      if (this.#partial !== undefined) at = this.#fill(chunk, at);
      else if (this.#prefixLength === 0 && chunk.byteLength - at >= prefixBytes)
        at = this.#begin(chunk, this.#takePrefix(chunk, at), at + prefixBytes);
      else at = this.#gatherPrefix(chunk, at);
    }
  }

  /** For a prefix that arrives in several chunks. */
  #gatherPrefix(chunk: Uint8Array, at: number): number {
    this.#prefix[this.#prefixLength++] = chunk[at] as number;
    if (this.#prefixLength < prefixBytes) return at + 1;
    this.#prefixLength = 0;
    return this.#begin(chunk, this.#takePrefix(this.#prefix, 0), at + 1);
  }

  /** The length of the message that follows; undefined if the prefix is a signal. */
  #takePrefix(bytes: Uint8Array, at: number): number | undefined {
    const flags = bytes[at] as number;
    if (flags === 0) return this.#lengthAt(bytes, at);
    if (this.#takeSignal === undefined || this.#lengthAt(bytes, at) > 0)
      throw malformed(`a message has flags ${flags}; none are supported`);
    this.#takeSignal(flags);
    return undefined;
  }

  #lengthAt(bytes: Uint8Array, at: number): number {
    const length =
      (bytes[at + 1] as number) * 0x100_0000 +
      (((bytes[at + 2] as number) << 16) |
        ((bytes[at + 3] as number) << 8) |
        (bytes[at + 4] as number));
    if (length > this.#messageBytesMax)
      throw malformed(`a message of ${length} bytes; ${this.#messageBytesMax} are allowed`);
    return length;
  }

  #begin(chunk: Uint8Array, length: number | undefined, at: number): number {
    if (length === undefined) return at;
    const end = at + length;
    if (end <= chunk.byteLength) {
      this.#read?.retain();
      this.#onMessage(chunk.subarray(at, end));
      return end;
    }
    // The buffer is not zeroed, because it is passed on only when it is full.
    this.#partial = Buffer.allocUnsafeSlow(Math.min(length, partialBytesMin));
    this.#partialLength = 0;
    this.#messageLength = length;
    return at;
  }

  #fill(chunk: Uint8Array, at: number): number {
    const length = Math.min(this.#messageLength - this.#partialLength, chunk.byteLength - at);
    const partial = this.#ensureCapacity(this.#partialLength + length);
    partial.set(chunk.subarray(at, at + length), this.#partialLength);
    this.#partialLength += length;
    assert(this.#partialLength <= this.#messageLength, 'a message is not overfilled');
    if (this.#partialLength === this.#messageLength) {
      this.#partial = undefined;
      this.#onMessage(partial);
    }
    return at + length;
  }

  /** Grows with the bytes that arrive: announcing a large message must not cost memory. */
  #ensureCapacity(length: number): Uint8Array {
    const partial = must(this.#partial, 'a message is being filled');
    if (length <= partial.byteLength) return partial;
    const grown = Buffer.allocUnsafeSlow(
      Math.min(this.#messageLength, Math.max(length, 2 * partial.byteLength)),
    );
    grown.set(partial.subarray(0, this.#partialLength));
    this.#partial = grown;
    return grown;
  }
}

/** A handshake as request metadata. */
export function handshakeHeaders({
  handshake,
  nonce,
}: {
  readonly handshake: Handshake;
  /** With a shared secret: the caller's random bytes for the proofs. */
  readonly nonce?: Uint8Array | undefined;
}): OutgoingHttpHeaders {
  return {
    ...(nonce && { 'kommander-nonce': hexOf(nonce) }),
    'kommander-cluster-id': encodeURIComponent(handshake.clusterId.toWellFormed()),
    'kommander-node-id': handshake.nodeId,
    'kommander-incarnation': String(handshake.incarnation),
    'kommander-start-id': handshake.startId,
    ...(handshake.directories && { 'kommander-directories': handshake.directories.join() }),
    'kommander-peer-id': handshake.peerId,
    'kommander-lane': handshake.lane,
    'kommander-protocol-min': String(handshake.versionMin),
    'kommander-protocol-max': String(handshake.versionMax),
  };
}

/**
 * Reads a handshake.
 *
 * @throws MALFORMED_MESSAGE a header is missing or invalid
 */
export function readHandshake(headers: IncomingHttpHeaders): Handshake {
  const lane = headerText(headers, 'lane');
  if (!isLane(lane)) throw badHandshake('lane');
  return {
    clusterId: readClusterId(headers),
    nodeId: headerText(headers, 'node-id'),
    incarnation: headerNumber(headers, 'incarnation'),
    startId: readStartId(headers),
    directories: readDirectories(headers),
    peerId: headerText(headers, 'peer-id'),
    lane,
    versionMin: headerNumber(headers, 'protocol-min'),
    versionMax: headerNumber(headers, 'protocol-max'),
  };
}

/**
 * The caller's random bytes for the proofs.
 *
 * @throws NOT_AUTHENTICATED the caller sends none, since it has no secret
 * @throws MALFORMED_MESSAGE
 */
export function readNonce(headers: IncomingHttpHeaders): Uint8Array {
  if (headers['kommander-nonce'] === undefined) throw missingNonceError();
  const text = headerText(headers, 'nonce');
  if (!/^[0-9a-f]{32}$/.test(text)) throw badHandshake('nonce');
  return Buffer.from(text, 'hex');
}

function isLane(text: string): text is Lane {
  return Object.hasOwn(Lane, text);
}

function readClusterId(headers: IncomingHttpHeaders): string {
  const text = headerText(headers, 'cluster-id', clusterIdCharsMax * 12);
  try {
    const clusterId = decodeURIComponent(text);
    if (clusterId.length <= clusterIdCharsMax) return clusterId;
  } catch (error) {
    if (!(error instanceof URIError)) throw error;
  }
  throw badHandshake('cluster-id');
}

function readStartId(headers: IncomingHttpHeaders): string {
  const text = headerText(headers, 'start-id');
  if (!/^[A-Za-z0-9]+$/.test(text)) throw badHandshake('start-id');
  return text;
}

function readDirectories(headers: IncomingHttpHeaders): string[] | undefined {
  const text = headers['kommander-directories'];
  if (text === undefined) return undefined;
  if (typeof text !== 'string' || !directoriesPattern.test(text)) throw badHandshake('directories');
  return text.split(',');
}

function headerText(headers: IncomingHttpHeaders, name: string, charsMax = 64): string {
  const value = headers[`kommander-${name}`];
  if (typeof value !== 'string' || value.length > charsMax) throw badHandshake(name);
  return value;
}

function headerNumber(headers: IncomingHttpHeaders, name: string): number {
  const text = headerText(headers, name);
  const value = /^\d{1,16}$/.test(text) ? Number(text) : Number.NaN;
  if (!Number.isSafeInteger(value)) throw badHandshake(name);
  return value;
}

function badHandshake(name: string): KommanderError {
  return malformed(`the header kommander-${name} of the handshake is missing or invalid`);
}

/**
 * The event that accepts a handshake, with prefix. The caller encodes its frames for
 * `protocolVersion` from now on.
 */
export function acceptedEvent(
  identity: Omit<NodeIdentity, 'startId'>,
  protocolVersion: number,
  proven?: ProvenHandshake,
): Uint8Array {
  return answerEvent(acceptedAnswer({ ...identity, protocolVersion }), proven);
}

/** The event that refuses a handshake or ends a stream, with prefix. */
export function refusedEvent(error: KommanderError, proven?: ProvenHandshake): Uint8Array {
  return answerEvent(refusedAnswer(error), proven);
}

function answerEvent(answer: ServerAnswer, proven: ProvenHandshake | undefined): Uint8Array {
  const proof = proven && serverProof(proven.secret, proven.transcript, answer);
  const value = { ...answer.value, ...(proof && { proof }) };
  const event = { case: answer.case, value } as StreamEvent['event'];
  return eventBytes(event);
}

/** The event that asks for a proof, with prefix. */
export function challengedEvent(nonce: Uint8Array): Uint8Array {
  return eventBytes({ case: 'challenged', value: { nonce } });
}

/** The frame that answers a challenge, with prefix. */
export function proofMessage(proof: Uint8Array): Uint8Array {
  return withPrefix(toBinary(FrameSchema, create(FrameSchema, { proof })));
}

/** @throws MALFORMED_MESSAGE */
export function readProof(bytes: Uint8Array): Uint8Array {
  try {
    return fromBinary(FrameSchema, bytes).proof;
  } catch (error) {
    throw malformed(`a proof of ${bytes.byteLength} bytes is broken`, error);
  }
}

function eventBytes(
  event: NonNullable<MessageInitShape<typeof StreamEventSchema>['event']>,
): Uint8Array {
  return withPrefix(toBinary(StreamEventSchema, create(StreamEventSchema, { event })));
}

function withPrefix(message: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(prefixBytes + message.byteLength);
  sealPrefix({ chunks: [bytes], byteLength: bytes.byteLength });
  bytes.set(message, prefixBytes);
  return bytes;
}

/** @throws MALFORMED_MESSAGE */
export function readEvent(bytes: Uint8Array): StreamEvent['event'] {
  try {
    return fromBinary(StreamEventSchema, bytes).event;
  } catch (error) {
    throw malformed(`an answer of ${bytes.byteLength} bytes is broken`, error);
  }
}

/** Shortens text that came from a peer, and percent-encodes it for the header `grpc-message`. */
export function grpcMessage(text: string): string {
  return encodeURI(text.slice(0, 512).toWellFormed());
}
