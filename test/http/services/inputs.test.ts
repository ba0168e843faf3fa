// What the port takes as the input of a call.
// Slow: it starts a node with a port, in a process of its own.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import * as v from 'valibot';
import { z } from 'zod';
import { command, defineMachine, query } from '../../../src/index.ts';
import { openPorts } from './support.ts';

const sums = defineMachine({
  initial: () => ({ sum: 0 }),
  commands: { add: command({ public: true }, (state, step?: number) => (state.sum += step ?? 1)) },
  queries: {
    sum: query({ public: true }, ({ sum }, more?: number) => sum + (more ?? 0)),
    zod: query(
      {
        input: z.object({ at: z.date().nullable(), ids: z.array(z.bigint()), text: z.string() }),
        public: true,
      },
      (_, { at, ids, text }) => [at?.getTime(), ids.map((id) => id + 1n), typeof text],
    ),
    valibot: query({ input: v.object({ at: v.date() }), public: true }, (_, { at }) =>
      at.getTime(),
    ),
  },
});
const ports = await openPorts({ machines: { sums } });
after(() => ports.close());

test('without a schema, the port takes no input', async () => {
  const { add, sum } = ports.client().service<typeof sums>('sums');
  const refusal = { code: 'INVALID_ARGUMENT', message: /add the option "input"/ };
  assert.equal((await ports.post('/v1/services/sums/add', '"oops"')).status, 400);
  assert.equal(await (await ports.post('/v1/services/sums/add', 'null')).json(), 1);
  assert.equal(await add(), 2);
  const calls = [add(1), add(2), sum(1), sum.live(1).next()];
  await Promise.all(calls.map((call) => assert.rejects(call, refusal)));
  assert.equal(await sum(), 2);
});

test('what is public and has a key needs a schema', () => {
  const options = { key: (key: string) => key, public: true };
  const [commands, queries] = [{ a: command(options, () => 1) }, { a: query(options, () => 1) }];
  for (const parts of [{ commands }, { commands: {}, queries }])
    assert.throws(
      () => defineMachine({ initial: () => ({}), ...(parts as { commands: typeof commands }) }),
      {
        code: 'INVALID_OPTION',
        message: /"a" with public and key.*add the option input/,
      },
    );
});

test('plain JSON gives dates and big integers as results have them', async () => {
  const post = (name: string, input: object) =>
    ports.post(`/v1/services/sums/${name}`, JSON.stringify(input));
  const input = { at: new Date(5), ids: ['9007199254740993'], text: '1' };
  assert.deepEqual(await (await post('zod', input)).json(), [5, ['9007199254740994'], 'string']);
  assert.equal(await (await post('valibot', input)).json(), 5);
  const times = ['1', '2026-02-30T00:00:00Z', '2026-01-01T00:00:00', '2026-01-01T25:00:00Z'];
  for (const wrong of [...times.map((at) => ({ at })), { ids: [''] }, { ids: ['1'.repeat(1_001)] }])
    assert.equal((await post('zod', { ...input, ...wrong })).status, 400);
});

test('a call at a wrong URL has had no effect, unless the answer leaves that open', async () => {
  const sumAt = (status: number) =>
    ports
      .client({ fetch: async () => new Response('<html>', { status }) })
      .service<typeof sums>('sums')
      .sum(undefined, { idempotencyKey: 'once' } as never);
  await assert.rejects(sumAt(404), { code: 'TRANSPORT_FAILED', mayHaveCommitted: false });
  await assert.rejects(sumAt(200), { code: 'OUTCOME_UNKNOWN', mayHaveCommitted: true });
});
