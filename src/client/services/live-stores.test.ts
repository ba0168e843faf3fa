// What a store says, and how long it and an iterator keep trying, against a scripted node in
// virtual time.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import {
  broken,
  failing,
  type Sent,
  type Step,
  scripted,
  virtualTime,
} from '../../../test/support/scripted-client.ts';
import type { ClientOptions } from '../api.ts';
import type { Notice, StreamRequest } from '../protocol/streams.ts';
import type { LiveState, LiveStore } from '../stream-api.ts';
import { graceMs } from './live-stores.ts';

interface Query {
  follow(input: unknown): LiveStore<unknown>;
  live(input: unknown): AsyncGenerator<unknown, void>;
}

/** A node whose streams answer each source with `answer`, unless `refusal` is set. */
function scriptedNode(t: TestContext, options: Partial<ClientOptions> = {}) {
  virtualTime(t);
  const node = {
    answer: 1 as unknown,
    refusal: undefined as Step | undefined,
    requests: [] as StreamRequest[],
    tell: (_notice: Notice): void => {},
    cut: (): void => {},
  };
  function step(sent: Sent): Response | Promise<Response> {
    if (node.refusal) return node.refusal(sent);
    const request = JSON.parse(
      Buffer.from(sent.init.body as Uint8Array).toString(),
    ) as StreamRequest;
    node.requests.push(request);
    const answerAll = (): void => {
      for (const { id } of request.add) node.tell({ id, value: JSON.stringify(node.answer) });
    };
    if (request.stream !== undefined) {
      answerAll();
      return Response.json({ isChanged: true });
    }
    const body = new ReadableStream<Uint8Array>({
      start(controller) {
        controller.enqueue(Buffer.from('event: open\ndata: s\n\n'));
        node.tell = (notice) =>
          controller.enqueue(Buffer.from(`data: ${JSON.stringify(notice)}\n\n`));
        node.cut = () => controller.close();
        answerAll();
      },
    });
    return new Response(body, { headers: { 'content-type': 'text/event-stream' } });
  }
  const { client, sent } = scripted([step], { urls: ['http://a.invalid'], ...options });
  t.after(() => client.close());
  const { notes } = client.service('board') as { notes: Query };
  /** Lets so much time pass, in steps. */
  async function pass(ms: number, stepMs = 100): Promise<void> {
    // The client gathers the changes of a turn before it sends them.
    for (let count = 0; count < 3; count++) await nextTurn();
    for (let rest = ms; rest > 0; rest -= stepMs) {
      t.mock.timers.tick(stepMs);
      await nextTurn();
    }
  }
  return { node, notes, client, sent, pass };
}

function statesOf(store: LiveStore<unknown>): LiveState<unknown>[] {
  const states: LiveState<unknown>[] = [];
  store.subscribe((state) => states.push(state));
  return states;
}

const briefly = ({ answer, isCurrent, error, hasEnded }: LiveState<unknown>) =>
  [answer, isCurrent ? 'current' : hasEnded ? 'ended' : 'outdated', error?.code].join(' ').trim();

test('a store is outdated while it is offline, and goes on after a night; an iterator gives up', async (t) => {
  const { node, notes, pass } = scriptedNode(t);
  const states = statesOf(notes.follow('hall'));
  const answers = notes.live('hall');
  await answers.next();
  const ended = assert.rejects(answers.next(), { code: 'TRANSPORT_FAILED' });
  await pass(0);
  node.refusal = broken('ECONNREFUSED');
  node.cut();
  await pass(graceMs + 100);
  assert.equal(states.at(-1)?.isCurrent, false);
  await pass(8 * 3_600_000, 600_000);
  await ended;
  node.refusal = undefined;
  node.answer = 2;
  await pass(2_000);
  assert.deepEqual(states.map(briefly), [
    'outdated',
    '1 current',
    '1 outdated TRANSPORT_FAILED',
    '1 outdated TRANSPORT_FAILED',
    '2 current',
  ]);
});

test('a stream that is replaced at once changes nothing, and one that falls silent is noticed', async (t) => {
  const { node, notes, pass } = scriptedNode(t);
  const states = statesOf(notes.follow('hall'));
  await pass(0);
  node.cut();
  await pass(2 * graceMs);
  assert.deepEqual(states.map(briefly), ['outdated', '1 current']);
  node.refusal = () => new Promise(() => {});
  await pass(14_000 - graceMs);
  assert.equal(states.at(-1)?.isCurrent, false);
});

