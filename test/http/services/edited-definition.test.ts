// What a program with its own node is told when its definition was edited without a new version.
// Slow: it restarts nodes in real time.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineMachine, type Observer, openNode } from '../../../src/index.ts';
import { sqlite } from '../../../src/sqlite/index.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

test('a field that was added to initial is named in the log and by explain, until a version adds it', async (t) => {
  const data = temporaryDirectory(t);
  const commands = { sell: (state: { sold: number }) => (state.sold += 1) };
  const before = defineMachine({ initial: () => ({ sold: 0, limits: {} }), commands });
  const initial = () => ({ sold: 0, refunds: 0, limits: { daily: 5 } });
  const edited = defineMachine({ initial, commands });
  const second = defineMachine({
    version: 2,
    previous: edited,
    initial,
    migrate: initial,
    commands,
  });
  const toldBy = async (machine: object): Promise<unknown[]> => {
    const shop = machine as typeof before;
    const logged: unknown[] = [];
    const logger: Observer = ({ name, fields }) => {
      if (name === 'state-lacks-fields') logged.push(fields.fields);
    };
    await using node = await openNode({ data, machines: { shop }, logger });
    await node.service(shop).sell();
    if (machine === second) await node.requireVersion(2, 2);
    const { findings } = await node.explain();
    return [logged[0], findings.find(({ cause }) => cause === 'state-lacks-fields')?.evidence];
  };
  const fields = ['refunds', 'limits.daily'];
  assert.deepEqual(await toldBy(before), [undefined, undefined]);
  assert.deepEqual(await toldBy(before), [undefined, undefined]);
  assert.partialDeepStrictEqual(await toldBy(edited), [
    fields,
    fields.map((each) => `${each} is missing`),
  ]);
  assert.deepEqual(await toldBy(second), [fields, undefined]);
});

test('an edited schema says how to begin again', async (t) => {
  const data = temporaryDirectory(t);
  const start = async (schema: string): Promise<void> => {
    const shop = defineMachine({ initial: sqlite({ schema }), commands: { touch: () => 0 } });
    await using node = await openNode({ data, machines: { shop }, logger() {} });
    await node.service(shop).touch();
  };
  await start('CREATE TABLE orders (id)');
  const message = /make the change in a new version.*begin again.*delete its data directory/;
  await assert.rejects(start('CREATE TABLE orders (id, note)'), { message });
});
