// What bodies cost that arrive in the smallest pieces.

import assert from 'node:assert/strict';
import type { IncomingMessage } from 'node:http';
import { Readable } from 'node:stream';
import { test } from 'node:test';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { MessageSplitter } from '../../transport/stream/grpc-framing.ts';
import { wholeBody } from './request-body.ts';

setFlagsFromString('--expose-gc');
const collectGarbage = runInNewContext('gc') as () => void;

function heldBytes(): number {
  collectGarbage();
  const { heapUsed, external } = process.memoryUsage();
  return heapUsed + external;
}

test('a body in pieces of one byte takes memory in proportion to its bytes (slow)', async () => {
  const bytes = 500_000;
  const request = Object.assign(new Readable({ read() {} }), { headers: {} });
  const bodyBudget = { bytesMax: bytes, bytes: 0 };
  const before = heldBytes();
  const whole = wholeBody(request as IncomingMessage, { bytesMax: bytes, bodyBudget });
  for (let at = 0; at < bytes; at++) request.emit('data', Buffer.from([at]));
  const taken = heldBytes() - before;
  assert.equal(bodyBudget.bytes, bytes);
  assert.ok(taken < 10 * bytes, `${taken} bytes`);
  request.emit('end');
  assert.deepEqual((await whole).subarray(-2), Uint8Array.of(bytes - 2, bytes - 1));
});

test('a message that was only announced takes little memory (slow)', () => {
  const announced = 67_108_864;
  const before = heldBytes();
  const splitters = Array.from({ length: 20 }, () => {
    const splitter = new MessageSplitter(announced, () => {});
    splitter.push(Uint8Array.of(0, 4, 0, 0, 0, 1));
    return splitter;
  });
  const taken = heldBytes() - before;
  assert.ok(taken < announced / 2, `${taken} bytes for ${splitters.length}`);
});
