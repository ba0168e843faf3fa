// This build understands what a node of the last release said in protocol 2, byte for byte as it
// was recorded, and answers with the same bytes.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Frame } from '../../src/ports/transport.ts';
import { sampleItems } from '../../src/testing/contracts/transport/sample-frames.ts';
import { FrameDecoder } from '../../src/transport/frames/frame-decoder.ts';
import { FrameEncoder } from '../../src/transport/frames/frame-encoder.ts';
import { readSession, shownFrame } from '../support/session-record.ts';
import { replaySession } from '../support/session-replay.ts';

const session = readSession(new URL('../fixtures/protocol-2.ndjson', import.meta.url));

function encoded(frame: Frame): string {
  const encoder = new FrameEncoder({
    frameBytesMax: 1 << 24,
    frameBytesTarget: 1 << 24,
    headroomBytes: 0,
  });
  const { frames } = encoder.encode(frame);
  return Buffer.concat(frames.flatMap(({ chunks }) => chunks)).toString('hex');
}

test('every recorded frame means what it meant, and is written with the same bytes', () => {
  const frames = session.filter((step) => 'frame' in step);
  assert.ok(frames.length > 50);
  for (const { frame, says } of frames) {
    const bytes = new Uint8Array(Buffer.from(frame, 'hex'));
    const { frame: decoded } = new FrameDecoder().decode(bytes);
    assert.deepEqual(shownFrame(decoded), says);
    assert.equal(encoded(decoded), frame);
  }
});

test('what the recorded session had no occasion for keeps its bytes too', () => {
  const golden = [
    // A request for a piece of a snapshot, and a write that was refused.
    '0801121f080292011a0a0c080110f0a2041880bcc1960b12066e6f64652d6318808040',
    '0801126408057a60080a1204081110021a560a0a4e4f545f4c4541444552120f6ec3b67420746865206c65616465721a377b226c6561646572223a2262222c227465726d223a332c2269734b6e6f776e223a747275652c226f7468657273223a5b2261222c315d7d',
  ];
  const items = sampleItems.filter(
    ({ kind }) => kind === 'snapshotPieceRequest' || kind === 'proposeResponse',
  );
  assert.deepEqual(
    items.map((item) => encoded({ timestamp: 1, items: [item] })),
    golden,
  );
});

test('a node takes the place of the recorded one, and its peers notice nothing (slow)', async () => {
  const { end, sent, stats, greetings, observed } = await replaySession(session, 'c');
  assert.deepEqual(end, session.flatMap((step) => ('end' in step ? step.end : []))[0]);
  assert.deepEqual(
    observed.filter(({ name }) => name === 'frame-items-skipped'),
    [],
  );
  assert.equal(stats.itemsSkipped, 0);
  assert.equal(stats.peersRefused, 0);
  assert.equal(greetings[0]?.['kommander-protocol-min'], '2');
  assert.ok(sent.length > 20);
  for (const bytes of sent) {
    const { frame } = new FrameDecoder().decode(bytes);
    assert.equal(encoded(frame), Buffer.from(bytes).toString('hex'));
  }
});
