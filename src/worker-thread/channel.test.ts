// What crosses a channel, with both ends in one thread.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import * as fc from 'fast-check';
import '../../test/support/property-seed.ts';
import { KommanderError } from '../base/errors.ts';
import { systemClock } from '../time/system-clock.ts';
import { Channel, channelEnds } from './channel.ts';
import { bufferBytesMax, Packer, Unpacker } from './parcel.ts';
import { itemBytes, receiveAll, type Sink, sendAll, turnMsMax, windowBytes } from './streams.ts';

interface Handlers {
  echo(value: unknown): unknown;
}

function linked(t: TestContext) {
  const [first, second] = channelEnds();
  const near = new Channel<Handlers, Handlers>(first, queueMicrotask);
  const far = new Channel<Handlers, Handlers>(second, queueMicrotask);
  far.serve({ echo: (value) => value });
  t.after(() => near.close(new Error('the test is over')));
  return { near, far };
}

test('plain data arrives as it was', async (t) => {
  const { near } = linked(t);
  const check = async (value: unknown) => assert.deepEqual(await near.call('echo', value), value);
  await fc.assert(fc.property(fc.anything({ withMap: true, maxDepth: 4 }), check));
  await check([-0, Number.NaN, JSON.parse('{"__proto__":{"a":1}}')]);
  await check([0, 9_000, 65_535, 65_536].map((length) => new Uint8Array(length).fill(7)));
});

test('a large call counts as unread, but a large answer does not', async (t) => {
  const { near, far } = linked(t);
  let unreadAfterAnswer: number | undefined;
  far.serve({
    echo(value) {
      queueMicrotask(() => {
        unreadAfterAnswer = far.unreadBytes;
      });
      return value;
    },
  });
  const answer = near.call('echo', new Uint8Array(1_048_576));
  assert.ok(near.unreadBytes >= 1_048_576);
  await answer;
  assert.deepEqual([unreadAfterAnswer, near.unreadBytes], [0, 0]);
});

test('an error keeps its fields and a bounded chain of causes', async (t) => {
  const { near } = linked(t);
  const cause = new KommanderError('inner', {
    code: 'ABORTED',
    mayHaveCommitted: false,
    cause: 'why',
  });
  const error = new KommanderError('outer', {
    code: 'NO_LEADER',
    details: { partitionId: 1 },
    cause,
  });
  assert.deepEqual(await near.call('echo', error), error);
  cause.cause = error;
  assert.ok((await near.call('echo', error)) instanceof KommanderError);
});

test('a cycle fails only its own call', async (t) => {
  const { near, far } = linked(t);
  const cycle: unknown[] = [new Uint8Array([1])];
  cycle.push(cycle);
  const refusals = [near.call('echo', cycle), near.call(far.register(() => cycle))].map((call) =>
    assert.rejects(call, /cycle/),
  );
  assert.deepEqual(await near.call('echo', new Uint8Array([2])), new Uint8Array([2]));
  await Promise.all(refusals);
});

test('a blocking call gives up, and its late answer is not taken for that of the next', async (t) => {
  const { near } = linked(t);
  assert.equal(near.callSync(1, 'echo', 1), undefined);
  await near.call('echo', 2);
  assert.equal(near.callSync(1, 'echo', 3), undefined);
});

test('a flood of messages leaves the receiver turns for other work', async (t) => {
  const { near, far } = linked(t);
  let count = 0;
  let countAtTurn = 0;
  const take = far.register<(data: Uint8Array) => void>(() => {
    if (++count > 1) return;
    systemClock.defer(() => {
      countAtTurn = count;
    });
  });
  await Promise.all([1, 2, 3, 4, 5].map(() => near.call(take, new Uint8Array(1_048_576))));
  assert.deepEqual([countAtTurn, near.unreadBytes], [2, 0]);
});

test('a producer may reuse its buffer, is one window ahead, and has cleaned up when the consumer has left', async (t) => {
  const { near, far } = linked(t);
  const state = { count: 0, isClean: false };
  function* pieces() {
    const piece = new Uint8Array(windowBytes / 4 - itemBytes);
    try {
      for (;;) yield piece.fill(++state.count);
    } finally {
      state.isClean = true;
    }
  }
  const source = far.register((sink: Sink<Uint8Array>) => sendAll(far, sink, pieces()));
  const seen = [];
  for await (const [first] of receiveAll<Uint8Array>(near, (sink) => near.call(source, sink)))
    if (seen.push(first) === 5) break;
  assert.deepEqual([seen, state], [[1, 2, 3, 4, 5], { count: 8, isClean: true }]);
});

function streamed(t: TestContext, pieces: Iterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  const { near, far } = linked(t);
  const source = far.register((sink: Sink<Uint8Array>) => sendAll(far, sink, pieces));
  return receiveAll<Uint8Array>(near, (sink) => near.call(source, sink));
}

/**
 * Keeps the thread for as long as a stream may, and notes whether it has had a turn since the last
 * time.
 */
function busyWork(): { readonly hadTurns: boolean[]; readonly run: () => void } {
  const hadTurns: boolean[] = [];
  let hadTurn = true;
  const run = (): void => {
    hadTurns.push(hadTurn);
    hadTurn = false;
    systemClock.defer(() => {
      hadTurn = true;
    });
    const startMs = systemClock.monotonicMs();
    while (systemClock.monotonicMs() - startMs <= turnMsMax);
  };
  return { hadTurns, run };
}

test('the thread of a producer has turns between slow pieces, also if they are empty', async (t) => {
  const { hadTurns, run } = busyWork();
  function* pieces() {
    for (let count = 0; count < 4; count++) {
      run();
      yield new Uint8Array();
    }
  }
  for await (const piece of streamed(t, pieces())) assert.equal(piece.length, 0);
  assert.deepEqual(hadTurns, [true, true, true, true]);
});

test('the thread of a slow consumer has turns between the pieces of one window', async (t) => {
  const { hadTurns, run } = busyWork();
  for await (const _ of streamed(t, new Array<Uint8Array>(4).fill(new Uint8Array()))) run();
  assert.deepEqual(hadTurns, [true, true, true, true]);
});

test('a large piece crosses a window at a time', async (t) => {
  const large = Buffer.alloc(2 * windowBytes + 5, 'abcdefg');
  const parts: Uint8Array[] = [];
  for await (const part of streamed(t, [large])) parts.push(part);
  assert.deepEqual(
    parts.map(({ length }) => length),
    [windowBytes, windowBytes, 5],
  );
  assert.ok(large.equals(Buffer.concat(parts)));
});

test('a large batch of small arrays is spread over buffers of a bounded size', () => {
  const packer = new Packer();
  const batch = Array.from({ length: 100 }, (_, at) => new Uint8Array(at * 650).fill(at));
  for (let round = 0; round < 2; round++) {
    packer.add(0, 'head', batch);
    const parcel = packer.take();
    const sizes = parcel.blocks.map(({ byteLength }) => byteLength);
    assert.deepEqual(sizes, [bufferBytesMax, bufferBytesMax, bufferBytesMax]);
    assert.ok(parcel.buffer.byteLength <= bufferBytesMax + 8 * parcel.numberCount);
    const values = new Unpacker(parcel);
    assert.deepEqual([values.next(), values.next(), values.next()], [0, 'head', batch]);
  }
});
