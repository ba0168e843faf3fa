// A wrong state stays in doubt wherever splits and merges move it.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { command, defineMachine, type KommanderNode, query } from '../../../src/index.ts';
import { type Database, sqlite } from '../../../src/sqlite/index.ts';
import { nodeCluster } from '../../support/node-cluster.ts';

type Counts = Map<string, number>;
const byKey = { key: (key: string) => key };
const keys = Array.from({ length: 24 }, (_, at) => `key-${at}`);

function inMemory(amount: () => number) {
  return defineMachine({
    initial: (): Counts => new Map(),
    keyed: true,
    commands: { set: command(byKey, (state: Counts, key) => state.set(key, amount()).get(key)) },
    queries: { get: query(byKey, (state: Counts, key) => state.get(key)) },
  });
}

function inSqlite(amount: () => number) {
  const schema = 'CREATE TABLE counts (key TEXT PRIMARY KEY, count INTEGER)';
  const get = (db: Database, key: string) =>
    db.all<{ count: number }>('SELECT count FROM counts WHERE key = ?', key)[0]?.count;
  const set = (db: Database, key: string) => {
    db.run('REPLACE INTO counts VALUES (?, ?)', key, amount());
    return get(db, key);
  };
  return defineMachine({
    initial: sqlite({ schema, keys: { counts: 'key' } }),
    commands: { set: command(byKey, set) },
    queries: { get: query(byKey, get) },
  }) as unknown as ReturnType<typeof inMemory>;
}

const changes: Record<string, (node: KommanderNode) => Promise<unknown>> = {
  'a split': (node) => node.splitPartition(2),
  'two splits': async (node) => node.splitPartition((await node.splitPartition(2)).partitionId),
  'a merge': (node) => node.mergePartitions(1, 2),
};

for (const [name, change] of Object.entries(changes)) {
  for (const define of [inMemory, inSqlite]) {
    test(`a replica whose divergence is found after ${name} has every key rebuilt: ${define.name} (slow)`, async () => {
      let amountOnC = 1;
      const [sound, faulty] = [define(() => 1), define(() => amountOnC)];
      await using cluster = nodeCluster({
        partitions: 2,
        settings: { tickMs: 50, electionTicks: 6 },
        machine: (nodeId) => (nodeId === 'c' ? faulty : sound)(),
      });
      await cluster.openAll();
      for (const id of [0, 1, 2]) await cluster.makeLeader('a', id);
      const [a, c] = [cluster.node('a'), cluster.node('c')];
      const moved = keys.filter((key) => a.partitionOf(key) === 2);
      // The node applies everything, but its outcomes are compared only after the change.
      const { callCounts } = cluster.seat('c').layers?.peers ?? assert.fail();
      callCounts.comparison += 1_000_000;
      amountOnC = 7;
      for (const key of moved)
        await cluster.drive(
          a.route(key, sound).replicate({ name: 'set', input: key }, { retry: true }),
        );
      await cluster.converge(2);
      amountOnC = 1;
      const resume = (): void => {
        callCounts.comparison %= 1_000_000;
      };
      // The outcomes of a merge's source are gone afterwards, so its seal is the last moment.
      if (name === 'a merge') c.on('keysMoved', resume);
      await cluster.drive(change(a));
      resume();
      await cluster.run(5_000);
      const counts = moved.map((key) =>
        c.route(key, faulty).query('get', key, { consistency: 'local' } as never),
      );
      assert.deepEqual(new Set(await cluster.drive(Promise.all(counts))), new Set([1]));
    });
  }
}
