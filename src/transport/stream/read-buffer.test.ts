// Which buffers of a socket are freed while large frames are joined, and which must stay.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, createServer, type ServerHttp2Stream } from 'node:http2';
import type { AddressInfo } from 'node:net';
import { test } from 'node:test';
import { MessageSplitter, prefixBytes } from './grpc-framing.ts';
import { ReadBuffer } from './read-buffer.ts';

function prefixed(byteLength: number, fill: number): Buffer {
  const bytes = Buffer.alloc(prefixBytes + byteLength, fill);
  bytes[0] = 0;
  bytes.writeUInt32BE(byteLength, 1);
  return bytes;
}

test('a buffer is freed only if no byte of it can be in use', () => {
  const isFreed = (...ranges: (readonly [from: number, end: number])[]): boolean => {
    const [read, bytes] = [new ReadBuffer(), new Uint8Array(100)];
    for (const range of ranges) read.noteChunk(bytes.subarray(...range), true);
    assert.ok(!bytes.buffer.detached, 'Node.js may still be reading it');
    read.noteChunk(new Uint8Array(1), true);
    return bytes.buffer.detached;
  };
  assert.ok(isFreed([9, 40], [49, 91]));
  assert.ok(!isFreed([10, 40], [49, 91]));
  assert.ok(!isFreed([9, 40], [50, 91]));
  assert.ok(!isFreed([9, 40], [49, 90]));
});

for (const streamCount of [1, 2]) {
  test(`large and small messages of ${streamCount} streams on a connection stay whole`, async (t) => {
    const sizes = [600_000, 10, 600_000, 3_000, 20_000, 600_000];
    const sent = sizes.map((size, at) => prefixed(size, at + 1));
    const buffers = new Set<ArrayBuffer>();
    const receive = async (stream: ServerHttp2Stream): Promise<Uint8Array[]> => {
      const messages: Uint8Array[] = [];
      const splitter = new MessageSplitter(2 ** 20, (each) => messages.push(each), {
        read: new ReadBuffer(),
      });
      stream.on('data', (chunk: Buffer<ArrayBuffer>) => {
        buffers.add(chunk.buffer);
        splitter.push(chunk);
      });
      await once(stream, 'end');
      return messages;
    };
    const server = createServer();
    await once(server.listen(0, '127.0.0.1'), 'listening');
    const session = connect(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
    t.after(() => {
      session.destroy();
      server.close();
    });
    const receiving: Promise<Uint8Array[]>[] = [];
    server.on('stream', (stream: ServerHttp2Stream) => receiving.push(receive(stream)));
    for (let count = 0; count < streamCount; count++)
      session.request({ ':method': 'POST' }).end(Buffer.concat(sent));
    while (receiving.length < streamCount) await once(server, 'stream');
    for (const messages of await Promise.all(receiving)) {
      assert.equal(messages.length, sent.length);
      for (const [at, bytes] of sent.entries())
        assert.ok(bytes.subarray(prefixBytes).equals(messages[at] as Uint8Array), `message ${at}`);
    }
    const freedCount = [...buffers].filter(({ detached }) => detached).length;
    if (streamCount === 1) assert.ok(freedCount > buffers.size / 2, `${freedCount} are freed`);
  });
}
