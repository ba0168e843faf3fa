// Migrations in SQL, which run in a process: beside writes and queries, with the same result as on
// the event loop, and whatever happens to that process.
// Slow: it starts many processes.

import assert from 'node:assert/strict';
import { cpSync, mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { after, type TestContext, test } from 'node:test';
import { sqlOfFiles } from '../../src/base/migration-files.ts';
import { thresholds } from '../../src/base/thresholds.ts';
import { command, defineMachine } from '../../src/index.ts';
import type { Incident, SlowWork } from '../../src/services/incidents.ts';
import { instanceOf } from '../../src/services/machine.ts';
import { Connection } from '../../src/sqlite/connection.ts';
import { type Database, sqlite } from '../../src/sqlite/index.ts';
import { Checkpoints } from '../../src/sqlite/log-checkpoints.ts';
import { walLimits } from '../../src/sqlite/log-limits.ts';
import { migratorLimits } from '../../src/sqlite/migrations/migrator.ts';
import { remoteLimits } from '../../src/sqlite/migrations/remote.ts';
import { ProcessFailure, SqlProcess } from '../../src/sqlite/processes/sql-process.ts';
import { WriteAheadLog } from '../../src/sqlite/write-ahead-log.ts';
import { bytesOfSnapshot } from '../../src/testing/snapshot-bytes.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { anything, type SqliteReplica, sqliteReplica } from '../support/sqlite-replica.ts';

const root = mkdtempSync(join(tmpdir(), 'kommander-migrations-'));
const alive = systemClock.keepAlive?.();
after(() => {
  alive?.cancel();
  rmSync(root, { recursive: true });
});

const users = 'CREATE TABLE users (id INTEGER PRIMARY KEY)';
const postsAs = (name: string, more: string): string =>
  `CREATE TABLE ${name} (id INTEGER PRIMARY KEY, author REFERENCES users ON DELETE CASCADE, cents${more})`;
const added = ', token DEFAULT (random()), at DEFAULT CURRENT_TIMESTAMP, CHECK (cents < 1000)';
const remind = command({}, (_db: Database, id: string, { setTimer }) =>
  setTimer(id, { afterMs: 1e9 }, 'remind' as never, id as never),
);
const operations = { ...anything, commands: { ...anything.commands, remind } };
const first = defineMachine({
  initial: sqlite({ schema: `${users}; ${postsAs('posts', '')}` }),
  ...operations,
});
/** As drizzle-kit writes it. Running it twice would show in `cents`. */
const rebuild = `PRAGMA foreign_keys=OFF;--> statement-breakpoint
${postsAs('`__new_posts`', added)};
--> statement-breakpoint
INSERT INTO \`__new_posts\`("id", "author", "cents") SELECT "id", "author", "cents" * 10 FROM \`posts\`;--> statement-breakpoint
DROP TABLE \`posts\`;--> statement-breakpoint
ALTER TABLE \`__new_posts\` RENAME TO \`posts\`;--> statement-breakpoint
PRAGMA defer_foreign_keys=ON;--> statement-breakpoint
PRAGMA foreign_keys=ON;`;
const secondWith = (migrate: string) =>
  defineMachine({
    version: 2,
    previous: first,
    initial: sqlite({ schema: `${users}; ${postsAs('posts', added)}` }),
    migrate,
    migrateTimer: ({ id, command }) => (id === 'old' ? 'cancel' : { command, input: 'changed' }),
    ...operations,
  });
const second = secondWith(rebuild);

interface Filled extends SqliteReplica {
  readonly directory: string;
}

async function filled(definition = second, isKept = true): Promise<Filled> {
  const directory = mkdtempSync(join(root, 'replica-'));
  const replica = sqliteReplica(definition, isKept ? directory : undefined);
  await replica.switchTo(1);
  await replica.write((db) =>
    db.exec('INSERT INTO users VALUES (1); INSERT INTO posts VALUES (1, 1, 5), (2, 1, 7)'),
  );
  for (const id of ['old', 'new']) {
    const { type, data } = first.encode({ name: 'remind', input: id });
    await replica.machine.apply([{ ...replica.entry(() => {}), type, data }]);
  }
  return { ...replica, directory };
}

const cents = (db: Database): unknown => db.all('SELECT cents FROM posts').map((row) => row.cents);
const versionOf = async ({ machine }: SqliteReplica) => (await machine.agenda()).version;

interface Request {
  readonly kind: string;
  readonly sql?: string;
}
type Interceptor = (request: Request, ask: () => Promise<unknown>, process: SqlProcess) => unknown;

/** Puts `interceptor` between the node and its processes. */
function intercept({ mock }: TestContext, interceptor: Interceptor): void {
  mock.restoreAll();
  const ask = Reflect.get(SqlProcess.prototype, 'ask');
  mock.method(
    SqlProcess.prototype,
    'ask',
    async function (this: SqlProcess, request: Request, signal?: AbortSignal) {
      return await interceptor(request, () => ask.call(this, request, signal), this);
    },
  );
}

/** Runs `work` whenever a process has answered a statement that contains `sql`. */
function during(context: TestContext, sql: string, work: () => unknown): void {
  intercept(context, async (request, ask) => {
    const answer = await ask();
    if (request.sql?.includes(sql)) await work();
    return answer;
  });
}

function lower<Limits extends object>(t: TestContext, limits: Limits, to: Partial<Limits>): void {
  const usual = { ...limits };
  Object.assign(limits, to);
  t.after(() => void Object.assign(limits, usual));
}

function summaryIn(directory: string): unknown {
  const database = new DatabaseSync(join(directory, 'partition-1.sqlite'));
  try {
    return database.prepare('SELECT json FROM _kommander_summary WHERE id = 1').get()?.json;
  } finally {
    database.close();
  }
}

test('a process and the event loop give the same rows, timers and sums, in one commit', async (t) => {
  await using inline = await filled(second, false);
  await using remote = await filled();
  const crashed = join(root, 'crashed');
  during(t, 'COMMIT', () => cpSync(remote.directory, crashed, { recursive: true }));
  for (const replica of [inline, remote]) await replica.switchTo(2);
  assert.equal(summaryIn(crashed), summaryIn(remote.directory));
  await using restarted = sqliteReplica(second, crashed);
  const all = (db: Database): unknown => db.all('SELECT cents, at, hex(token) FROM posts');
  for (const replica of [remote, restarted]) {
    assert.deepEqual(await replica.read(all), await inline.read(all));
    assert.equal(await replica.digest(), await inline.digest());
  }
  assert.deepEqual(await remote.read(cents), [50, 70]);
  await remote.write((db) => db.run('DELETE FROM users'));
  assert.deepEqual(await remote.read(cents), []);
});

test('writes go on during a trial, which leaves no file and no change', async (t) => {
  await using replica = await filled();
  const steps: unknown[] = [];
  intercept(t, async (_request, ask) => {
    steps.push((await replica.machine.agenda())._migrations?.step);
    await replica.write((db) => db.run('UPDATE posts SET cents = 6'));
    return await ask();
  });
  await replica.machine.tryVersion(2);
  assert.deepEqual(await replica.read(cents), [6, 6]);
  assert.ok(steps.includes('copying the database'));
  assert.ok(steps.includes('statement 3 of 4: DROP TABLE `posts`'));
  assert.deepEqual(
    readdirSync(replica.directory).filter((name) => name.includes('tried')),
    [],
  );
});

test('the last trial needs no copy, and changes nothing', async (t) => {
  await using replica = await filled();
  during(t, 'VACUUM', () => assert.fail('it has made a copy'));
  await replica.machine.tryVersion(2, true);
  assert.deepEqual(await replica.read(cents), [5, 7]);
  await replica.write((db) => db.run('UPDATE posts SET cents = 100'));
  await assert.rejects(async () => await replica.machine.tryVersion(2, true), /CHECK/);
  assert.deepEqual(await replica.read(cents), [100, 100]);
});

test('a process that meets a lock fails no trial permanently, and its switch waits', async (t) => {
  await using replica = await filled();
  await replica.machine.appliedIndex();
  const other = new DatabaseSync(join(replica.directory, 'partition-1.sqlite'));
  other.exec('BEGIN IMMEDIATE');
  const dryRun = async (): Promise<void> => await replica.machine.tryVersion(2, true);
  await assert.rejects(dryRun, { code: 'PARTITION_BUSY' });
  other.exec('ROLLBACK');
  // The lock is taken after the node's own rehearsal, and is free once the process has failed.
  intercept(t, (request, ask) => {
    if (request.kind === 'open' && other.isOpen) other.exec('BEGIN IMMEDIATE');
    return ask().finally(() => {
      if (request.sql?.includes('BEGIN IMMEDIATE') && other.isOpen) other.close();
    });
  });
  await replica.switchTo(2);
  assert.equal(other.isOpen, false);
  assert.deepEqual(await replica.read(cents), [50, 70]);
});

test('a trial on the event loop that meets a lock leaves foreign keys on', async () => {
  const migrate = (db: Database): void => db.exec(rebuild);
  await using replica = await filled(secondWith(migrate as never));
  await replica.machine.appliedIndex();
  const other = new DatabaseSync(join(replica.directory, 'partition-1.sqlite'));
  other.exec('BEGIN IMMEDIATE');
  await assert.rejects(async () => await replica.machine.tryVersion(2), { code: 'PARTITION_BUSY' });
  other.close();
  const orphan = replica.write((db) => db.run('INSERT INTO posts VALUES (3, 9, 1)'));
  await assert.rejects(orphan, /FOREIGN KEY/);
});

test('queries see the old version during a switch, and never the new tables with the old code', async (t) => {
  await using replica = await filled();
  const seen: Promise<unknown>[] = [];
  const look = (db: Database): unknown => [cents(db), replica.machine.agenda()];
  intercept(t, async (_request, ask) => {
    const answer = await ask();
    seen.push(replica.read((db) => JSON.stringify(look(db)).match(/^.*?"version":\d/)?.[0]));
    return answer;
  });
  await replica.switchTo(2);
  assert.deepEqual(
    [...new Set(await Promise.all(seen))],
    ['[[5,7],{"version":1', '[[50,70],{"version":2'],
  );
});

test('a switch takes effect once, after whichever request its process is killed', async (t) => {
  await using model = await filled(second, false);
  await model.switchTo(2);
  for (const sql of ['BEGIN', 'DROP TABLE', '_kommander_summary VALUES (1', 'COMMIT', undefined]) {
    await using replica = await filled();
    let killCount = 0;
    intercept(t, async (request, ask, process) => {
      const answer = await ask();
      const isDue = sql === undefined ? request.kind === 'close' : request.sql?.includes(sql);
      if (!isDue || killCount++ > 0) return answer;
      await process.end();
      return await ask();
    });
    await replica.switchTo(2);
    assert.ok(killCount > 0, sql);
    assert.equal(await replica.digest(), await model.digest(), sql);
  }
});

test('a process that is killed again and again fails the trial, and stops the switch', async (t) => {
  await using replica = await filled();
  let killCount = 0;
  intercept(t, async (request, ask, process) => {
    if (request.sql?.includes('DROP TABLE') && ++killCount > 0) await process.end();
    return await ask();
  });
  lower(t, migratorLimits, { attemptsMax: 2 });
  await assert.rejects(async () => replica.machine.tryVersion(2), /process was ended/);
  await assert.rejects(replica.switchTo(2), { code: 'APPLY_FAILED', message: /process was ended/ });
  assert.equal(killCount, 4);
});

test('without a process, the migration runs on the event loop, and the node is told', async (t) => {
  await using replica = await filled();
  assert.deepEqual((await replica.machine.agenda())._migrations?.kinds, ['concurrent']);
  intercept(t, () => Promise.reject(new ProcessFailure('no process', false)));
  await replica.machine.tryVersion(2);
  assert.deepEqual((await replica.machine.agenda())._migrations?.kinds, ['blocking']);
  await replica.switchTo(2);
  assert.deepEqual(await replica.read(cents), [50, 70]);
});

test('a failure in a process names its statement or its row, and changes nothing', async () => {
  for (const [sql, message] of [
    ['UPDATE posts SET cents = 100', /CHECK constraint failed.*: .*INSERT INTO `__new_posts`/],
    ['DELETE FROM users', /a row of "posts" violates a foreign key: rowid 1/],
  ] as const) {
    await using replica = await filled(secondWith(`${sql}; ${rebuild}`));
    await assert.rejects(async () => replica.machine.tryVersion(2), { message });
    await assert.rejects(replica.switchTo(2), { code: 'APPLY_FAILED', message });
    await replica[Symbol.asyncDispose]();
    await using restarted = sqliteReplica(second, replica.directory);
    assert.deepEqual([await versionOf(restarted), await restarted.read(cents)], [1, [5, 7]]);
  }
});

test('a full disk moves the trial into the database, and makes the switch wait', async (t) => {
  const { usualBytes } = walLimits;
  walLimits.usualBytes = 8_192;
  t.after(() => Object.assign(walLimits, { usualBytes }));
  await using replica = await filled();
  const walBytes = (): number => statSync(join(replica.directory, 'partition-1.sqlite-wal')).size;
  const full = { thrown: { name: 'Error', message: 'database or disk is full', errcode: 13 } };
  const refused = new Set(['VACUUM INTO ?', 'COMMIT']);
  const sizes: number[] = [];
  intercept(t, async (request, ask) => {
    if (request.kind === 'open') sizes.push(walBytes());
    // The pages of the transaction go to the log at once.
    const sql = request.sql?.replace(/cache_size = -\d+/, 'cache_size = 0');
    Object.assign(request, { sql });
    return refused.delete(sql ?? '') ? full : await ask();
  });
  await replica.machine.tryVersion(2);
  await replica.switchTo(2);
  assert.equal(refused.size, 0);
  // Each attempt in the database finds the space of the one before it freed.
  assert.deepEqual(
    sizes.slice(1).map((size) => size <= walLimits.usualBytes),
    [true, true, true],
  );
  assert.deepEqual(await replica.read(cents), [50, 70]);
});

test('the commit of a process stays if the disk is full just after it', async (t) => {
  await using replica = await filled();
  during(t, 'COMMIT', () => {
    const fail = (): never => {
      throw Object.assign(new Error('database or disk is full'), { errcode: 13 });
    };
    t.mock.method(Connection.prototype, 'step', fail, { times: 1 });
  });
  await replica.switchTo(2);
  await replica.write((db) => db.run('UPDATE posts SET cents = cents + 1'));
  assert.deepEqual([await versionOf(replica), await replica.read(cents)], [2, [51, 71]]);
});

test('checkpoints wait for a switch, and one that follows keeps it', async (t) => {
  const measurings = t.mock.method(WriteAheadLog.prototype, 'logBytes');
  const commits = t.mock.method(Checkpoints.prototype, 'noteCommit');
  await using replica = await filled();
  const log = measurings.mock.calls[0]?.this as WriteAheadLog;
  const checkpoints = commits.mock.calls[0]?.this as Checkpoints;
  let checkpointing: Promise<unknown> | undefined;
  let versionAtTurn: Promise<number> | undefined;
  during(t, 'DROP TABLE', () => {
    versionAtTurn = log.runExclusive(() => versionOf(replica));
    checkpointing = checkpoints.run();
  });
  await replica.switchTo(2);
  await checkpointing;
  assert.equal(await versionAtTurn, 2);
  await replica.write((db) => db.run('UPDATE posts SET cents = cents + 1'));
  assert.deepEqual(await replica.read(cents), [51, 71]);
});

test('a switch outlasts the deletion of the write-ahead log by another program', async (t) => {
  for (const moment of ['open', 'run']) {
    await using replica = await filled();
    // After its checkpoint, a process would find the tables even without the log.
    await bytesOfSnapshot(await replica.machine.snapshot());
    let isDeleted = false;
    intercept(t, ({ kind }, ask) => {
      if (kind !== moment || isDeleted) return ask();
      isDeleted = true;
      for (const end of ['wal', 'shm'])
        rmSync(join(replica.directory, `partition-1.sqlite-${end}`));
      return ask();
    });
    await replica.switchTo(2);
    assert.deepEqual(await replica.read(cents), [50, 70], moment);
    await replica.machine.appliedIndex();
    await replica[Symbol.asyncDispose]();
    await using restarted = sqliteReplica(second, replica.directory);
    assert.deepEqual(await restarted.read(cents), [50, 70], moment);
  }
});

test('a switch ends a trial that is under way, which then has no verdict', async (t) => {
  await using replica = await filled();
  let switching: Promise<unknown> | undefined;
  during(t, 'DROP TABLE', () => {
    switching ??= replica.switchTo(2);
  });
  await assert.rejects(async () => replica.machine.tryVersion(2), { code: 'PARTITION_BUSY' });
  await switching;
  assert.deepEqual(await replica.read(cents), [50, 70]);
});

test('closing ends migrations that never would, also those that wait for a process', async (t) => {
  const endless = `WITH RECURSIVE n AS (SELECT 1 FROM posts UNION ALL SELECT 1 FROM n)
    SELECT count(*) FROM n; ${rebuild}`;
  const [trying, switching] = [
    await filled(secondWith(endless)),
    await filled(secondWith(endless)),
  ];
  const running = Promise.withResolvers<void>();
  let openCount = 0;
  intercept(t, (request, ask) => {
    if (request.kind === 'open') openCount += 1;
    if (request.sql?.includes('RECURSIVE')) running.resolve();
    return ask();
  });
  lower(t, remoteLimits, { countMax: 1 });
  const switched = assert.rejects(switching.switchTo(2), { code: 'NODE_CLOSED' });
  await running.promise;
  const tried = assert.rejects(async () => trying.machine.tryVersion(2), {
    code: 'PARTITION_BUSY',
  });
  await trying.digest();
  await new Promise((resolve) => setImmediate(resolve));
  for (const replica of [trying, switching]) await replica[Symbol.asyncDispose]();
  await Promise.all([switched, tried]);
  assert.equal(openCount, 1);
});

test('a version without a migration reads no table, and needs no process', async (t) => {
  const same = defineMachine({ ...first.definition, version: 2, previous: first } as never);
  await using replica = await filled(same as never);
  const other = new DatabaseSync(join(replica.directory, 'partition-1.sqlite'));
  // A check of the foreign keys would find this.
  other.exec('PRAGMA foreign_keys = OFF; DELETE FROM users');
  other.close();
  intercept(t, () => assert.fail());
  await replica.machine.tryVersion(2);
  await replica.switchTo(2);
  assert.equal(await versionOf(replica), 2);
});

test('a schema that is a series of migrations runs without cascades', async () => {
  const schema = `${users}; ${postsAs('posts', '')}; INSERT INTO users VALUES (1);
    INSERT INTO posts VALUES (1, 1, 5); DROP TABLE users; ${users}; INSERT INTO users VALUES (1)`;
  const initial = sqlite({ schema, _isHistory: true } as never);
  await using replica = sqliteReplica(defineMachine({ initial, ...anything }));
  assert.deepEqual(await replica.read(cents), [5]);
  assert.deepEqual(await replica.write(cents), [5]);
  await replica.write((db) => db.run('DELETE FROM users'));
  assert.deepEqual(await replica.read(cents), []);
});

test('a slow migration is named with its slowest statement, and the plan of that', async (t) => {
  await using replica = await filled();
  const incidents: Incident[] = [];
  Object.assign(instanceOf(replica.machine) ?? {}, { onIncident: incidents.push.bind(incidents) });
  let passedMs = 0;
  const monotonicMs = systemClock.monotonicMs.bind(systemClock);
  during(t, 'INSERT INTO `__new_posts`', () => {
    passedMs += 1_000 * thresholds.slowMs;
  });
  t.mock.method(systemClock, 'monotonicMs', () => monotonicMs() + passedMs);
  await replica.switchTo(2);
  const [{ kind, name, heldMs, statement = '', plan }] = incidents as [SlowWork];
  assert.deepEqual([kind, name, heldMs, plan], ['migration', '2', 0, 'SCAN posts']);
  assert.match(statement, /^INSERT INTO `__new_posts`/);
});

test('a migration that fails names its file, in a process and on the event loop', async () => {
  const withFile = (sql: string, appended = '') =>
    secondWith(
      `${sqlOfFiles([
        { name: '1_rebuild.sql', sql: `${rebuild} -- no line end` },
        { name: '2_empty.sql', sql: '' },
        { name: '3_rows.sql', sql },
        { name: '4_last.sql', sql: 'SELECT 1' },
      ])};${appended}`,
    );
  const tooMuch = 'UPDATE posts SET cents = 1000';
  const cases = [
    [withFile(tooMuch), /3_rows\.sql: CHECK constraint failed: cents < 1000: UPDATE posts/],
    [withFile(`SELECT 1; ${tooMuch}`), /3_rows\.sql: CHECK/],
    [withFile('DELETE FROM users'), /1_rebuild\.sql to 4_last\.sql: a row of "posts" violates/],
    [withFile('', tooMuch), /(?<!\.sql: )CHECK constraint/],
  ] as const;
  for (const [definition, message] of cases) {
    for (const isKept of [true, false]) {
      const replica = await filled(definition, isKept);
      await assert.rejects(async () => replica.machine.tryVersion?.(2), { message });
      await assert.rejects(async () => replica.switchTo(2), { message });
    }
  }
  const schema = sqlOfFiles([
    { name: '1.sql', sql: users },
    { name: '2.sql', sql: 'BEGIN' },
  ]);
  const message = /2\.sql: every migration is a transaction already; .*: BEGIN$/;
  assert.throws(() => sqlite({ schema }), { message });
});

test('a dry run fails if a rebuild would give an id twice, but the switch does what it always did', async () => {
  const table = (name: string) => `CREATE TABLE ${name} (id INTEGER PRIMARY KEY AUTOINCREMENT);`;
  const initial = sqlite({ schema: table('tags') });
  const previous = defineMachine({ initial, ...anything });
  const copying = `${table('fresh')} INSERT INTO fresh SELECT * FROM tags; DROP TABLE tags; ALTER TABLE fresh RENAME TO tags`;
  const opened = async (migrate: string | ((db: Database) => void)) => {
    const definition = defineMachine({ version: 2, previous, initial, migrate, ...anything });
    const replica = sqliteReplica(definition, mkdtempSync(join(root, 'replica-')));
    await replica.switchTo(1);
    await replica.write((db) => db.exec('INSERT INTO tags VALUES (1), (2), (3)'));
    return replica;
  };
  for (const migrate of [copying, (db: Database) => db.exec(copying)]) {
    await using replica = await opened(migrate);
    await replica.machine.tryVersion(2);
    await replica.write((db) => db.exec('DELETE FROM tags WHERE id = 3'));
    await assert.rejects(
      async () => replica.machine.tryVersion(2),
      /"tags" sets its AUTOINCREMENT/,
    );
    await replica.switchTo(2);
    assert.equal(await replica.read((db) => db.get('SELECT seq FROM sqlite_sequence')?.seq), 2);
  }
  await using reset = await opened('DELETE FROM tags; UPDATE sqlite_sequence SET seq = 0');
  await reset.machine.tryVersion(2);
});
