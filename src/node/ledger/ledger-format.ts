// A ledger as bytes: the part `ledger` of a snapshot (docs/internals/ledger.md, "Formats").

import { ByteReader, ByteWriter } from '../../base/bytes.ts';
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
} from '../../base/codec.ts';
import { packedResult } from '../results.ts';
import { keep, receiptsOf } from './bookkeeping.ts';
import { commandsCodec, commandsMax, decisions, writeIdCodec } from './entries.ts';
import { type EntryPlace, type Ledger, newLedger, type Receipt, type Ticket } from './state.ts';

/** The receipts follow it, up to the end of the part. */
interface Head extends Pick<Ledger, 'index' | 'horizon' | 'placeholders'> {
  readonly tickets: readonly Ticket[];
}

/** What a `Map` can hold. The limits of a ledger are far lower, but a merge adds two of them. */
export const tableSizeMax = 16_777_216;

export const receiptCodec: Codec<Receipt> = record<Receipt>({
  place: record<EntryPlace>({ partitionId: whole, index: whole, term: whole, timestamp: whole }),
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
    horizon: whole,
    placeholders: record<Ledger['placeholders']>({ fromIndex: whole, throughIndex: whole }),
    tickets: list(ticketCodec, tableSizeMax),
  }),
);

/** Receipts that are encoded or decoded before the node may answer its peers again. */
const sliceReceiptsMax = 4_096;

/** The ledger as it is now, in pieces that are encoded when they are asked for. */
export function encodeLedger(ledger: Ledger): Iterable<Uint8Array> {
  const head = { ...ledger, tickets: [...ledger.open.values()] };
  const receipts = receiptsOf(ledger);
  return {
    *[Symbol.iterator]() {
      const writer = new ByteWriter();
      headCodec.write(writer, head);
      for (const [at, receipt] of receipts.entries()) {
        if (at > 0 && at % sliceReceiptsMax === 0) yield writer.finish();
        receiptCodec.write(writer, receipt);
      }
      yield writer.finish();
    },
  };
}

/** Yields the growing ledger after each slice. Open tickets keep views of `bytes`. @throws MalformedBytesError */
export function* decodeLedger(bytes: Uint8Array): Generator<Ledger, void> {
  const reader = new ByteReader(bytes);
  const { tickets, ...rest } = headCodec.read(reader);
  const ledger = { ...newLedger(), ...rest };
  for (const open of tickets) ledger.open.set(open.ticket, open);
  for (let count = 1; reader.remaining > 0; count++) {
    const receipt = receiptCodec.read(reader);
    keep(ledger, receipt);
    if (count % sliceReceiptsMax === 0) yield ledger;
  }
  yield ledger;
}
