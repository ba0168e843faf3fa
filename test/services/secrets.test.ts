// The random numbers of commands depend on a secret of the cluster, which nothing shows.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { inspect } from 'node:util';
import { encode } from '../../src/base/codec.ts';
import { hashEnd, keyRange } from '../../src/cluster/hash-ranges.ts';
import { command, defineMachine, openNode } from '../../src/index.ts';
import { serviceStepCodec, serviceStepType } from '../../src/ports/service-steps.ts';
import type { StateMachine } from '../../src/ports/state-machine.ts';
import { type Database, sqlite } from '../../src/sqlite/index.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../../src/testing/snapshot-bytes.ts';
import { backedUp, opened, restored } from '../support/backups.ts';
import { sqliteReplica } from '../support/sqlite-replica.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const byKey = { key: () => 'k' };
const schema = 'CREATE TABLE t (k TEXT NOT NULL, token DEFAULT (hex(randomblob(16))))';
const inMemory = defineMachine({
  initial: () => new Map<string, number>(),
  keyed: true,
  commands: {
    draw: command(byKey, (_state, _input, { newId, random }) => `${newId()} ${random()}`),
  },
});
const draw = command(
  byKey,
  (db: Database) => db.get("INSERT INTO t (k) VALUES ('k') RETURNING token")?.token,
);
const inSqlite = defineMachine({
  initial: sqlite({ schema, keys: { t: 'k' } }),
  commands: { draw },
});

/** What 0.12.0 draws at the entry of `drawn`. */
const tokensOfLastRelease: Record<string, string> = {
  memory: '016f5e66-e800-73d4-b94b-02c97cf1347d 0.5489270911270981',
  SQLite: 'C6C4235DABC318486EB078A5B886BA43',
};
const secretIn = (bytes: Uint8Array): string =>
  /[\da-f]{64}/.exec(Buffer.from(bytes).toString('latin1'))?.[0] ?? assert.fail();

const [one, other] = ['1'.repeat(64), '2'.repeat(64)];
const lower = keyRange({ fromHash: 0, endHash: hashEnd / 2 }, 'key');
const upper = keyRange({ fromHash: hashEnd / 2, endHash: hashEnd }, 'key');
const place = { partitionId: 1, term: 1, timestamp: 0, restored: false };
const step = (index: number, value: Parameters<typeof serviceStepCodec.write>[1]) => ({
  ...place,
  index,
  type: serviceStepType,
  data: encode(serviceStepCodec, value),
});

function replicaOf(t: TestContext, service: unknown, directory?: string) {
  const replica = sqliteReplica(service as never, directory);
  t.after(() => replica[Symbol.asyncDispose]());
  return replica.machine;
}

for (const [store, service] of Object.entries({ memory: inMemory, SQLite: inSqlite })) {
  const call = (service as typeof inMemory).encode({ name: 'draw', input: undefined });
  const drawn = async (machine: StateMachine) =>
    (await machine.apply([{ ...place, index: 20, ...call }]))?.[0];
  async function begun(t: TestContext, ...secrets: string[]) {
    const machine = replicaOf(t, service);
    await machine.apply([step(1, { kind: 'journal', version: 1 })]);
    for (const [at, secret] of secrets.entries())
      await machine.apply([step(2 + at, { kind: 'transact', version: 1, secret })]);
    return machine;
  }

  test(`in ${store}, a token depends on the first secret, and on none before the step`, async (t) => {
    const tokenAfter = async (...secrets: string[]) => drawn(await begun(t, ...secrets));
    assert.equal(await tokenAfter(one, other), await tokenAfter(one));
    assert.notEqual(await tokenAfter(other), await tokenAfter(one));
    assert.equal(await tokenAfter(), tokensOfLastRelease[store]);
  });

  test(`in ${store}, the secret outlasts snapshots, splits and merges`, async (t) => {
    const dataOf = async (pieces: ReturnType<Required<StateMachine>['snapshot']>) =>
      snapshotDataOf(await bytesOfSnapshot(await pieces));
    const [whole, earlier, later] = [await begun(t, one), await begun(t), await begun(t, one)];
    const [copy, part] = [replicaOf(t, service), replicaOf(t, service)];
    await copy.restore(await dataOf(whole.snapshot()));
    await part.restore(await dataOf(whole.snapshotRange(upper)));
    await earlier.restoreRange(lower, await dataOf(whole.snapshot()), 9);
    await later.restoreRange(lower, await dataOf((await begun(t, other)).snapshot()), 9);
    await whole.restoreRange(upper, undefined);
    const expected = await drawn(await begun(t, one));
    for (const machine of [whole, copy, part, earlier, later])
      assert.equal(await drawn(machine), expected);
  });
}

