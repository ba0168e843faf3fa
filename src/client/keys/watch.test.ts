// A watch against scripted streams: wherever one is cut off, the consumer sees each change once.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  failing,
  type Step,
  scripted,
  virtualTime,
} from '../../../test/support/scripted-client.ts';
import type { WatchEvent } from '../api.ts';
import { heldCharsMax, silenceMsMax } from '../core/event-stream.ts';
import { futileConnectionsMax, healthyMs } from './watch.ts';

const headers = { 'content-type': 'text/event-stream' };
const event = (type: string, id?: string, data: object = {}): string =>
  `event: ${type}\n${id === undefined ? '' : `id: ${id}\n`}data: ${JSON.stringify(data)}\n\n`;
const put = (key: string, id?: string): string => event('put', id, { key, index: 1, value: key });
const failure = (code: string): string => event('failure', undefined, { code, message: code });

/** With `cancel`, the stream stays open. */
function stream(pieces: readonly (string | Uint8Array)[], cancel?: () => void): Step {
  const start = (controller: ReadableStreamDefaultController): void => {
    for (const piece of pieces) controller.enqueue(Buffer.from(piece));
    if (!cancel) controller.close();
  };
  return () => new Response(new ReadableStream({ start, cancel: () => cancel?.() }), { headers });
}

/** Up to the value `end`. */
async function story(events: AsyncIterable<WatchEvent>): Promise<string> {
  const words: string[] = [];
  for await (const each of events) {
    words.push(each.type === 'put' ? each.text() : each.type);
    if (words.at(-1) === 'end') break;
  }
  return words.join(' ');
}

test('a stream that is cut at any byte is continued without a gap or a repetition (slow)', async (t) => {
  const finish = virtualTime(t);
  const bursts = [put('🦊', '1'), put('b') + put('end', '2')];
  const from = (at = '0'): Buffer =>
    Buffer.from(event('ready', at) + bursts.slice(Number(at)).join(''));
  for (let cutAt = 0; cutAt < from().length; cutAt++) {
    const rest: Step = (sent) => stream([from(sent.query.from)])(sent);
    const half = cutAt >> 1;
    const { client } = scripted([
      stream([from().subarray(0, half), from().subarray(half, cutAt)]),
      rest,
    ]);
    assert.equal(await finish(story(client.watch())), 'ready 🦊 b end', `${cutAt}`);
  }
});

test('a list begins again when it is cut off or its revision is gone; without `list` that is an error', async (t) => {
  const finish = virtualTime(t);
  const listed = [event('reset'), put('a'), event('ready', '5')];
  const { client, sent } = scripted([
    failing('REVISION_GONE'),
    stream(listed.slice(0, 2)),
    stream([
      ...listed,
      event('progress', '5'),
      event('progress', '6'),
      failure('NOT_AUTHENTICATED'),
    ]),
    stream([event('ready', '6'), event('newer'), failure('REVISION_GONE')]),
    stream([...listed, put('end', '7')]),
    failing('REVISION_GONE'),
  ]);
  const told = await finish(story(client.watch({ list: true, from: '1' })));
  assert.equal(told, 'reset a reset a ready progress reset a ready end');
  const list = { list: 'true' };
  assert.deepEqual(
    sent.map(({ query }) => query),
    [{ from: '1' }, list, list, { from: '6' }, list],
  );
  await assert.rejects(client.watch({ from: '1' }).next(), { code: 'REVISION_GONE' });
});

test('a silent stream is left for the next server that can watch, and a long revision travels as a body', async (t) => {
  const finish = virtualTime(t);
  const cancel = t.mock.fn();
  const revision = 'r'.repeat(4_001);
  const { client, sent } = scripted([
    stream([event('ready', revision)], cancel),
    failing('ROUTE_NOT_FOUND', { path: '/v1/watch', reason: 'not-among-machines' }),
    stream([event('ready', revision), put('end', '1')], cancel),
  ]);
  assert.equal(await finish(story(client.watch())), 'ready end');
  const { server, atMs, query, init } = sent[2] ?? assert.fail();
  assert.deepEqual([server, atMs, query, init.method], ['c', silenceMsMax + 25, {}, 'POST']);
  assert.deepEqual(init.body, new TextEncoder().encode(revision));
  assert.equal(cancel.mock.callCount(), 2);
});

test('a signal closes the connection, whether or not the consumer waits', async (t) => {
  for (const isWaiting of [true, false]) {
    const [cancel, end] = [t.mock.fn(), new AbortController()];
    const { client } = scripted([
      stream([event('ready', '0') + (isWaiting ? '' : put('a', '1'))], cancel),
    ]);
    const events = client.watch({ signal: end.signal });
    await events.next();
    const next = isWaiting ? events.next() : undefined;
    await new Promise(setImmediate);
    end.abort();
    assert.equal(cancel.mock.callCount(), 1);
    await assert.rejects(next ?? events.next(), { code: 'ABORTED', mayHaveCommitted: false });
  }
});

test('a watch gives up after connections in a row that bring nothing', async (t) => {
  const finish = virtualTime(t);
  const ready = event('ready', '0');
  const futile = stream([ready, event('progress', '0'), failure('NO_LEADER')]);
  const lasting: Step = () => {
    const pull = (controller: ReadableStreamDefaultController): void => {
      t.mock.timers.tick(healthyMs);
      controller.enqueue(Buffer.from(ready));
      controller.close();
    };
    return new Response(new ReadableStream({ pull }, { highWaterMark: 0 }), { headers });
  };
  for (const useful of [lasting, stream([ready, put('a', '1'), put('b', '0')])]) {
    const { client, sent } = scripted([futile, useful, futile]);
    await assert.rejects(finish(story(client.watch())), { code: 'TRANSPORT_FAILED' });
    assert.equal(sent.length, 1 + futileConnectionsMax);
  }
});

test('what no node sends ends a watch, and does not fill its memory (slow)', async () => {
  const long = `data: ${'x'.repeat(heldCharsMax + 1)}`;
  for (const text of [
    long,
    `${long}\n\n`,
    event('put', '1'),
    event('put', '1', { key: 'k', index: 1 }),
  ]) {
    const { client } = scripted([stream([event('ready', '0'), text])]);
    await assert.rejects(story(client.watch()), { code: 'MALFORMED_MESSAGE' });
  }
});
