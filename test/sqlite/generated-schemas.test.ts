// Takes generated schemas and statements through splits, merges, migrations and restores. No
// replica may stop, the two replicas of a partition must agree, and the rows must be those of a
// plain SQLite.

import assert from 'node:assert/strict';
import type { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { must } from '../../src/base/assert.ts';
import { encode } from '../../src/base/codec.ts';
import { seededRandom } from '../../src/base/random.ts';
import {
  type CommittedEntry,
  defineMachine,
  type KeyRange,
  type SnapshotBytes,
  type SnapshotData,
} from '../../src/index.ts';
import { serviceStepCodec, serviceStepType } from '../../src/ports/service-steps.ts';
import { Failure } from '../../src/services/commands/outcome.ts';
import { type Database, sqlite } from '../../src/sqlite/index.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../../src/testing/snapshot-bytes.ts';
import { loadSqlite } from '../../src/wal/directory/node-sqlite.ts';
import {
  type GeneratedTable,
  type GeneratedVersion,
  generatedKeys,
  generatedMigration,
  generatedSchema,
  generatedStatement,
  pick,
  type Source,
} from '../support/generated-sql.ts';
import { anything, type SqliteReplica, sqliteReplica } from '../support/sqlite-replica.ts';
import { seedsOf } from '../support/test-size.ts';

type Definition = Parameters<typeof sqliteReplica>[0];
/** What a command needs of a database. */
type Sql = Pick<Database, 'prepare' | 'transaction'>;

/**
 * Owns `generatedKeys[from … end - 1]`. The first replica gets batches, the other single entries.
 */
interface Partition {
  from: number;
  end: number;
  readonly replicas: [SqliteReplica, SqliteReplica];
}

interface World extends Source {
  readonly machine: Definition;
  readonly versions: readonly GeneratedVersion[];
  readonly plain: DatabaseSync;
  /** By ascending keys. */
  readonly partitions: Partition[];
  /** Makes the entries of all partitions, so that their indexes only rise. */
  readonly log: SqliteReplica;
  readonly replicas: SqliteReplica[];
  readonly history: string[];
  version: number;
}

const stepCount = 24;

test('generated schemas and statements stop no replica, and leave the rows of a plain SQLite (slow)', async () => {
  for (const seed of seedsOf(3, 60)) {
    const world = worldOf(seed);
    try {
      await switchTo(world, addPartition(world, 0, generatedKeys.length), 1);
      for (let count = 0; count < stepCount; count++) {
        const moves = world.isKeyed ? [split, split, merge] : [];
        await pick(world.random, [write, write, write, write, restore, migrate, ...moves])(world);
        if (count % 6 === 5) await compare(world);
      }
    } catch (cause) {
      throw new Error(`KOMMANDER_SEED=${seed} fails after\n${world.history.join('\n')}`, { cause });
    } finally {
      world.plain.close();
      for (const replica of world.replicas) await replica[Symbol.asyncDispose]();
    }
  }
});

function worldOf(seed: number): World {
  const source = { random: seededRandom(seed), isKeyed: seed % 2 === 0 };
  const first = generatedSchema(source);
  const second = generatedMigration(source, first, 'b');
  const versions = [first, second, generatedMigration(source, second, 'c')];
  let [schema, machine] = ['', undefined as Definition | undefined];
  for (const [at, { sql, tables }] of versions.entries()) {
    schema += sql;
    const keys = Object.fromEntries(tables.map(({ name }) => [name, 'k']));
    const initial = sqlite({ schema, ...(source.isKeyed && { keys }) });
    const later = machine && { version: at + 1, previous: machine, migrate: sql };
    machine = defineMachine({ initial, ...anything, ...later } as never) as Definition;
  }
  const plain = new (loadSqlite().DatabaseSync)(':memory:');
  plain.function('current_date', () => '2030-01-02');
  plain.function('current_timestamp', () => '2030-01-02 03:04:05');
  plain.exec(first.sql);
  const log = sqliteReplica(must(machine, 'there are versions'));
  const lists = { partitions: [], replicas: [log], history: [first.sql] };
  return { ...source, ...lists, machine: machine as Definition, versions, plain, log, version: 1 };
}

function newReplica(world: World): SqliteReplica {
  const replica = sqliteReplica(world.machine);
  world.replicas.push(replica);
  return replica;
}

function addPartition(world: World, from: number, end: number): Partition {
  const partition: Partition = { from, end, replicas: [newReplica(world), newReplica(world)] };
  world.partitions.push(partition);
  world.partitions.sort((one, other) => one.from - other.from);
  return partition;
}

function rangeOf({ from, end }: Partition): KeyRange {
  const keys: readonly unknown[] = generatedKeys.slice(from, end);
  return { fromHash: from, endHash: end, has: (key) => keys.includes(key) };
}

async function dataOf(bytes: SnapshotBytes | Promise<SnapshotBytes>): Promise<SnapshotData> {
  return snapshotDataOf(await bytesOfSnapshot(await bytes));
}

/** @returns the results, with 'failed' for each failure */
async function apply({ replicas }: Partition, entries: CommittedEntry[]): Promise<unknown[]> {
  const shown = (outcome: unknown): unknown => (outcome instanceof Failure ? 'failed' : outcome);
  const outcomes = ((await replicas[0].machine.apply(entries)) ?? []).map(shown);
  for (const [at, entry] of entries.entries())
    assert.deepEqual(shown((await replicas[1].machine.apply([entry]))?.[0]), outcomes[at]);
  return outcomes;
}

async function write(world: World): Promise<void> {
  const { random, log, history } = world;
  const partition = pick(random, world.partitions);
  const version = must(world.versions[world.version - 1], 'the version exists');
  const expected: unknown[] = [];
  const entries = Array.from({ length: 8 }, () => {
    const key = pick(random, generatedKeys.slice(partition.from, partition.end));
    const statements = Array.from({ length: 1 + random.below(2) }, () =>
      generatedStatement(world, version, key),
    );
    // After a ranked search has failed, a plain SQLite cannot commit.
    const isCaught = random.below(3) === 0 && !statements.join().includes('rank');
    history.push(`${statements.join('; ')}${isCaught ? ' -- caught' : ''}`);
    const work = (db: Sql): unknown => statements.map((sql) => resultOf(db, sql, isCaught));
    expected.push(plainOutcome(world.plain, work));
    return log.entry(work, key);
  });
  assert.deepEqual(await apply(partition, entries), expected);
}

function resultOf(db: Sql, sql: string, isCaught: boolean): unknown {
  const run = (): unknown => {
    const statement = db.prepare(sql);
    statement.setReadBigInts(true);
    statement.setReturnArrays(true);
    return /^SELECT|RETURNING/.test(sql) ? statement.all() : statement.run().changes;
  };
  try {
    return isCaught ? db.transaction(run) : run();
  } catch (error) {
    if (isCaught) return 'caught';
    throw error;
  }
}

function plainOutcome(plain: DatabaseSync, work: (db: Sql) => unknown): unknown {
  const transaction = <Result>(run: () => Result): Result => {
    plain.exec('SAVEPOINT part');
    try {
      return run();
    } catch (error) {
      plain.exec('ROLLBACK TO part');
      throw error;
    } finally {
      plain.exec('RELEASE part');
    }
  };
  plain.exec('BEGIN');
  try {
    const result = work({ prepare: (sql) => plain.prepare(sql) as never, transaction });
    plain.exec('COMMIT');
    return result;
  } catch {
    if (plain.isTransaction) plain.exec('ROLLBACK');
    return 'failed';
  }
}

async function restore(world: World): Promise<void> {
  const { replicas } = pick(world.random, world.partitions);
  const at = world.random.below(2);
  world.history.push(`-- replica ${at} is restored`);
  const replica = newReplica(world);
  await replica.machine.restore(await dataOf(replicas[at === 0 ? 1 : 0].machine.snapshot()));
  replicas[at] = replica;
}

async function split(world: World): Promise<void> {
  const source = pick(world.random, world.partitions);
  if (source.end - source.from < 2) return;
  const from = source.from + 1 + world.random.below(source.end - source.from - 1);
  world.history.push(`-- split at ${generatedKeys[from]}`);
  const target = addPartition(world, from, source.end);
  source.end = from;
  for (const at of [0, 1] as const) {
    const { machine } = source.replicas[at];
    await target.replicas[at].machine.restore(await dataOf(machine.snapshotRange(rangeOf(target))));
    await machine.restoreRange(rangeOf(target), undefined);
  }
}

async function merge(world: World): Promise<void> {
  const { random, partitions } = world;
  if (partitions.length < 2) return;
  const place = random.below(partitions.length - 1);
  const [source] = partitions.splice(place + random.below(2), 1) as [Partition];
  const target = must(partitions[place], 'the neighbour remains');
  world.history.push(`-- merge of ${source.from} into ${target.from}`);
  for (const at of [0, 1] as const) {
    const data = await dataOf(source.replicas[at].machine.snapshot());
    await target.replicas[at].machine.restoreRange(rangeOf(source), data, 1_000_000);
  }
  target.from = Math.min(target.from, source.from);
  target.end = Math.max(target.end, source.end);
}

async function switchTo(world: World, partition: Partition, version: number): Promise<void> {
  const data = encode(serviceStepCodec, { kind: 'switch', version });
  await apply(partition, [{ ...world.log.entry(() => {}), type: serviceStepType, data }]);
}

/** Some partitions switch, and a merge may then join two versions. */
async function migrate(world: World): Promise<void> {
  const { plain, partitions, random } = world;
  const next = world.versions[world.version];
  if (next === undefined) return;
  world.history.push(`-- migration\n${next.sql}`);
  const to = world.version + 1;
  const trials = await Promise.allSettled(
    partitions.map(async ({ replicas }) => replicas[0].machine.tryVersion(to)),
  );
  plain.exec('PRAGMA foreign_keys = OFF');
  const outcome = plainOutcome(plain, () => {
    plain.exec(next.sql);
    assert.equal(plain.prepare('SELECT 1 FROM pragma_foreign_key_check').get(), undefined);
    // Only rows that can be read can move.
    if (world.isKeyed) for (const table of next.tables) rowsOf(plain as never, table, true);
  });
  plain.exec('PRAGMA foreign_keys = ON');
  const refusal = trials.find((dryRun) => dryRun.status === 'rejected');
  assert.equal(refusal !== undefined, outcome === 'failed', String(refusal?.reason));
  if (refusal !== undefined) return;
  for (const partition of partitions)
    if (random.below(2) === 0) await switchTo(world, partition, to);
  await merge(world);
  for (const partition of partitions) await switchTo(world, partition, to);
  world.version = to;
}

/** Each row with the types and the bytes of its values. */
function rowsOf(db: Sql, table: GeneratedTable, hasGenerated: boolean): string[] {
  const all = db.prepare(`SELECT * FROM ${table.name}`).columns();
  const names = hasGenerated ? all.map(({ name }) => name) : ['k', 'id', ...table.columns];
  const shown = names.map((name) => `typeof(${name}) || ' ' || hex(${name})`);
  const sql = `SELECT concat_ws(', ', ${shown.join()}) AS row FROM ${table.name}`;
  return db
    .prepare<{ row: string }>(sql)
    .all()
    .map(({ row }) => row);
}

async function compare({ plain, partitions, versions, version, isKeyed }: World): Promise<void> {
  for (const { replicas } of partitions)
    assert.equal(await replicas[0].digest(), await replicas[1].digest());
  for (const table of versions[version - 1]?.tables ?? []) {
    const read = (db: Sql): string[] => rowsOf(db, table, isKeyed);
    const parts = await Promise.all(partitions.map(({ replicas }) => replicas[0].read(read)));
    assert.deepEqual((parts.flat() as string[]).sort(), read(plain as never).sort(), table.name);
  }
}
