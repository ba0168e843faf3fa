// The decoders of requests for streams of live queries and subscriptions, and of the messages of a
// client's socket.

import { parseStreamRequest } from '../../src/http/services/streams.ts';
import { parseClientMessage } from '../../src/http/sockets/messages.ts';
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
  decoderOf({
    name: 'socket-message',
    covers: ['http/sockets/messages.ts#parseClientMessage'],
    form: 'json',
    samples: [
      '["request",1,"POST","/v1/services",{"authorization":"Bearer t"}]\n{"op":"service"}',
      '["request",2,"GET","/v1/kv/key?consistency=lease",{}]',
      '["credit",1,131072]',
      '["cancel",2]',
    ].map(textSample),
    decode: parseClientMessage,
    throws: ['INVALID_ARGUMENT'],
    bytesPerByte: 200,
  }),
];
