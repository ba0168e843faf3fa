// A machine that gets its keys in a later version, and so can be split only from that version on.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type CommandContext, command, defineMachine } from '../../src/index.ts';
import { sqlite } from '../../src/sqlite/index.ts';
import { electionMs, nodeCluster } from '../support/node-cluster.ts';
import { deploy, keys } from '../support/versioned-machines.ts';

interface State {
  readonly initial: () => object;
  readonly keyed?: boolean;
}

const schema = 'CREATE TABLE t (id TEXT)';
const states: Record<string, [State, State]> = {
  memory: [{ initial: () => new Map() }, { initial: () => new Map(), keyed: true }],
  SQLite: [{ initial: sqlite({ schema }) }, { initial: sqlite({ schema, keys: { t: 'id' } }) }],
};

for (const [kind, [whole, keyed]] of Object.entries(states)) {
  const rung = new Set<string>();
  const set = (_state: object, id: string, { setTimer }: CommandContext): void =>
    setTimer(id, { afterMs: 30 * electionMs }, 'ring', id);
  const ring = (_state: object, id: string, { key }: CommandContext): void =>
    void rung.add(`${id} in ${key}`);
  const byId = { key: (id: string) => id };
  const v1 = defineMachine({ ...whole, commands: { set, ring } });
  const v2 = defineMachine({
    ...keyed,
    version: 2,
    previous: v1,
    commands: {
      ring: command(byId, ring),
      cancel: command(byId, (_state, id, { cancelTimer }) => cancelTimer(id)),
    },
  });
  const held = { holdVersions: { stateMachine: 1 } };

  test(`a partition is split only after the switch, and its timers get keys, in ${kind} (slow)`, async () => {
    await using cluster = nodeCluster({ settings: { stateMachine: v1 } });
    await cluster.openAll();
    await cluster.drive(Promise.all(keys.map((id) => cluster.node('a').service(v1).set(id))));
    await deploy(cluster, v2, held);
    await assert.rejects(cluster.drive(cluster.node('a').splitPartition(1)), {
      code: 'PARTITION_REFUSED',
      message: /the version that the partition runs/,
    });
    await deploy(cluster, v2, { holdVersions: {} });
    await cluster.drive(cluster.node('a').service(v2).cancel('key 0'));
    await cluster.drive(cluster.node('a').splitPartition(1));
    await cluster.run(30 * electionMs);
    assert.deepEqual(
      [...rung].sort(),
      keys.slice(1).map((id) => `${id} in ${id}`),
    );
  });
}

test('a replica can be emptied in a version that cannot be split', async () => {
  const definition = { initial: () => ({ count: 0 }), apply: () => {} };
  const previous = defineMachine(definition);
  const ranges = { split: () => ({ count: 0 }), merge: () => {} };
  const machine = defineMachine({ ...definition, ...ranges, version: 2, previous })();
  const all = { fromHash: 0, endHash: 2 ** 32, has: () => true };
  await assert.doesNotReject(async () => machine.restoreRange?.(all, undefined));
});
