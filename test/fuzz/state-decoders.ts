// The decoders of typed machines: commands, states, outcomes and outlines.

import { uniformSpans } from '../../src/base/hash-spans.ts';
import { formatCursor, parseCursor } from '../../src/node-services/events/cursor.ts';
import type { Call } from '../../src/services/call.ts';
import { failureOf, outcomeCodec } from '../../src/services/commands/outcome.ts';
import { jsonCodec } from '../../src/services/data/json-codec.ts';
import { runSteps } from '../../src/services/data/steps.ts';
import { encodeSections, readSections } from '../../src/services/memory/sections.ts';
import {
  decodeCall,
  decodeRequest,
  decodeValue,
  encodeBinaryCall,
  encodeCall,
  encodeRequest,
  encodeValue,
} from '../../src/services/service/formats.ts';
import { firstHeader } from '../../src/services/service/header.ts';
import { parseImportStep } from '../../src/services/service/imports.ts';
import { beginSweeps } from '../../src/services/service/journal-watermarks.ts';
import {
  decodeMessageStep,
  encodeMessageStep,
} from '../../src/services/service/message-formats.ts';
import { parseRowChanges } from '../../src/services/service/tables.ts';
import {
  decodeFocus,
  decodeOutline,
  jsonBytes,
  narrowDifference,
  rootFocus,
} from '../../src/services/state/outline.ts';
import { outlineOf } from '../../src/services/state/state-outline.ts';
import { dataCodec, tableIn } from '../../src/services/table/data-codec.ts';
import { extractsFor } from '../../src/sqlite/operators/needed-rows.ts';
import { checkedReadStatement } from '../../src/sqlite/operators/statements.ts';
import { decodeResults, decodeSummary } from '../../src/sqlite/own-tables.ts';
import { checkedSchema } from '../../src/sqlite/schema.ts';
import { snapshotDataOf } from '../../src/testing/snapshot-bytes.ts';
import { type Decoder, decoderOf } from './decoder.ts';

const shared = { list: [1n, undefined, new Date(1), Uint8Array.of(1)], holes: new Array(2) };
const state = new Map<unknown, unknown>([[shared, new Set([Object.create(shared)])]]);

const codecDecoders = (
  [
    ['typed-command', 'json', jsonCodec, [{ kind: 'add', amounts: [1, null] }]],
    ['typed-state', 'json', dataCodec, [state]],
    ['typed-outcome', 'bytes', outcomeCodec(dataCodec), [state, failureOf('it failed', 'why')]],
  ] as const
).map(([name, form, codec, samples]) =>
  decoderOf({
    name,
    covers: [],
    form,
    samples: samples.map((sample) => codec.encode(sample)),
    throws: ['MalformedBytesError'],
    bytesPerByte: 512,
    weight: 0.3,
    decode: (bytes) => codec.decode(bytes),
    encode: (value) => codec.encode(value),
  }),
);

const facts = {
  form: 'json',
  throws: ['MalformedBytesError'],
  bytesPerByte: 512,
  weight: 0.3,
} as const;
const outlineAt = (value: object, focus: Uint8Array): Uint8Array =>
  jsonBytes(runSteps(outlineOf(value, decodeFocus(focus))));
const lists = [0, 1].map((last) => ({ list: [...new Array<number>(500).fill(0), last] }));
const [one, other] = lists.map((each) => outlineAt(each, rootFocus)) as [Uint8Array, Uint8Array];
const listFocus = narrowDifference(rootFocus, one, other)?.focus ?? rootFocus;
const groupFocus = jsonBytes({ ...decodeFocus(listFocus), end: 501 });

const calls = [[], [{ seats: 1 }], [state, 1]].map((inputs) => ({
  name: 'book',
  key: 'hamlet',
  firstVersion: 1,
  lastVersion: 2,
  inputs,
}));

const sampleSchema = checkedSchema({
  schema: 'CREATE TABLE t (a, b); CREATE VIEW v AS SELECT a FROM t',
});

