// Checks the directories and the continuous backup of release 0.11.0: two counting services, in
// memory and in SQLite. The backup has listed gaps, a closed one and a repair. The node `c` has the
// longest period.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import {
  command,
  defineMachine,
  type KommanderNode,
  query,
  restoreBackup,
} from '../../../src/index.ts';
import { type Database, sqlite } from '../../../src/sqlite/index.ts';
import { durableWal } from '../../../src/wal/durable.ts';
import { until } from '../../support/until.ts';
import { expectedIn, findingsAt, openerOf, patient } from './openings.ts';

type Keyed = { key: string };

interface Expected {
  /** The count of both services at each time. A time in a listed gap has none. */
  readonly moments: readonly { readonly time: string; readonly count?: number }[];
  readonly count: number;
}

const twoHoursLaterMs = Date.UTC(2026, 11, 1, 14);
const counted = { key: 'moments' };

/** The period of the absent member counts, and the backup goes on, and keeps its gaps. */
export async function assertGapsWhole(
  t: TestContext,
  directory: string,
  { isEncrypted = false } = {},
): Promise<void> {
  const { moments, count } = expectedIn(directory) as Expected;
  const machines = { purses, banks: banks as unknown as typeof purses };
  const servicesAt = (node: KommanderNode) =>
    Object.values(machines).map((machine) => node.service(machine));
  const open = openerOf(t, directory, twoHoursLaterMs);
  const to = join(directory, 'backups');
  const access = isEncrypted ? { key: '0123456789abcdef'.repeat(4) } : {};

  const members = { a: 'a:1', b: 'b:1', c: 'c:1' };
  const options = { machines, members, backup: { to, keep: '10s', ...access } };
  const nodes = await Promise.all([open('a', options), open('b', options)]);
  const [node] = nodes;
  await node.waitForReady(patient);
  for (const service of servicesAt(node))
    assert.equal(await service.add(counted, patient), count + 1);
  await until(() => (node.status().backup?.newestCutMs ?? 0) > twoHoursLaterMs);
  assert.match(node.status().backup?.keep ?? '', /120 days/);
  assert.equal((await findingsAt(node, 'backup-keep-unclear')).length, 1);
  await Promise.all(nodes.map((each) => each.close()));

  for (const [position, moment] of moments.entries()) {
    const nodeId = `restored-${position}`;
    const alone = { nodeId, members: { [nodeId]: `${nodeId}:1` } };
    const wal = durableWal({ path: join(directory, nodeId) });
    const restoring = restoreBackup({ from: to, ...access, at: moment.time, wal, ...alone });
    if (moment.count === undefined) {
      await assert.rejects(restoring, { code: 'INVALID_OPTION' });
      continue;
    }
    await restoring;
    const restored = await open(nodeId, { machines, ...alone });
    for (const service of servicesAt(restored))
      assert.equal(await service.count(counted, patient), moment.count, moment.time);
    await restored.close();
  }
}

function operations<State>(
  get: (state: State, key: string) => number | undefined,
  set: (state: State, key: string, count: number) => unknown,
) {
  const byKey = { key: ({ key }: Keyed) => key };
  return {
    commands: {
      add: command(byKey, (state: State, { key }: Keyed) => {
        set(state, key, (get(state, key) ?? 0) + 1);
        return get(state, key);
      }),
    },
    queries: { count: query(byKey, (state: State, { key }: Keyed) => get(state, key) ?? 0) },
  };
}

const purses = defineMachine({
  name: 'purses',
  keyed: true,
  initial: () => new Map<string, number>(),
  ...operations<Map<string, number>>(
    (counts, key) => counts.get(key),
    (counts, key, count) => counts.set(key, count),
  ),
});

const banks = defineMachine({
  name: 'banks',
  initial: sqlite({
    schema: 'CREATE TABLE counts (key TEXT PRIMARY KEY, count INTEGER)',
    keys: { counts: 'key' },
  }),
  ...operations<Database>(
    (db, key) =>
      db.all<{ count: number }>('SELECT count FROM counts WHERE key = :key', { key })[0]?.count,
    (db, key, count) => db.run('REPLACE INTO counts VALUES (:key, :count)', { key, count }),
  ),
});
