// The decoder of requests for streams of live queries and subscriptions.

import { parseStreamRequest } from '../../src/http/services/streams.ts';
import { type Decoder, decoderOf, textSample } from './decoder.ts';

const live = { id: 0, kind: 'live', service: 'shop', name: 'free', input: '"hamlet"' };
const events = { id: 1, kind: 'subscription', service: 'shop', key: 'k', after: 'A', from: 'now' };

export const streamDecoders: readonly Decoder[] = [
  decoderOf({
    name: 'stream-request',
    covers: ['http/services/streams.ts#parseStreamRequest'],
    form: 'json',
    samples: [{ add: [live, events] }, { stream: 'id', add: [], remove: [0, 1] }].map((request) =>
      textSample(JSON.stringify(request)),
    ),
    decode: parseStreamRequest,
    throws: ['INVALID_ARGUMENT'],
    bytesPerByte: 200,
  }),
];
