// Watches and the streams of services read their events with the same code.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { heldCharsMax, sentEvents } from './event-stream.ts';

test('the error for a line without an end fits every kind of stream', async () => {
  const { body } = new Response('x'.repeat(heldCharsMax + 1));
  assert.ok(body);
  await assert.rejects(sentEvents('a', body, undefined).next(), {
    code: 'MALFORMED_MESSAGE',
    message: /^the stream has received a line without an end/,
  });
});
