// What a node sends to the viewers of a live query: to a crowd, to one whom it would now refuse, to
// one who has the answer already, and when the answer is too large.
// Slow: it starts a node with a port, in a process of its own.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { sentEvents } from '../../../src/client/core/event-stream.ts';
import {
  type Notice,
  type StreamSource,
  streamLimits,
  streamPath,
} from '../../../src/client/protocol/streams.ts';
import { checkAnswerSize } from '../../../src/http/services/notices.ts';
import { portLimits } from '../../../src/http/services/stream-limits.ts';
import { command, defineMachine, query, unchecked } from '../../../src/index.ts';
import { follow } from '../../support/counters.ts';
import { until } from '../../support/until.ts';
import { fullToken, openPorts, type Ports } from './support.ts';

const byKey = { input: unchecked<string>(), key: (key: string) => key, public: true } as const;
const bySize = { input: unchecked<[string, number]>(), key: ([key]: [string, number]) => key };
const closedKeys = new Set<string | undefined>();
const texts = defineMachine({
  initial: () => new Map<string, string>(),
  keyed: true,
  events: { filled: unchecked<number>() },
  publicEvents: ['filled'],
  commands: {
    fill: command({ ...bySize, public: true }, (state, [key, length], { emit }) => {
      state.set(key, 'x'.repeat(length));
      emit('filled', length);
    }),
  },
  queries: {
    text: query(byKey, (state, key) => state.get(key) ?? ''),
    // Its text would be longer than a string can be.
    endless: query(byKey, () => Array<string>(100_000).fill('x'.repeat(10_000))),
  },
  authorize: async ({ kind, key }) => kind === 'command' || !closedKeys.has(key),
});
type Texts = typeof texts;

let ports: Ports;
before(async () => {
  ports = await openPorts({ machines: { texts } });
});
after(() => ports.close());

const fill = (key: string, length: number) => ports.nodes[0]?.service(texts).fill([key, length]);
const sourceOf = (key: string, id = 0): StreamSource => ({
  id,
  kind: 'live',
  service: 'texts',
  name: 'text',
  input: JSON.stringify(key),
});

async function* noticesOf(add: readonly StreamSource[]): AsyncGenerator<Notice, void> {
  const { body } = await ports.post(streamPath, JSON.stringify({ add }));
  for await (const { event, data } of sentEvents('', body as never, undefined))
    if (event === undefined && data !== undefined) yield JSON.parse(data) as Notice;
}

test('every viewer gets an answer whose copies would exceed the bytes of a port (slow)', async () => {
  const length = 500_000;
  const count = Math.ceil(portLimits['bytes for streams'] / length);
  await fill('crowd', length);
  const served = new Set<number>();
  const sources = Array.from({ length: count }, (_, id) => sourceOf('crowd', id));
  for await (const { id, value, error } of noticesOf(sources)) {
    assert.equal(error, undefined);
    assert.equal(value?.length, length + 2);
    if (served.add(id).size === count) break;
  }
});

test('whom authorize would now refuse gets no new answer or event, and keeps its other queries (slow)', async () => {
  const client = ports.client();
  const { text } = client.service<Texts>('texts');
  await fill('club', 1);
  const answers = follow(text.live('club'));
  const events = follow(client.subscribe<Texts>('texts', { key: 'club' }));
  const other = follow(text.live('hall'));
  const headers = { authorization: `Bearer ${fullToken}` };
  const url = `${ports.urls[0]}/v1/services/texts/text/live?input="club"`;
  const plain = follow(sentEvents('', (await fetch(url, { headers })).body as never, undefined));
  const plainData = () => plain.items.flatMap(({ event, data }) => event ?? data ?? []);
  await until(() => [answers.items, events.items, plainData()].every(({ length }) => length > 0));

  closedKeys.add('club');
  await fill('club', 2);
  await until(() => answers.error !== undefined && events.error !== undefined);
  await until(() => plainData().length > 1);
  assert.deepEqual([answers.items, answers.error?.code], [['x'], 'PERMISSION_DENIED']);
  assert.deepEqual([events.items.length, events.error?.code], [1, 'PERMISSION_DENIED']);
  assert.deepEqual(plainData(), ['"x"', 'failure']);
  await fill('hall', 1);
  await until(() => other.items.at(-1) === 'x');
  await client.close();
});

test('a long answer is left out for a client that names its digest, and only for that', async () => {
  async function firstFor(after: string | undefined): Promise<Notice | undefined> {
    for await (const notice of noticesOf([{ ...sourceOf('long'), after }])) return notice;
    return undefined;
  }
  await fill('long', 2_000);
  assert.equal((await firstFor(undefined))?.cursor, undefined, 'none for a caller without `after`');
  const cursor = (await firstFor(''))?.cursor;
  assert.deepEqual(await firstFor(cursor), { id: 0, cursor });

  const notices = noticesOf([{ ...sourceOf('long'), after: cursor }]);
  await notices.next();
  for (const length of [2_001, 2_000]) {
    await fill('long', length);
    assert.equal((await notices.next()).value?.value?.length, length + 2);
  }
  await notices.return();
});

test('an answer that is far too large is refused before it is encoded (slow)', async () => {
  const client = ports.client();
  const refusal = { code: 'REQUEST_REFUSED', message: /answers of up to 8388608 characters/ };
  await assert.rejects(client.service<Texts>('texts').endless.live('x').next(), refusal);
  await client.close();
});

test('the size of an answer counts all its parts, and ends a cycle', () => {
  const half = 'x'.repeat(streamLimits.noticeCharsMax / 2);
  const many = Array<string>(9).fill(half);
  const tooLarge = [[half, half], { [half]: half }, new Set([many]), new Map([[1, many]])];
  for (const answer of tooLarge)
    assert.throws(() => checkAnswerSize(answer), { code: 'REQUEST_REFUSED' });
  const cycle: unknown[] = [half];
  cycle.push(cycle);
  // What is not JSON is sent with a repeated text only once.
  for (const answer of [half, cycle, [half, half, new Date(0)]]) checkAnswerSize(answer);
});
