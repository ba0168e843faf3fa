// The decoders of sessions and tickets.

import { decodeLedger, encodeLedger } from '../../src/node/replica/sessions/table-format.ts';
import { enter } from '../../src/node/replica/sessions/table-updates.ts';
import { newLedger } from '../../src/node/replica/state/sessions.ts';
import {
  decodeLedgerRequest,
  type LedgerRequest,
  ledgerPayload,
  noCommands,
} from '../../src/node/shared/formats/ledger-entries.ts';
import { type Decoder, decoderOf } from './decoder.ts';

const data = Uint8Array.of(1, 2, 3);
const write = {
  id: { session: 'korder', sequence: 1, stamp: 900, fingerprint: 7 },
  isBatch: true,
  commands: [{ type: 'put', data }],
};
const requests: readonly LedgerRequest[] = [
  { kind: 'write', ...write },
  { kind: 'prepare', ...write, ticketMs: 500, hash: 70_000, isKeyed: true },
  { kind: 'decide', ticket: 't1-2-3', decision: 'committed', ...noCommands },
];
const ledger = newLedger();
for (const request of requests) {
  const place = { partitionId: 1, index: ledger.index + 1, term: 2, timestamp: 901 };
  enter(ledger, request, { place, results: [data, '7'] });
}
const shared = {
  form: 'bytes',
  throws: ['MalformedBytesError'],
  bytesPerByte: 512,
  weight: 0.5,
} as const;

export const ledgerDecoders: readonly Decoder[] = [
  decoderOf({
    ...shared,
    name: 'ledger-request',
    covers: ['node/shared/formats/ledger-entries.ts#decodeLedgerRequest'],
    samples: requests.map((request) => ledgerPayload(request).data),
    decode: decodeLedgerRequest,
    encode: (request) => ledgerPayload(request).data,
  }),
  decoderOf({
    ...shared,
    name: 'ledger',
    covers: ['node/replica/sessions/table-format.ts#decodeLedger'],
    samples: [Buffer.concat([...encodeLedger(ledger)])],
    decode: (bytes) => [...decodeLedger(bytes)].at(-1) ?? newLedger(),
    encode: (value) => Buffer.concat([...encodeLedger(value)]),
  }),
];
