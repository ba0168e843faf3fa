// Calls and live queries through the client while the nodes run different code.
// Slow: none of its cases is quick.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { command, defineMachine, query } from '../../../src/index.ts';
import { openPorts } from './support.ts';

const open = { public: true } as const;
const base = { initial: () => ({}), commands: {} };

test('a live query finds the node that has it, and a blocked switch ends a call', async (t) => {
  const old = query(open, () => 'old');
  const previous = defineMachine({ ...base, queries: { old, shown: () => 'shown' } });
  const opened = defineMachine({ ...base, queries: { old, shown: query(open, () => 'shown') } });
  const next = defineMachine({
    ...base,
    version: 2,
    previous,
    commands: { write: command(open, () => 1) },
    queries: { old, added: query(open, () => 'added') },
  });
  const ports = await openPorts(
    { machines: { s: previous } },
    { machines: { s: opened } },
    { machines: { s: next } },
  );
  t.after(() => ports.close());
  // A call that waited for its timeout would outlast the test.
  const patient = { timeoutMs: 3_600_000 };
  const client = ports.client(patient);
  t.after(() => client.close());
  const { shown, old: kept } = client.service<typeof opened>('s');
  const { added, write } = client.service<typeof next>('s');
  const missing = client.service<typeof opened>('missing').old;
  const [, first, second] = await Promise.all([
    assert.rejects(missing.live().next(), { code: 'ROUTE_NOT_FOUND' }),
    kept.live().next(),
    shown.live().next(),
    assert.rejects(missing.live().next(), { code: 'ROUTE_NOT_FOUND' }),
  ]);
  assert.deepEqual([first.value, second.value], ['old', 'shown']);
  const blocked = { code: 'MACHINE_VERSION', mayHaveCommitted: false };
  for (const call of [added, write, () => added.live(undefined, patient).next()])
    await assert.rejects(call(), blocked);
});
