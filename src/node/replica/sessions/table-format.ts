// A session table as bytes: the part `ledger` of a snapshot
// (docs/internals/stored-formats.md#the-session-table).

import { ByteReader, ByteWriter, MalformedBytesError } from '../../../base/bytes.ts';
import {
  type Codec,
  choice,
  flag,
  list,
  optional,
  record,
  text,
  versioned,
  whole,
} from '../../../base/codec.ts';
import {
  commandsCodec,
  commandsMax,
  compactResult,
  decisions,
  packedResult,
  writeIdCodec,
} from '../../shared/index.ts';
import type { EntryLocation, Receipt } from '../state/cached-responses.ts';
import { newSessionTable, type SessionTable, type Ticket } from '../state/sessions.ts';
import { keep, receiptsOf } from './table-updates.ts';

/**
 * The head of the part. The open tickets (prepared writes) follow, and then the receipts (cached
 * responses), up to the end of the part.
 */
interface Head extends Pick<SessionTable, 'index' | 'forgottenStamp' | 'placeholders'> {
  readonly ticketCount: number;
}

/** What has not been decoded yet. */
interface Input {
  reader: ByteReader;
  /** Chunks that follow the bytes of `reader`. */
  readonly chunks: Uint8Array[];
  /** The bytes of the part that come after those of `reader`. */
  laterBytes: number;
  /** The bytes decoded since the last pause. */
  sliceBytes: number;
}

/**
 * Yields the growing session table at each pause, and takes the next chunk of the part then, if
 * there is one left.
 */
type Decoding<Result> = Generator<SessionTable, Result, Uint8Array | undefined>;

/**
 * The most entries that a `Map` can hold. The limits of a session table are far lower, but a merge
 * adds two session tables.
 */
export const tableSizeMax = 16_777_216;

export const receiptCodec: Codec<Receipt> = record<Receipt>({
  place: record<EntryLocation>({ partitionId: whole, index: whole, term: whole, timestamp: whole }),
  sinceIndex: whole,
  id: optional(writeIdCodec),
  ticket: optional(text),
  decision: optional(choice(decisions)),
  isBatch: flag,
  results: optional(list(packedResult, commandsMax)),
});

const ticketCodec = record<Ticket>({
  ticket: text,
  timestamp: whole,
  deadline: whole,
  hash: optional(whole),
  isKeyed: flag,
  bytes: whole,
  isBatch: flag,
  commands: commandsCodec,
});

const headCodec = versioned(
  1,
  record<Head>({
    index: whole,
    forgottenStamp: whole,
    placeholders: record<SessionTable['placeholders']>({ fromIndex: whole, throughIndex: whole }),
    ticketCount: whole,
  }),
);

/**
 * Bytes that are encoded or decoded before the node may answer its peers again. A ticket or receipt
 * is not divided.
 */
export const sliceBytesMin = 262_144;

/** The session table as it is now, in chunks that are encoded when they are asked for. */
export function encodeSessionTable(sessionTable: SessionTable): Iterable<Uint8Array> {
  const tickets = [...sessionTable.open.values()];
  const head = { ...sessionTable, ticketCount: tickets.length };
  const receipts = receiptsOf(sessionTable);
  return {
    *[Symbol.iterator]() {
      const writer = new ByteWriter();
      headCodec.write(writer, head);
      yield* slicesOf(writer, ticketCodec, tickets);
      yield* slicesOf(writer, receiptCodec, receipts);
      yield writer.finish();
    },
  };
}

/**
 * Decodes a part that arrives in chunks, so that the part is never in memory as a whole. Open
 * tickets keep views of the chunks.
 *
 * @param byteLength of the whole part
 * @throws MalformedBytesError
 */
export function* decodeSessionTable(
  first: Uint8Array,
  byteLength: number = first.byteLength,
): Decoding<void> {
  const laterBytes = byteLength - first.byteLength;
  const input: Input = { reader: new ByteReader(first), chunks: [], laterBytes, sliceBytes: 0 };
  const sessionTable = newSessionTable();
  const { ticketCount, ...head } = yield* nextValue(input, headCodec, sessionTable);
  Object.assign(sessionTable, head);
  for (let count = 0; count < ticketCount; count++) {
    const open = yield* nextValue(input, ticketCodec, sessionTable);
    sessionTable.open.set(open.ticket, open);
  }
  while (input.reader.remaining + input.laterBytes > 0) {
    const receipt = yield* nextValue(input, receiptCodec, sessionTable);
    keep(sessionTable, { ...receipt, results: receipt.results?.map(compactResult) });
  }
  yield sessionTable;
}

function* slicesOf<Value>(
  writer: ByteWriter,
  codec: Codec<Value>,
  values: Iterable<Value>,
): Generator<Uint8Array, void> {
  for (const value of values) {
    if (writer.length >= sliceBytesMin) yield writer.finish();
    codec.write(writer, value);
  }
}

/**
 * The format has no lengths of records, so a value that the end of a chunk has cut is read again
 * with more bytes.
 */
function* nextValue<Value>(
  input: Input,
  codec: Codec<Value>,
  sessionTable: SessionTable,
): Decoding<Value> {
  if (input.sliceBytes >= sliceBytesMin) yield* pause(input, sessionTable);
  for (;;) {
    const { reader } = input;
    const start = reader.at;
    try {
      const value = codec.read(reader);
      input.sliceBytes += reader.at - start;
      return value;
    } catch (error) {
      if (!(error instanceof MalformedBytesError) || input.laterBytes === 0) throw error;
    }
    const rest = reader.bytes.subarray(start);
    // Each attempt has twice the bytes of the one before, so all attempts together cost at most
    // twice the last one.
    const wantedBytes = Math.min(Math.max(1, rest.byteLength), input.laterBytes);
    while (input.chunks.reduce((sum, { length }) => sum + length, 0) < wantedBytes) {
      const hasPiece = yield* pause(input, sessionTable);
      if (!hasPiece) throw new MalformedBytesError('the part is shorter than its length');
    }
    input.reader = new ByteReader(joined([rest, ...input.chunks.splice(0)]));
    input.laterBytes -= input.reader.remaining - rest.byteLength;
  }
}

/** @returns whether a chunk has arrived */
function* pause(input: Input, sessionTable: SessionTable): Decoding<boolean> {
  input.sliceBytes = 0;
  const piece = yield sessionTable;
  if (piece !== undefined) input.chunks.push(piece);
  return piece !== undefined;
}

/** The result is not a `Buffer`, because a state machine gets views of it. */
function joined(pieces: readonly Uint8Array[]): Uint8Array {
  const { buffer, byteOffset, byteLength } = Buffer.concat(pieces);
  return new Uint8Array(buffer, byteOffset, byteLength);
}
