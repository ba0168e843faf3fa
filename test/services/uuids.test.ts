// After the step `check`, `crypto.randomUUID()` gives the same on every replica: in a command, in
// `initial` and in a migration. Random bytes stay refused.

import assert from 'node:assert/strict';
import { randomBytes, randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { hashEnd, keyRange } from '../../src/cluster/hash-ranges.ts';
import { addingFields } from '../../src/frozen/chain.ts';
import { defineMachine } from '../../src/index.ts';
import { instanceOf } from '../../src/services/machine.ts';
import { dataCodec } from '../../src/services/table/data-codec.ts';
import { type Database, sqlite } from '../../src/sqlite/index.ts';
import { checkMachine } from '../../src/testing/index.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../../src/testing/snapshot-bytes.ts';
import {
  checkStep,
  type Script,
  scriptedReplica,
  transactStep,
} from '../support/scripted-replica.ts';
import { anything, sqliteReplica } from '../support/sqlite-replica.ts';

type Ids = Map<string, string>;

const initial = (): Ids => new Map();
const uuid = /^[\da-f]{8}-[\da-f]{4}-4[\da-f]{3}-[89ab][\da-f]{3}-[\da-f]{12}$/;
const token = (): string => randomBytes(8).toString('hex');
const upperHalf = keyRange({ fromHash: hashEnd / 2, endHash: hashEnd }, 'key');

test('a UUID follows from the entry and the secret, and never changes', () => {
  const draw = () => [randomUUID(), globalThis.crypto.randomUUID()];
  const idsOf = (options = {}, step = checkStep) => {
    const { run } = scriptedReplica({ initial, ...options }, step);
    return [run(draw), run(draw)].flat() as string[];
  };
  const ids = idsOf();
  assert.equal(ids[0], '54f5e92d-6642-420b-b999-3dd616bdf991');
  for (const id of ids) assert.match(id, uuid);
  assert.deepEqual(idsOf({ stateCodec: dataCodec }), ids);
  const others = idsOf({}, { ...checkStep, secret: '6'.repeat(64) } as never);
  assert.equal(new Set([...ids, ...others]).size, 8);
  assert.notEqual(randomUUID(), randomUUID());
});

test('a logger that draws on one node shifts no other source, nor the next command', () => {
  const valuesOf = (isLogging: boolean) => {
    const { run } = scriptedReplica({ initial });
    const script: Script<Ids> = (_, { newId, random }) => {
      if (isLogging) randomUUID();
      return [newId(), random(), Math.random(), Date.now()];
    };
    return [run(script), run(() => randomUUID())];
  };
  assert.deepEqual(valuesOf(true), valuesOf(false));
});

test('a stored UUID that such a logger has shifted shows in the hash of the outcome', () => {
  const hashOf = (isLogging: boolean) => {
    const { run, machine } = scriptedReplica({ initial });
    run((ids) => {
      if (isLogging) randomUUID();
      ids.set('ada', randomUUID());
    });
    return (instanceOf(machine)?.inspect?.() as { changeSum: number } | undefined)?.changeSum;
  };
  assert.notEqual(hashOf(true), hashOf(false));
});

test('bytes fail a command after the step, and a UUID before it', () => {
  assert.throws(() => scriptedReplica({ initial }).run(token), /randomBytes.*queueMicrotask/);
  const { run, step } = scriptedReplica({ initial }, transactStep);
  assert.throws(() => run(() => randomUUID()), /randomUUID.*in the input \(a TypeError/);
  step(checkStep);
  assert.match(run(() => randomUUID()) as string, uuid);
});

test('the step outlasts a snapshot, a split, and a merge with a side that lacks it', async () => {
  const keyed = { initial, keyed: true };
  const { machine } = scriptedReplica(keyed);
  const whole = await bytesOfSnapshot(await machine.snapshot());
  assert.match(Buffer.from(whole).toString(), /^kommander service 8/);
  const part = await bytesOfSnapshot(await machine.snapshotRange(upperHalf));
  const [restored, merged] = [0, 1].map(() => scriptedReplica(keyed, transactStep));
  await restored?.machine.restore(snapshotDataOf(whole));
  await merged?.machine.restoreRange(upperHalf, snapshotDataOf(part), 1);
  for (const each of [restored, merged]) assert.match(String(each?.run(() => randomUUID())), uuid);
});

test('initial gets the clock and the numbers of the first entry', () => {
  const drawing = () => ({ key: randomUUID(), seed: Math.random(), at: new Date() });
  const [one, other] = [0, 1].map(() => scriptedReplica({ initial: drawing }).state());
  assert.deepEqual(one, other);
  assert.equal(one?.at.getUTCFullYear(), 2030);
});

test('a new service whose initial differs at each call is refused, and a stored one is not', () => {
  let count = 0;
  for (const draw of [token, () => count++])
    for (const options of [{}, { stateCodec: dataCodec }]) {
      const definition = { initial: () => ({ key: draw() }), ...options };
      const message = /initial.* another state at each call.*randomUUID/;
      assert.throws(() => scriptedReplica(definition), { code: 'APPLY_FAILED', message });
      scriptedReplica(definition, transactStep).step(checkStep);
    }
  // Bytes that do not reach the state do no harm.
  scriptedReplica({ initial: () => ({ length: token().length }) });
});

function migrating(draw: () => unknown, first = transactStep) {
  const migrate = (ids: Ids): void => {
    for (const key of ids.keys()) ids.set(key, String(draw()));
  };
  const replica = scriptedReplica({ initial, keyed: true }, first, { migrate });
  for (const key of 'abcdefgh') replica.run((ids) => void ids.set(key, ''), key);
  return replica;
}

test('a migration gives all replicas the same UUIDs', async () => {
  const [one, other] = [migrating(randomUUID), migrating(randomUUID)];
  for (const { machine, step } of [one, other]) {
    await machine.tryVersion(2);
    step(checkStep);
    step({ kind: 'switch', version: 2 });
  }
  assert.deepEqual(one.state(), other.state());
  assert.equal(new Set(one.state().values()).size, 8);
});

test('so does a migration within a merge', async () => {
  const source = migrating(randomUUID, checkStep);
  const part = await bytesOfSnapshot(await source.machine.snapshotRange(upperHalf));
  const draw = () => [randomUUID(), Math.random()];
  const [one, other] = [migrating(draw, checkStep), migrating(draw, checkStep)];
  for (const { machine, step } of [one, other]) {
    step({ kind: 'switch', version: 2 });
    await machine.restoreRange(upperHalf, snapshotDataOf(part), 1);
  }
  assert.deepEqual(one.state(), other.state());
  assert.equal(new Set(one.state().values()).size, 8);
});

test('a dry run fails at bytes, and at a UUID if the step cannot precede the switch', async () => {
  await assert.rejects(
    async () => await migrating(token).machine.tryVersion(2),
    /randomBytes.*In a migration, use crypto\.randomUUID/,
  );
  await assert.rejects(
    async () => await migrating(randomUUID).machine.tryVersion(2, false, undefined, true),
    /randomUUID.*derive the value/,
  );
  const previous = defineMachine({ initial, apply: () => {} });
  const migrate = (): void => void randomUUID();
  const afterPlain = defineMachine({
    version: 2,
    previous,
    initial,
    migrate,
    commands: { a() {} },
  });
  await assert.rejects(async () => await afterPlain().tryVersion?.(2), /derive the value/);
});

test('the dry run of a build fails only for a new field of initial that differs', async () => {
  const former = { initial: () => ({ key: token() }) };
  const tryAdding = async (draw: () => string) => {
    const later = { initial: () => ({ key: token(), added: draw() }) };
    const migrate = addingFields(later, former);
    await scriptedReplica(former, transactStep, { ...later, migrate }).machine.tryVersion(2);
  };
  await tryAdding(() => 'constant');
  await tryAdding(randomUUID);
  await assert.rejects(tryAdding(token), /new field added another value/);
});

test('a dry run fails at bytes in migrateTimer', async () => {
  const migrateTimer = (timer: object) => ({ ...timer, input: token() });
  const { run, machine } = scriptedReplica({ initial }, checkStep, { migrateTimer });
  run((_, { setTimer }) => setTimer('t', { afterMs: 1 }, 'run', 'ada'));
  await assert.rejects(async () => await machine.tryVersion(2), /randomBytes/);
});

function inSqlite(draw: () => string) {
  const first = sqlite({ schema: 'CREATE TABLE t (k TEXT, id)', keys: { t: 'k' } });
  const previous = defineMachine({ initial: first, ...anything });
  const migrate = (db: Database): void => void db.run('UPDATE t SET id = ?', draw());
  return sqliteReplica(
    defineMachine({ version: 2, previous, initial: first, migrate, ...anything }),
  );
}

test('in SQLite, a command, a switch and a merge give the same UUIDs', async () => {
  const filled = async (draw: () => string) => {
    const replica = inSqlite(draw);
    await replica.check();
    for (const key of 'abcdefgh')
      await replica.write((db) => db.run('INSERT INTO t VALUES (?, ?)', key, randomUUID()), key);
    return replica;
  };
  const rowsAfterMerge = async (isTargetBehind: boolean) => {
    await using target = await filled(randomUUID);
    await using source = await filled(randomUUID);
    await target.machine.tryVersion(2);
    await (isTargetBehind ? source : target).switchTo(2);
    const part = await bytesOfSnapshot(await source.machine.snapshotRange(upperHalf));
    await target.machine.restoreRange(upperHalf, snapshotDataOf(part), 1);
    return await target.read((db) => db.all('SELECT * FROM t ORDER BY k'));
  };
  for (const isTargetBehind of [false, true])
    assert.deepEqual(await rowsAfterMerge(isTargetBehind), await rowsAfterMerge(isTargetBehind));
  await using refused = await filled(token);
  await assert.rejects(async () => await refused.machine.tryVersion(2), /randomBytes/);
});

test('checkMachine reports a UUID as it reports Math.random', async () => {
  const service = defineMachine({
    initial,
    commands: { add: (ids) => void ids.set('a', randomUUID()) },
  });
  const commands = [{ name: 'add' as const, input: undefined }];
  await assert.rejects(checkMachine(service, { commands }), /randomUUID.*context\.newId/s);
});
