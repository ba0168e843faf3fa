// What the port takes as the input of a call.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { command, defineMachine, query } from '../../src/index.ts';
import { openPorts } from './support.ts';

const sums = defineMachine({
  initial: () => ({ sum: 0 }),
  commands: { add: command({ public: true }, (state, step?: number) => (state.sum += step ?? 1)) },
  queries: {
    sum: query({ public: true }, ({ sum }, _?: number) => sum),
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
