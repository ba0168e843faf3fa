// Decoders of what the callers of services send.

import { createHmac } from 'node:crypto';
import { packValue } from '../../src/client/protocol/values.ts';
import { decodeFinalResult } from '../../src/client/services/calls.ts';
import { decodeInput } from '../../src/http/services/admitted-call.ts';
import { parseGroup } from '../../src/http/services/command-groups.ts';
import { parseJsonInput } from '../../src/http/services/plain.ts';
import { claimsOf } from '../../src/http/signed-tokens.ts';
import { jsonOf } from '../../src/net/index.ts';
import { type Decoder, decoderOf, textSample } from './decoder.ts';

const textOf = (bytes: Uint8Array): string => Buffer.from(bytes).toString();
const jsonSample = (value: unknown): Uint8Array => textSample(JSON.stringify(value));
const values = [
  { at: new Date(5), seats: new Map([[1n, new Set(['a'])]]), bytes: new Uint8Array(3) },
  [undefined, Number.NaN, { a: null }],
];

export const serviceDecoders: readonly Decoder[] = [
  decoderOf({
    name: 'service-input',
    covers: ['http/services/admitted-call.ts#decodeInput'],
    form: 'json',
    samples: values.map((value) => textSample(packValue(value).slice(1))),
    decode: (bytes) => decodeInput(`d${textOf(bytes)}`),
    throws: ['INVALID_ARGUMENT'],
    bytesPerByte: 4_096,
  }),
  decoderOf({
    name: 'plain-input',
    covers: ['http/services/plain.ts#parseJsonInput'],
    form: 'json',
    samples: [jsonSample({ account: 'ada', cents: [1, 2.5e3], note: null })],
    decode: (bytes) => parseJsonInput(bytes),
    throws: ['INVALID_ARGUMENT'],
    bytesPerByte: 4_096,
  }),
  decoderOf({
    name: 'service-result',
    covers: ['client/services/calls.ts#decodeFinalResult'],
    form: 'json',
    samples: [
      ...values.map((value) => jsonSample(packValue(value))),
      jsonSample({ code: 'COMMAND_REFUSED', message: 'no', details: {}, cause: packValue(values) }),
    ],
    decode: (bytes) => decodeFinalResult(jsonOf(bytes)),
    throws: ['INVALID_ARGUMENT'],
    bytesPerByte: 4_096,
  }),
  decoderOf({
    name: 'command-group',
    covers: ['http/services/command-groups.ts#parseGroup'],
    form: 'json',
    samples: [
      jsonSample({
        ...{ op: 'commands', service: 's', fromHash: 0, endHash: 9, rangeVersion: 1 },
        ...{ idempotencyKey: `~c~${'k'.repeat(22)}`, sequence: 2, calls: [['a', '1']] },
      }),
    ],
    decode: (bytes) => parseGroup(Object(jsonOf(bytes)) as Record<string, unknown>),
    throws: ['INVALID_ARGUMENT'],
    bytesPerByte: 256,
  }),
  decoderOf({
    name: 'signed-token',
    covers: [],
    form: 'json',
    samples: [jsonSample({ exp: 9, nbf: 0, service: 's', sub: 'a', read: ['k'], write: '*' })],
    decode(bytes) {
      const signed = `e30.${Buffer.from(bytes).toString('base64url')}`;
      const signature = createHmac('sha256', 'key').update(signed).digest('base64url');
      return claimsOf(`${signed}.${signature}`, ['key'], 0);
    },
    throws: [],
    bytesPerByte: 256,
  }),
];
