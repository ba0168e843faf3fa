// What a program with its own node is told when its definition was edited without a new version.
// Slow: it restarts nodes in real time.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineMachine, openNode } from '../../../src/index.ts';
import { sqlite } from '../../../src/sqlite/index.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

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
