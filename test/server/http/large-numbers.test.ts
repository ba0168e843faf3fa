// Numbers that JavaScript would round are refused wherever the JSON of a client enters.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { precisionLossIn } from '../../../src/base/json-numbers.ts';
import { defineMachine } from '../../../src/index.ts';
import { singleServer } from '../../support/real-nodes.ts';
import { assertError } from './support.ts';

const id = '1234567890123456789';

test('a number counts as changed if its whole part is', () => {
  const kept = [
    '9007199254740992',
    '-9007199254740991',
    JSON.stringify([2 ** 60, 1e21, Number.MAX_VALUE, 0.1 + 0.2]),
    '1000000000000000000000000',
    '0.10000000000000001',
    '3.14159265358979323846',
    '1.2345678901234568e+18',
    `{"${id}":"\\"${id}\\\\"}`,
  ];
  for (const json of kept) assert.equal(precisionLossIn(json), undefined, json);
  for (const json of [id, '9007199254740993', `["\\\\",-${id}]`, `${id}.0`, `${2n ** 60n}`])
    assert.match(precisionLossIn(json) ?? '', /would become/, json);
});

test('the server refuses a job or an entry of a map whose number it would change (slow)', async (t) => {
  const url = await singleServer(t);
  const post = (path: string, body: string) => fetch(`${url}/v1/${path}`, { method: 'POST', body });
  const call = (fields: string): string => `{"op":"recipe","call":{"name":"q",${fields}}}`;
  const bodies = [
    ['queues/q/push', `{"user":${id}}`],
    ['recipes', call(`"kind":"queue.push","value":${id}`)],
    ['recipes', call(`"kind":"queue.addAll","jobs":[{"json":"[${id}]"}]`)],
    ['recipes', call(`"kind":"map.set","key":"k","value":${id}`)],
    ['kv', `[${call(`"kind":"queue.push","value":${id}`)}]`],
  ] as const;
  for (const [path, body] of bodies) {
    const { message } = await assertError(await post(path, body), 400, 'INVALID_ARGUMENT');
    assert.match(message, /1234567890123456789 would become 1234567890123456800/);
  }
});

test('a typed machine refuses the command or query of a client whose number it would change', () => {
  const machine = defineMachine({
    initial: () => ({}),
    apply: (_state, _command: number) => {},
    accepts: () => true,
    queries: { echo: (_state, given: number) => given },
  })();
  assert.equal(machine.accepts?.('command', Buffer.from('12')), true);
  assert.throws(() => machine.accepts?.('command', Buffer.from(id)), /would become/);
  const request = Buffer.from(`{"name":"echo","argument":${id}}`);
  assert.throws(() => machine.query?.(request), /would become/);
});
