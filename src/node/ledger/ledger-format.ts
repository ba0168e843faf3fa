// A ledger as bytes: the part `ledger` of a snapshot (docs/internals/ledger.md, "Formats").

import {
  type Codec,
  choice,
  decode,
  encode,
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

interface StoredLedger extends Pick<Ledger, 'index' | 'horizon' | 'placeholders'> {
  readonly receipts: readonly Receipt[];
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

const ledgerCodec = versioned(
  1,
  record<StoredLedger>({
    index: whole,
    horizon: whole,
    placeholders: record<Ledger['placeholders']>({ fromIndex: whole, throughIndex: whole }),
    receipts: list(receiptCodec, tableSizeMax),
    tickets: list(ticketCodec, tableSizeMax),
  }),
);

export function encodeLedger(ledger: Ledger): Uint8Array {
  return encode(ledgerCodec, {
    ...ledger,
    receipts: receiptsOf(ledger),
    tickets: [...ledger.open.values()],
  });
}

/** Open tickets keep views of `bytes`. @throws MalformedBytesError */
export function decodeLedger(bytes: Uint8Array): Ledger {
  const { receipts, tickets, ...rest } = decode(ledgerCodec, bytes);
  const ledger = { ...newLedger(), ...rest };
  for (const receipt of receipts) keep(ledger, receipt);
  for (const open of tickets) ledger.open.set(open.ticket, open);
  return ledger;
}
