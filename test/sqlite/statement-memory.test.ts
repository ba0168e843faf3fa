// No statement ends its process, whatever SQLite calls for each row. With a limit in the log, all
// replicas fail the same commands; without one, a replica stops rather than decide alone.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import process from 'node:process';
import { type TestContext, test } from 'node:test';
import { promisify } from 'node:util';
import { must } from '../../src/base/assert.ts';
import { encode } from '../../src/base/codec.ts';
import { seededRandom } from '../../src/base/random.ts';
import { defineMachine, openNode } from '../../src/index.ts';
import {
  serviceStepCodec,
  serviceStepOf,
  serviceStepType,
  statementLimitStep,
} from '../../src/ports/service-steps.ts';
import { resultOf } from '../../src/services/commands/outcome.ts';
import { triggerLimits } from '../../src/sqlite/digest.ts';
import { type Database, sqlite } from '../../src/sqlite/index.ts';
import { heapBytesMax, heapLimits } from '../../src/sqlite/statement-memory.ts';
import { storeStepsAs, withFirstJournal } from '../support/earlier-steps.ts';
import { lowerLimits } from '../support/lower-limits.ts';
import { portCluster } from '../support/real-nodes.ts';
import { anything, type SqliteReplica, sqliteReplica } from '../support/sqlite-replica.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const schema = `CREATE TABLE plain (value);
  CREATE TABLE filled (value, token DEFAULT (random()));
  CREATE TABLE watched (value);
  CREATE TRIGGER stamping AFTER INSERT ON watched BEGIN SELECT datetime(NEW.rowid, 'unixepoch'); END`;
const machine = defineMachine({ initial: sqlite({ schema }), ...anything });

const insertion = (table: string, value: string, count: number): string =>
  `INSERT INTO ${table} (value) WITH RECURSIVE n (i) AS
    (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${count}) SELECT ${value} FROM n`;
const dates = (count: number): string => insertion('plain', "datetime(i, 'unixepoch')", count);
const running = (sql: string) => (db: Database) => db.run(sql).changes;
const tooLarge = /needs more than .* of memory, and has changed nothing.*Divide the rows/;

function limitStep(bytes: number) {
  return { type: serviceStepType, data: encode(serviceStepCodec, statementLimitStep(bytes)) };
}

async function limit(replica: SqliteReplica, bytes: number): Promise<void> {
  await replica.machine.apply([{ ...replica.entry(() => {}), ...limitStep(bytes) }]);
}

async function replicaOf(t: TestContext, directory?: string): Promise<SqliteReplica> {
  const replica = sqliteReplica(machine, directory);
  t.after(() => replica[Symbol.asyncDispose]());
  await replica.switchTo(1);
  return replica;
}

test('replicas fail the same statements, whatever they have cached or staged (slow)', async (t) => {
  const values = ['1', 'random()', 'randomblob(16)', 'randomblob(3000)', 'CURRENT_TIMESTAMP'];
  values.push("date(i * 9000, 'unixepoch')", 'julianday(i)', "unixepoch('now', i || ' days')");
  const random = seededRandom(78);
  const pick = (texts: readonly string[]): string => texts[random.below(texts.length)] ?? '';
  const statements = Array.from({ length: 60 }, () =>
    insertion(pick(['plain', 'filled', 'watched']), pick(values), random.below(90)),
  );
  async function historyOf(isWarm: boolean): Promise<unknown[]> {
    const replica = await replicaOf(t);
    await limit(replica, 3_000);
    const outcomes: unknown[] = [];
    for (const sql of statements) {
      if (isWarm)
        await replica.read((db) => db.get("SELECT date(9000, 'unixepoch'), random() > 0"));
      outcomes.push(await replica.write(running(sql)).catch(String));
    }
    const rows =
      'SELECT quote(value) FROM (SELECT value FROM plain UNION ALL SELECT token FROM filled)';
    return [...outcomes, await replica.read((db) => db.all(rows))];
  }
  const usual = await historyOf(false);
  const failedCount = usual.filter((outcome) => tooLarge.test(String(outcome))).length;
  assert.ok(failedCount > 10 && failedCount < 50, String(failedCount));
  lowerLimits(t, triggerLimits, { argumentBytesMax: 0 });
  assert.deepEqual(await historyOf(true), usual);
});

test('the limit holds for each statement, survives a restart, and ends with its term (slow)', async (t) => {
  const directory = temporaryDirectory(t);
  const first = await replicaOf(t, directory);
  assert.equal(await first.write(running(dates(500))), 500);
  await limit(first, 10_000);
  await first.write((db) => Array.from({ length: 10 }, () => running(dates(50))(db)));
  await first[Symbol.asyncDispose]();
  const second = await replicaOf(t, directory);
  for (let count = 0; count < 3; count++) second.entry(() => {});
  await assert.rejects(second.write(running(dates(500))), tooLarge);
  assert.deepEqual(await second.read((db) => db.get('SELECT count(*) AS n FROM plain')), {
    n: 1000,
  });
  assert.equal(await second.write(running(insertion('plain', 'randomblob(16)', 5_000))), 5_000);
  await limit(second, 0);
  assert.equal(await second.write(running(dates(500))), 500);
  await limit(second, 10_000);
  const outcomes = await second.machine.apply([{ ...second.entry(running(dates(500))), term: 2 }]);
  assert.equal(resultOf(outcomes?.[0]), 500);
});

test('whoever does not know the limit takes its entry for one that fires timers', () => {
  assert.deepEqual(serviceStepOf(limitStep(1e9)), { kind: 'fire' });
  assert.equal(Buffer.from(limitStep(1).data).toString('hex'), '0104018102');
});

test('a full heap stops the replica although the command catches it, and only fails a query (slow)', async (t) => {
  const replica = await replicaOf(t);
  lowerLimits(t, heapLimits, { fullShare: 0, blamedShare: 0, checkShare: 1_000 / heapBytesMax });
  const counting = 'SELECT count(DISTINCT date(value)) FROM json_each(?)';
  const days = JSON.stringify(Array.from({ length: 500 }, (_, at) => at));
  await assert.rejects(
    replica.read((db) => db.get(counting, days)),
    /this node's heap/,
  );
  assert.equal(await replica.write(running(dates(1))), 1);
  const catching = (db: Database): void => assert.throws(() => db.run(dates(500)));
  await assert.rejects(replica.write(catching), { code: 'APPLY_FAILED', message: /node's heap/ });
});

test('a migration that fills the heap fails its dry run, and the replica continues (slow)', async (t) => {
  const migrate = (db: Database): void => void db.run(dates(500));
  const initial = sqlite({ schema });
  const replica = sqliteReplica(
    defineMachine({ version: 2, previous: machine, initial, migrate, ...anything }),
  );
  t.after(() => replica[Symbol.asyncDispose]());
  await replica.switchTo(1);
  lowerLimits(t, heapLimits, { fullShare: 0, blamedShare: 0, checkShare: 1_000 / heapBytesMax });
  await assert.rejects(async () => await replica.machine.tryVersion(2), /this node's heap/);
  assert.equal(await replica.write(running(dates(1))), 1);
});

test('a leader sets the limit before its first write (slow)', async (t) => {
  lowerLimits(t, heapLimits, { statementShare: 0, statementBytesMin: 10_000 });
  const tables = defineMachine({
    initial: sqlite({ schema }),
    commands: { run: (db, sql: string) => db.run(sql).changes },
  });
  const options = { machines: { tables }, electionTicks: 50 };
  await using cluster = await portCluster({ a: options, b: options });
  const node = cluster.node('a');
  await assert.rejects(node.service(tables).run(dates(500)), tooLarge);
  const partitionId = node.partitionOf('', tables);
  const [leader, other] = node.isLeader(partitionId) ? ['a', 'b'] : ['b', 'a'];
  await cluster.node(leader).transferLeadership(partitionId, must(other, 'there are two'));
  await assert.rejects(node.service(tables).run(dates(500)), tooLarge);
  assert.equal(await node.service(tables).run(dates(50)), 50);
});

test('a partition with the first format of the journal gets no entry with a limit (slow)', async (t) => {
  lowerLimits(t, heapLimits, { statementShare: 0, statementBytesMin: 10_000 });
  const tables = defineMachine({
    initial: sqlite({ schema }),
    commands: { run: (db, sql: string) => db.run(sql).changes },
  });
  const options = { data: temporaryDirectory(t), machines: { tables } };
  const end = storeStepsAs(t, withFirstJournal);
  for (const _ of ['first start', 'replay']) {
    await using node = await openNode(options);
    assert.equal(await node.service(tables).run(dates(500)), 500);
    end();
  }
});

test('a function of each row does not end a process with a small heap (slow)', async (t) => {
  const url = (path: string): string => JSON.stringify(import.meta.resolve(path));
  const statements = [insertion('plain', `strftime('%s${'x'.repeat(200)}', i, 'unixepoch')`, 3e6)];
  const program = `
    import { defineMachine, openNode } from ${url('../../src/index.ts')};
    import { sqlite } from ${url('../../src/sqlite/index.ts')};
    const commands = { run: (db, sql) => db.run(sql).changes };
    const tables = defineMachine({ initial: sqlite({ schema: ${JSON.stringify(schema)} }), commands });
    const node = await openNode({ data: process.argv[1], machines: { tables }, logger() {} });
    for (const sql of ${JSON.stringify([...statements, dates(9)])})
      console.log(await node.service(tables).run(sql, { timeoutMs: 90000 }).catch(({ code }) => code));
    process.exit();`;
  const options = ['--max-old-space-size=96', '--input-type=module', '--eval', program];
  const run = promisify(execFile);
  const { stdout } = await run(process.execPath, [...options, temporaryDirectory(t)]);
  assert.equal(stdout, 'COMMAND_FAILED\n9\n');
});
