// Pending timers in a switch, with the state in memory and in SQLite.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { z } from 'zod';
import { type CommandContext, command, defineMachine } from '../../../src/index.ts';
import { sqlite } from '../../../src/sqlite/index.ts';
import { testCluster } from '../../support/seeded-cluster.ts';

/** More than SQLite reads at a time. */
const timerCount = 300;

const initials = { memory: () => ({}), SQLite: sqlite({ schema: 'CREATE TABLE t (id TEXT)' }) };

for (const [kind, initial] of Object.entries<() => object>(initials))
  test(`a timer that could not fire blocks the switch, until migrateTimer fixes it, in ${kind} (slow)`, async () => {
    const fired: unknown[] = [];
    const ring = (_state: object, input: unknown): void => void fired.push(input);
    const set = (_state: object, _input: void, { setTimer }: CommandContext): void => {
      for (let n = 0; n < timerCount; n++) setTimer(`${n}`, { afterMs: 60_000 }, 'ring', { n });
    };
    const Ring = z.object({ n: z.number() });
    const v1 = defineMachine({ initial, commands: { set, ring: command({ input: Ring }, ring) } });
    const second = { version: 2, previous: v1, initial };
    const withInput = (input: z.ZodType) => ({
      ...second,
      commands: { ring: command({ input }, ring) },
    });
    await using cluster = await testCluster({ nodes: 1, machines: { bells: v1 } });
    await cluster.node().service(v1).set();
    const obstacleOf = async (definition: object): Promise<string> => {
      const bells = defineMachine(definition as never);
      const node = await cluster.restart('a', { machines: { bells } });
      await cluster.advance(100);
      return (await node.upgradeStatus()).machines?.[0]?.heldBackBy[0]?.message ?? 'none';
    };
    const bell = { ...second, commands: { bell: ring } };
    assert.match(await obstacleOf(bell), /would fire "ring", which is gone; .* a migrateTimer/);
    assert.match(await obstacleOf(withInput(z.string())), /new schema of "ring" refuses/);
    const withDefault = Ring.extend({ loud: z.boolean().default(true) });
    assert.match(await obstacleOf(withInput(withDefault)), /new schema of "ring" would change/);
    assert.match(await obstacleOf({ ...bell, migrateTimer: () => 7 }), /migrateTimer must return/);
    const migrateTimer = ({ input: { n } }: { input: { n: number } }) =>
      n === 0 ? 'cancel' : { command: 'bell', input: n };
    assert.equal(await obstacleOf({ ...bell, migrateTimer }), 'none');
    await cluster.advance(61_000);
    const expected = Array.from({ length: timerCount - 1 }, (_, at) => at + 1);
    assert.deepEqual(
      fired.toSorted((a, b) => Number(a) - Number(b)),
      expected,
    );
  });