export const typedDecoders: readonly Decoder[] = [
  ...codecDecoders,
  decoderOf({
    ...facts,
    name: 'row-changes',
    covers: ['services/service/tables.ts#parseRowChanges'],
    samples: [
      Buffer.from(
        JSON.stringify({
          ...{ verb: 'update', table: 'shows', columns: ['a', 'b', 'c'] },
          rows: [
            {
              key: 'k',
              at: [1],
              hash: 'h',
              values: [{ integer: '-9' }, { real: '1' }, { blob: 'AA==' }],
            },
          ],
        }),
      ),
    ],
    decode: (bytes) => parseRowChanges(jsonCodec.decode(bytes)),
  }),
  decoderOf({
    ...facts,
    name: 'import-step',
    covers: ['services/service/imports.ts#parseImportStep'],
    samples: [
      Buffer.from(
        '{"before":[],"after":[{"id":"a","target":"b","firstDigest":1,"fromHash":0,"endHash":9,"rowCount":2,"digest":3,"isLast":true}],"skipBy":["id"]}',
      ),
    ],
    decode: (bytes) => parseImportStep(jsonCodec.decode(bytes)),
  }),
  decoderOf({
    ...facts,
    name: 'operator-sql',
    covers: [],
    form: 'bytes',
    throws: ['REQUEST_REFUSED'],
    samples: [
      `select "a", count(*) from t as u where b is distinct from 'c' /* d */ group by 1`,
      'select * from t where a in (1, 2) order by b limit 3 offset 4',
      'select a from v natural join t -- e',
    ].map((sql) => Buffer.from(sql)),
    decode(bytes) {
      const sql = Buffer.from(bytes).toString();
      checkedReadStatement(sql);
      return extractsFor(sampleSchema, sql);
    },
  }),
  decoderOf({
    ...facts,
    name: 'subscription-cursor',
    covers: ['node-services/events/cursor.ts#parseCursor', 'base/hash-spans.ts#readSpans'],
    form: 'bytes',
    samples: [
      Buffer.from(
        formatCursor({
          positions: [{ endHash: 9, value: 300 }, ...uniformSpans(1)],
          origins: uniformSpans(7),
        }),
        'base64url',
      ),
    ],
    decode: (bytes) => parseCursor(Buffer.from(bytes).toString('base64url')),
    throws: ['INVALID_OPTION'],
  }),
  decoderOf({
    ...facts,
    name: 'sqlite-summary',
    covers: ['sqlite/own-tables.ts#decodeSummary'],
    throws: ['MalformedBytesError', 'APPLY_FAILED'],
    samples: [
      Buffer.from(
        JSON.stringify({
          ...{ format: 1, logId: 'a', index: 7, header: firstHeader(1), sums: [['shows', -5]] },
          ...{ journalBytes: 80, resultBytes: 9, forgottenIndex: 3 },
        }),
      ),
      Buffer.from(
        JSON.stringify({
          ...{ format: 4, logId: 'a', index: 7, header: sweepingHeader(), sums: [] },
          ...{ journalBytes: 80, resultBytes: 9, forgottenIndex: 3 },
        }),
      ),
    ],
    decode: decodeSummary,
  }),
  decoderOf({
    ...facts,
    name: 'sqlite-results',
    covers: ['sqlite/own-tables.ts#decodeResults'],
    form: 'bytes',
    samples: [Uint8Array.of(2, 7, 1, 0, 8, 2, 0, 49)],
    decode: decodeResults,
  }),
  decoderOf({
    ...facts,
    name: 'service-call',
    covers: ['services/service/formats.ts#decodeCall'],
    samples: calls.map(encodeCall),
    decode: decodeCall,
  }),
  decoderOf({
    ...facts,
    name: 'binary-call',
    covers: ['services/data/binary-json.ts#decodeBinary'],
    form: 'bytes',
    samples: [...calls, { ...calls[0], inputs: [['hamlet', 'é', -0.5, null, true]] }].flatMap(
      (call) => encodeBinaryCall(call as Call) ?? [],
    ),
    decode: decodeCall,
  }),
  decoderOf({
    ...facts,
    name: 'message-step',
    covers: ['services/service/message-formats.ts#decodeMessageStep'],
    samples: [
      encodeMessageStep({ kind: 'forget', messages: [[2, 'ada', 'receive', 'bob', 7, 5]] }),
      encodeMessageStep({
        kind: 'forget',
        service: 'wallet',
        messages: [[2, 'ada', 'receive', 'bob', 7, 5, { input: '1', fromHash: 3 }]],
      }),
      encodeMessageStep({
        kind: 'recovery',
        hasLostWrites: true,
        messages: [
          {
            ...{ service: 'wallet', space: 1, command: 'receive', key: 'bob', input: '1' },
            ...{ position: 2, from: 'ada', fromHash: 3, hash: 7 },
          },
        ],
      }),
      encodeMessageStep({
        kind: 'batch',
        history: { partitionId: 1, terms: [[1, 2]] },
        ...{ service: 'wallet', space: 1, unsentBytes: 99, lastVersion: 2 },
        positions: [{ endHash: 2 ** 32, value: 2 }],
        range: { fromHash: 0, endHash: 8 },
        messages: [
          {
            ...{ command: 'receive', key: 'bob', input: '1', timestamp: 5, onRefusal: 'refund' },
            ...{ position: 2, from: 'ada', fromHash: 3, hash: 7, firstVersion: 1 },
            inputs: ['1', { code: 'INVALID_ARGUMENT', reason: 'no' }],
          },
        ],
      }),
    ],
    decode: decodeMessageStep,
  }),
  decoderOf({
    ...facts,
    name: 'service-request',
    covers: ['services/service/formats.ts#decodeRequest'],
    form: 'bytes',
    samples: calls.flatMap((call) => [encodeRequest(call, 5), encodeRequest(call, 5, true)]),
    decode: decodeRequest,
  }),
  decoderOf({
    ...facts,
    name: 'service-value',
    covers: ['services/service/formats.ts#decodeValue'],
    form: 'bytes',
    samples: [state, { list: [1] }].map((value) => Buffer.from(encodeValue(value))),
    decode: (bytes) => decodeValue(Buffer.from(bytes).toString()),
  }),
  decoderOf({
    ...facts,
    name: 'service-sections',
    covers: ['services/memory/sections.ts#readSections'],
    form: 'bytes',
    samples: [Buffer.concat([...encodeSections([one, other], () => rootFocus)])],
    async decode(bytes) {
      const sections = await readSections(snapshotDataOf(bytes));
      await sections.first?.bytes();
      return sections.second().bytes();
    },
  }),
  decoderOf({
    ...facts,
    name: 'typed-state-in-pieces',
    covers: [],
    form: 'bytes',
    samples: [state, ['é\n😀'.repeat(700), Buffer.alloc(4_000, 'abc')]].map((each) =>
      dataCodec.encode(each),
    ),
    async decode(bytes) {
      const pieces = [];
      const step = 1 + (bytes.byteLength >>> 4);
      for (let at = 0; at < bytes.byteLength; at += step)
        pieces.push(bytes.subarray(at, at + step));
      return (await tableIn(pieces, bytes.byteLength)).value;
    },
    encode: (value) => dataCodec.encode(value),
  }),
  decoderOf({
    ...facts,
    name: 'typed-focus',
    covers: ['services/state/outline.ts#decodeFocus'],
    samples: [rootFocus, listFocus, groupFocus],
    decode: (focus) => narrowDifference(focus, outlineAt(lists[0] as object, focus), other),
  }),
  decoderOf({
    ...facts,
    name: 'typed-outline',
    covers: ['services/state/outline.ts#decodeOutline'],
    samples: [one, outlineAt(lists[0] as object, groupFocus)],
    decode(bytes) {
      narrowDifference(rootFocus, bytes, other);
      return decodeOutline(bytes);
    },
    encode: jsonBytes,
  }),
];

function sweepingHeader(): object {
  const header = firstHeader(1);
  beginSweeps(header.marks, 'key');
  const unhandled = [{ name: 'mails', bytes: 80 }];
  const sweep = { through: 1, restBytes: 80, passedBytes: 80, unhandled, isOutdated: false };
  Object.assign(header.marks.sweeps?.event ?? {}, { sweep, excess: unhandled });
  return header;
}
