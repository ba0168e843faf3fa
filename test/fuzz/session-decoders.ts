// The decoders of sessions and tickets.

import {
  decodeSessionTable,
  encodeSessionTable,
} from '../../src/node/replica/sessions/table-format.ts';
import { applySessionEntry } from '../../src/node/replica/sessions/table-updates.ts';
import { newSessionTable } from '../../src/node/replica/state/sessions.ts';
import {
  decodeSessionRequest,
  noCommands,
  type SessionRequest,
  sessionPayload,
} from '../../src/node/shared/formats/session-entries.ts';
import { type Decoder, decoderOf } from './decoder.ts';

const data = Uint8Array.of(1, 2, 3);
const write = {
  id: { session: 'korder', sequence: 1, stamp: 900, fingerprint: 7 },
  isBatch: true,
  commands: [{ type: 'put', data }],
};
const requests: readonly SessionRequest[] = [
  { kind: 'write', ...write },
  { kind: 'prepare', ...write, ticketMs: 500, hash: 70_000, isKeyed: true },
  { kind: 'decide', ticket: 't1-2-3', decision: 'committed', ...noCommands },
];
const sessionTable = newSessionTable();
for (const request of requests) {
  const place = { partitionId: 1, index: sessionTable.index + 1, term: 2, timestamp: 901 };
  applySessionEntry(sessionTable, request, { place, results: [data, '7'] });
}
const shared = {
  form: 'bytes',
  throws: ['MalformedBytesError'],
  bytesPerByte: 512,
  weight: 0.5,
} as const;

export const sessionTableDecoders: readonly Decoder[] = [
  decoderOf({
    ...shared,
    name: 'ledger-request',
    covers: ['node/shared/formats/session-entries.ts#decodeSessionRequest'],
    samples: requests.map((request) => sessionPayload(request).data),
    decode: decodeSessionRequest,
    encode: (request) => sessionPayload(request).data,
  }),
  decoderOf({
    ...shared,
    name: 'ledger',
    covers: ['node/replica/sessions/table-format.ts#decodeSessionTable'],
    samples: [Buffer.concat([...encodeSessionTable(sessionTable)])],
    decode: (bytes) => [...decodeSessionTable(bytes)].at(-1) ?? newSessionTable(),
    encode: (value) => Buffer.concat([...encodeSessionTable(value)]),
  }),
];
