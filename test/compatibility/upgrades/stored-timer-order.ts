// Checks the directories and the backup of release 0.10.0: two services, in memory and in SQLite,
// whose timers throw until their house is unlocked. They were due in an order that is neither that
// of their names nor that of their failures.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import {
  type CommandContext,
  command,
  defineMachine,
  type KommanderNode,
  query,
  restoreBackup,
  type ServiceHandle,
} from '../../../src/index.ts';
import { type Database, sqlite } from '../../../src/sqlite/index.ts';
import { durableWal } from '../../../src/wal/durable.ts';
import { until } from '../../support/until.ts';
import { expectedIn, openStored, patient } from './openings.ts';

type House = { house: string };

const twoHoursLaterMs = Date.UTC(2026, 11, 1, 14);
const chores = ['wash', 'dry', 'iron', 'fold'];

/** Exactly the stored failures are listed, and a retry of all fires them as they were due. */
export async function assertTimerOrderWhole(t: TestContext, directory: string): Promise<void> {
  const alone = { x: 'x:1' };
  const wal = durableWal({ path: join(directory, 'x') });
  await restoreBackup({ from: join(directory, 'single'), wal, nodeId: 'x', members: alone });
  for (const members of [{ a: 'a:1', b: 'b:1', c: 'c:1' }, alone]) {
    const machines = { flats, villas: villas as unknown as typeof flats };
    const http = { listen: '127.0.0.1:0' };
    const nodes = await openStored(t, directory, twoHoursLaterMs, { machines, members, http });
    await Promise.all(nodes.map((each) => each.waitForReady(patient)));
    const [node] = nodes;
    assert.ok(node);
    for (const [position, [name, machine]] of Object.entries(machines).entries()) {
      const service: ServiceHandle<typeof flats> = node.service(machine);
      const failed = await node.failedMessages(machine, patient);
      assert.deepEqual(
        failed.map(({ key, timer, id }) => `${key}: ${timer} ${id}`).sort(),
        (expectedIn(directory) as string[][])[position],
      );
      const houses = new Set(failed.map(({ key }) => key));
      for (const house of houses) await service.unlock({ house }, patient);
      await retryAll(node, name);
      for (const house of [...houses, 'retried']) {
        const done = async () => (await service.done({ house }, patient)).split(' ');
        await until(async () => (await done()).length >= chores.length);
        assert.deepEqual(await done(), chores, house);
      }
    }
  }
}

async function retryAll({ http }: KommanderNode, service: string): Promise<void> {
  let after: unknown;
  do {
    const body = JSON.stringify({ service, after });
    const response = await fetch(`${http?.url}/v1/messages/retry-timers`, { method: 'POST', body });
    assert.equal(response.status, 200);
    after = ((await response.json()) as { next?: unknown }).next;
  } while (after);
}

function operations<State>(
  get: (state: State, house: string) => string | undefined,
  set: (state: State, house: string, done: string) => unknown,
) {
  const byHouse = { key: ({ house }: House) => house };
  return {
    commands: {
      plan: command(
        byHouse,
        (_: State, { house, gapMs = 1 }: House & { gapMs?: number }, context: CommandContext) => {
          for (const [at, chore] of chores.entries())
            context.setTimer(chore, { afterMs: at * gapMs }, 'work', { house, chore });
        },
      ),
      unlock: command(byHouse, (state: State, { house }: House) => {
        set(state, house, get(state, house) ?? '');
      }),
      work: command(byHouse, (state: State, { house, chore }: House & { chore: string }) => {
        const done = get(state, house);
        if (done === undefined) throw new TypeError('the house is locked');
        set(state, house, `${done} ${chore}`.trim());
      }),
    },
    queries: { done: query(byHouse, (state: State, { house }: House) => get(state, house) ?? '') },
  };
}

const flats = defineMachine({
  name: 'flats',
  keyed: true,
  initial: () => new Map<string, string>(),
  ...operations<Map<string, string>>(
    (houses, house) => houses.get(house),
    (houses, house, done) => houses.set(house, done),
  ),
});

const villas = defineMachine({
  name: 'villas',
  initial: sqlite({
    schema: 'CREATE TABLE houses (house TEXT PRIMARY KEY, done TEXT)',
    keys: { houses: 'house' },
  }),
  ...operations<Database>(
    (db, house) =>
      db.all<{ done: string }>('SELECT done FROM houses WHERE house = :house', { house })[0]?.done,
    (db, house, done) => db.run('REPLACE INTO houses VALUES (:house, :done)', { house, done }),
  ),
});
