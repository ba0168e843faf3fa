// The decoders of typed machines: commands, states and outcomes.

import { dataCodec } from '../../src/node/typed/data-codec.ts';
import { jsonCodec } from '../../src/node/typed/json-codec.ts';
import { failureOf, outcomeCodec } from '../../src/node/typed/outcome.ts';
import { type Decoder, decoderOf } from './decoder.ts';

const shared = { list: [1n, undefined, new Date(1), Uint8Array.of(1)], holes: new Array(2) };
const state = new Map<unknown, unknown>([[shared, new Set([Object.create(shared)])]]);

export const typedDecoders: readonly Decoder[] = (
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