test('the tokens of a schema and of a migration depend on the secret, in any process (slow)', async (t) => {
  const initial = sqlite({ schema: `${schema}; INSERT INTO t (k) VALUES ('seeded')` });
  const commands = {
    all: (db: Database) => db.all('SELECT token FROM t').map(({ token }) => token),
  };
  const previous = defineMachine({ initial, commands });
  const migrate = "INSERT INTO t (k) VALUES ('migrated')";
  const next = defineMachine({
    version: 2,
    previous,
    initial: sqlite({ schema }),
    migrate,
    commands,
  });
  async function tokens(secret: string, directory?: string): Promise<unknown[]> {
    const machine = replicaOf(t, next, directory);
    await machine.apply([step(1, { kind: 'transact', version: 1, secret })]);
    await machine.apply([step(2, { kind: 'switch', version: 2 })]);
    const call = next.encode({ name: 'all', input: undefined });
    return (await machine.apply([{ ...place, index: 3, ...call }]))?.[0] as unknown[];
  }
  const inline = await tokens(one);
  assert.deepEqual(await tokens(one, temporaryDirectory(t)), inline);
  assert.equal(new Set([...inline, ...(await tokens(other))]).size, 4);
});

/** A service that tells the test the secrets of its replicas. */
function telling() {
  const machines: StateMachine[] = [];
  const stateMachine = (): StateMachine => machines[machines.push(inMemory()) - 1] as StateMachine;
  const secret = async () =>
    secretIn(await bytesOfSnapshot((await machines.at(-1)?.snapshot?.()) ?? []));
  return { stateMachine, secret };
}

test('a restored cluster has the secret of its backup (slow)', async (t) => {
  const [before, after] = [telling(), telling()];
  await using cluster = await opened({ nodes: 1, settings: { stateMachine: before.stateMachine } });
  const { type, data } = inMemory.encode({ name: 'draw', input: undefined });
  await cluster.drive(cluster.node('a').replicate(1, type, data));
  const { directory } = await backedUp(t, cluster, 'a');
  await using copy = await restored(directory, {
    settings: { stateMachine: after.stateMachine, seed: 9 },
  });
  await copy.drive(copy.node('a').replicate(1, type, data));
  assert.equal(await after.secret(), await before.secret());
});

test('a seed does not decide the secret of a real node, and no status or event shows it (slow)', async (t) => {
  const secrets = new Set<string>();
  for (let round = 0; round < 2; round++) {
    const shown: unknown[] = [];
    await using node = await openNode({
      data: temporaryDirectory(t),
      seed: 1,
      stateMachine: inSqlite,
      logger: (event) => void shown.push(event),
    });
    await node.service(inSqlite).draw();
    for await (const { data } of node.entries(1, { from: 1, steps: true })) {
      secrets.add(secretIn(data));
      break;
    }
    shown.push(
      node.status(),
      await node.explain(),
      await node.upgradeStatus(),
      await node.verify(),
    );
    const text = inspect(shown, { depth: null, maxArrayLength: null, maxStringLength: null });
    for (const secret of secrets) assert.ok(!text.includes(secret));
  }
  assert.equal(secrets.size, 2);
});