test('equal inputs share one live query, which ends with its last subscriber', async (t) => {
  const { node, notes, sent, pass } = scriptedNode(t);
  const stores = [notes.follow({ room: 'a' }), notes.follow({ room: 'a' })] as const;
  await pass(0);
  assert.equal(sent.length, 0);
  const listener = (): void => {};
  // So React begins in its strict mode.
  stores[0].subscribe(listener)();
  const stops = [...stores, stores[0]].map(({ subscribe }) => subscribe(listener));
  const other = statesOf(notes.follow({ room: 'b' }));
  await pass(0);
  assert.equal(notes.follow({ room: 'a' }), stores[0]);
  assert.equal(stores[1].getSnapshot(), stores[0].getSnapshot());
  for (const stop of stops) {
    assert.equal(stores[0].getSnapshot().isCurrent, true);
    stop();
    await pass(0);
  }
  assert.equal(briefly(stores[0].getSnapshot()), 'outdated');
  assert.equal(other.at(-1)?.isCurrent, true);
  const changes = node.requests.map(({ add, remove }) => [add.length, remove]);
  assert.deepEqual(changes, [
    [2, undefined],
    [0, [0]],
  ]);
  assert.throws(() => notes.follow(() => {}), { code: 'INVALID_ARGUMENT' });
});

test('a store ends when it is refused, until it gets a new subscriber or its client closes', async (t) => {
  const { node, notes, client, pass } = scriptedNode(t);
  node.refusal = failing('PERMISSION_DENIED');
  const states = statesOf(notes.follow('hall'));
  await pass(0);
  node.refusal = undefined;
  await pass(5_000);
  notes.follow('hall').subscribe(() => {});
  await pass(100);
  await client.close();
  assert.deepEqual(states.map(briefly), [
    'outdated',
    'ended PERMISSION_DENIED',
    'outdated',
    '1 current',
    '1 ended NODE_CLOSED',
  ]);
});

test('a store waits for a token without a limit, and a running iterator for a minute', async (t) => {
  const { node, notes, pass } = scriptedNode(t, { token: () => 'late' });
  const store = notes.follow('hall');
  statesOf(store);
  const answers = notes.live('hall');
  await answers.next();
  let code: unknown;
  answers.next().catch((error: unknown) => {
    code = (error as { code: string }).code;
  });
  node.refusal = failing('NOT_AUTHENTICATED');
  node.cut();
  await pass(50_000, 1_000);
  assert.equal(code, undefined);
  const first = assert.rejects(notes.live('new').next(), { code: 'NOT_AUTHENTICATED' });
  await pass(20_000, 1_000);
  await first;
  assert.equal(code, 'NOT_AUTHENTICATED');
  assert.equal(briefly(store.getSnapshot()), '1 outdated NOT_AUTHENTICATED');
  node.refusal = undefined;
  await pass(5_000, 1_000);
  assert.equal(briefly(store.getSnapshot()), '1 current');
});

test('a running live query outlasts a node without room, and a hook that has thrown', async (t) => {
  const { node, notes, pass } = scriptedNode(t);
  const answers = notes.live('hall');
  await answers.next();
  for (const [code, reason] of [
    ['QUEUE_FULL', undefined],
    ['PERMISSION_DENIED', 'authorize-failed'],
  ] as const) {
    const details = reason ? { reason } : {};
    const error = { code, message: code, details, retryable: false, mayHaveCommitted: false };
    node.tell({ id: 0, error });
    node.answer = code;
    await pass(5_000);
    assert.equal((await answers.next()).value, code);
  }
});

test('a proxy that refuses a stream as too large ends only the query with the largest input', async (t) => {
  const { node, notes, pass } = scriptedNode(t);
  node.refusal = () => {
    node.refusal = undefined;
    return new Response('<html>', { status: 413 });
  };
  const all = ['a', 'long input', 'b'].map((input) => statesOf(notes.follow(input)));
  await pass(100);
  const last = all.flatMap((states) => states.slice(-1).map(briefly));
  assert.deepEqual(last, ['1 current', 'ended BODY_TOO_LARGE', '1 current']);
});
