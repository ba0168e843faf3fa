// What only a dry run checks: that no row is stranded, and that the switch fits on the disk. Each
// rule holds on a copy, in place, and on the event loop.
// Slow: it starts processes, and writes databases of some megabytes.

import assert from 'node:assert/strict';
import fs, { mkdtempSync, rmSync, statSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, type TestContext, test } from 'node:test';
import { hashEnd, keyRange } from '../../src/cluster/hash-ranges.ts';
import { defineMachine } from '../../src/index.ts';
import type { ObservedEvent } from '../../src/ports/observer.ts';
import { instanceOf } from '../../src/services/machine.ts';
import { type Database, sqlite } from '../../src/sqlite/index.ts';
import { logReserveBytes } from '../../src/sqlite/migrations/space-check.ts';
import { SqlProcess } from '../../src/sqlite/processes/sql-process.ts';
import { bytesOfSnapshot } from '../../src/testing/snapshot-bytes.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { freeBytesMin } from '../../src/wal/segment/room.ts';
import { anything, type SqliteReplica, sqliteReplica } from '../support/sqlite-replica.ts';

const root = mkdtempSync(join(tmpdir(), 'kommander-dry-runs-'));
const alive = systemClock.keepAlive?.();
after(() => {
  alive?.cancel();
  rmSync(root, { recursive: true });
});

const ways = ['on a copy', 'in place', 'on the event loop'] as const;
type Way = (typeof ways)[number];
type Keys = Record<string, string>;

interface Change {
  readonly migrate?: string;
  /** Default: that of the first version. */
  readonly schema?: string;
  readonly keys?: Keys;
}

async function replicaOf(
  former: { readonly schema: string; readonly keys?: Keys },
  { migrate, ...change }: Change,
  way: Way = 'on a copy',
  directory: string = mkdtempSync(join(root, 'replica-')),
): Promise<SqliteReplica> {
  const previous = defineMachine({ initial: sqlite(former), ...anything });
  const step = way === 'on the event loop' ? (db: Database) => db.exec(migrate ?? '') : migrate;
  const initial = sqlite({ ...former, ...change });
  const second = defineMachine({
    version: 2,
    previous,
    initial,
    ...(migrate && step && { migrate: step }),
    ...anything,
  });
  const replica = sqliteReplica(second, directory);
  await replica.switchTo(1);
  return replica;
}

const lower = keyRange({ fromHash: 0, endHash: hashEnd / 2 }, 'key');
const upper = keyRange({ fromHash: hashEnd / 2, endHash: hashEnd }, 'key');
const names = Array.from({ length: 40 }, (_, at) => `key ${at}`);
const [own = '', otherOwn = ''] = names.filter((name) => lower.has(name));
const [foreign = '', otherForeign = ''] = names.filter((name) => upper.has(name));

const accounts = 'CREATE TABLE accounts (id TEXT, email TEXT)';
const emails = 'CREATE TABLE emails (id TEXT, email TEXT)';
const keyed = { schema: accounts, keys: { accounts: 'id' } };
const copying = (key: string): Change => ({
  schema: `${accounts}; ${emails}`,
  keys: { accounts: 'id', emails: key },
  migrate: `${emails}; INSERT INTO emails SELECT * FROM accounts`,
});
const renaming: Change = {
  schema: emails,
  keys: { emails: 'id' },
  migrate: 'ALTER TABLE accounts RENAME TO emails',
};
const swapping: Change = {
  schema: 'CREATE TABLE accounts (email TEXT, id TEXT)',
  migrate: `ALTER TABLE accounts RENAME id TO old; ALTER TABLE accounts RENAME email TO id;
    ALTER TABLE accounts RENAME old TO email`,
};

const refunds = `CREATE TABLE refunds (id TEXT);
  CREATE TRIGGER noted AFTER INSERT ON refunds BEGIN INSERT INTO accounts VALUES (NEW.id, ''); END`;
/** No statement of these can fail on a row, or give it another key. */
const harmless: Change[] = [
  renaming,
  {
    schema: 'CREATE TABLE accounts (owner TEXT, mail TEXT)',
    keys: { accounts: 'owner' },
    migrate:
      'ALTER TABLE accounts RENAME id TO owner; ALTER TABLE accounts RENAME email TO mail; ALTER TABLE accounts DROP mail; ALTER TABLE accounts ADD mail TEXT',
  },
  {
    schema: `${emails}; ${accounts}`,
    keys: { emails: 'id', accounts: 'id' },
    migrate: `${renaming.migrate}; ${accounts}`,
  },
  { schema: `${accounts}; ${refunds}`, keys: { accounts: 'id', refunds: 'id' }, migrate: refunds },
];
const keepingKeys: Change[] = [
  ...harmless,
  {
    schema: `${accounts}; CREATE TABLE other (id TEXT)`,
    keys: { accounts: 'id', other: 'id' },
    migrate: `CREATE TABLE other (email TEXT); ALTER TABLE other RENAME email TO id;
      UPDATE accounts SET email = ''`,
  },
  { ...renaming, migrate: `${renaming.migrate}; UPDATE emails SET email = '' WHERE rowid = 1` },
];

/** A replica without a node takes any key. */
function open({ write }: SqliteReplica, id: string, email: string): Promise<unknown> {
  return write((db) => db.run('INSERT INTO accounts VALUES (?, ?)', id, email), id);
}

const strands = /would leave 1 row of "\w+" in a partition that does not own their keys/;

for (const way of ways) {
  const dryRun = async ({ machine }: SqliteReplica, range = lower): Promise<void> =>
    await machine.tryVersion(2, way === 'in place', range);

  test(`a dry run ${way} fails if a row gets a key of another partition`, async () => {
    const changes: Change[] = [
      copying('email'),
      swapping,
      { keys: { accounts: 'email' } },
      { migrate: 'UPDATE accounts SET id = email' },
      { ...renaming, keys: { emails: 'email' } },
      { ...renaming, migrate: `UPDATE accounts SET id = email; ${renaming.migrate}` },
      { ...renaming, migrate: `${renaming.migrate}; UPDATE emails SET id = email` },
      {
        schema: 'CREATE TABLE accounts (old TEXT, id TEXT)',
        migrate: 'ALTER TABLE accounts RENAME id TO old; ALTER TABLE accounts RENAME email TO id',
      },
      {
        schema: 'CREATE TABLE accounts (id TEXT)',
        migrate: `CREATE TABLE other AS SELECT email AS id FROM accounts; DROP TABLE accounts;
          ALTER TABLE other RENAME TO accounts`,
      },
      {
        migrate: `CREATE VIEW v AS SELECT 1; CREATE TRIGGER t INSTEAD OF INSERT ON v
          BEGIN UPDATE accounts SET (id) = (email); END; INSERT INTO v VALUES (1); DROP VIEW v`,
      },
    ];
    for (const change of changes) {
      await using replica = await replicaOf(keyed, change, way);
      await open(replica, own, otherOwn);
      await dryRun(replica);
      await open(replica, otherOwn, foreign);
      await assert.rejects(dryRun(replica), strands, JSON.stringify(change));
      await dryRun(replica, keyRange({ fromHash: 0, endHash: hashEnd }, 'key'));
      // An earlier release has logged such switches.
      await replica.switchTo(2);
      assert.deepEqual((await replica.machine._strandedRows(lower))[0]?.count, 1);
    }
  });

  test(`a dry run ${way} fails if the key column is replaced by one with a default`, async () => {
    const column = `id TEXT DEFAULT '${foreign}'`;
    const changes: Change[] = [
      {
        schema: `CREATE TABLE accounts (old TEXT, email TEXT, ${column})`,
        migrate: `ALTER TABLE accounts RENAME id TO old; ALTER TABLE accounts ADD ${column}`,
      },
      {
        schema: `CREATE TABLE accounts (email TEXT, ${column})`,
        migrate: `ALTER TABLE accounts DROP id; ALTER TABLE accounts ADD COLUMN ${column}`,
      },
    ];
    for (const change of changes) {
      await using replica = await replicaOf(keyed, change, way);
      await open(replica, own, '');
      await assert.rejects(dryRun(replica), strands, change.migrate);
      assert.deepEqual((await replica.machine.agenda())._migrations?.canFail, [true]);
    }
  });

  test(`a dry run ${way} reads no key of rows that only get new names`, async () => {
    const unread = { ...lower, has: () => assert.fail('a key was read') };
    for (const change of keepingKeys) {
      await using replica = await replicaOf(keyed, change, way);
      await open(replica, own, foreign);
      await dryRun(replica, unread);
    }
  });

  test(`a dry run ${way} accepts the rows that were stranded before, but no more`, async () => {
    const outcomes: [Change, boolean][] = [
      [renaming, true],
      [{ migrate: 'UPDATE accounts SET id = id, email = NULL' }, true],
      [{ migrate: `UPDATE accounts SET id = '${own}'` }, true],
      [{ migrate: 'DELETE FROM accounts' }, true],
      [
        { migrate: `UPDATE accounts SET id = iif(id = '${own}', '${otherForeign}', '${own}')` },
        false,
      ],
      [copying('id'), false],
      [
        { ...copying('id'), migrate: `${copying('id').migrate}; DROP TABLE accounts; ${accounts}` },
        true,
      ],
    ];
    for (const [change, passes] of outcomes) {
      await using replica = await replicaOf(keyed, change, way);
      for (const id of [own, foreign]) await open(replica, id, '');
      await (passes ? dryRun(replica) : assert.rejects(dryRun(replica), strands));
    }
  });
}

test('the first keys of a service are checked, and a service without keys is not', async () => {
  await using gaining = await replicaOf({ schema: accounts }, { keys: keyed.keys });
  await using unkeyed = await replicaOf(
    { schema: accounts },
    { migrate: 'UPDATE accounts SET id = 1' },
  );
  for (const replica of [gaining, unkeyed]) await open(replica, foreign, '');
  await assert.rejects(async () => await gaining.machine.tryVersion(2, false, lower), strands);
  await unkeyed.machine.tryVersion(2, false, lower);
});

test('a dry run follows a table through several versions', async () => {
  for (const [update, passes] of [
    ['', true],
    ['UPDATE accounts SET id = email;', false],
  ] as const) {
    const second = defineMachine({
      version: 2,
      previous: defineMachine({ initial: sqlite(keyed), ...anything }),
      initial: sqlite({ schema: emails, keys: { emails: 'id' } }),
      migrate: `${update} ${renaming.migrate}`,
      ...anything,
    });
    const third = defineMachine({
      version: 3,
      previous: second,
      initial: sqlite({ schema: emails.replace('id', 'owner'), keys: { emails: 'owner' } }),
      migrate: 'ALTER TABLE emails RENAME id TO owner',
      ...anything,
    });
    await using replica = sqliteReplica(third, mkdtempSync(join(root, 'replica-')));
    await replica.switchTo(1);
    await open(replica, own, foreign);
    const range = passes ? { ...lower, has: () => assert.fail('a key was read') } : lower;
    const dryRun = async (): Promise<void> => await replica.machine.tryVersion(3, true, range);
    await (passes ? dryRun() : assert.rejects(dryRun(), strands));
  }
});

test('harmless statements get a final dry run only if they can change keys', async () => {
  const index = 'CREATE INDEX by_email ON accounts (email)';
  const outcomes: [Change, boolean][] = [
    [{ keys: { accounts: 'email' } }, true],
    [swapping, true],
    ...harmless.map((change): [Change, boolean] => [change, false]),
    [{}, false],
    [{ schema: `${accounts}; ${index}`, migrate: index }, false],
    [{ ...copying('email'), migrate: emails }, false],
    [
      {
        schema: accounts.replace('email', 'mail'),
        migrate: 'ALTER TABLE accounts RENAME email TO mail',
      },
      false,
    ],
  ];
  for (const [change, canFail] of outcomes) {
    await using replica = await replicaOf(keyed, change);
    const { _migrations } = await replica.machine.agenda();
    assert.deepEqual(_migrations?.canFail, [canFail], JSON.stringify(change));
  }
});

test('the keys of a large table are read in many turns, and all of them', async () => {
  const migrate = 'UPDATE accounts SET id = email WHERE rowid = 30000';
  await using replica = await replicaOf(keyed, { migrate });
  const fill = `WITH RECURSIVE n (at) AS (SELECT 1 UNION ALL SELECT at + 1 FROM n WHERE at < 30000)
    INSERT INTO accounts SELECT ?, ? FROM n`;
  await replica.write((db) => db.run(fill, own, foreign), own);
  await assert.rejects(async () => await replica.machine.tryVersion(2, false, lower), strands);
  let [inTurn, mostInTurn] = [0, 0];
  const has = (key: string | Uint8Array): boolean => {
    if (inTurn++ === 0) setImmediate(() => (inTurn = 0));
    mostInTurn = Math.max(mostInTurn, inTurn);
    return upper.has(key);
  };
  const found = await replica.machine._strandedRows({ ...upper, has });
  assert.deepEqual(found, [{ table: 'accounts', count: 30_000 }]);
  assert.ok(mostInTurn <= 1_024, `${mostInTurn} keys in one turn`);
});

test('a merge that deletes stranded rows logs their number', async () => {
  await using target = await replicaOf(keyed, {});
  await using source = await replicaOf(keyed, {});
  for (const replica of [target, source])
    for (const id of [own, foreign]) await open(replica, id, '');
  const events: ObservedEvent[] = [];
  Object.assign(instanceOf(target.machine) ?? {}, { observe: events.push.bind(events) });
  const bytes = await bytesOfSnapshot(await source.machine.snapshot());
  const data = Object.assign(
    (async function* () {
      yield bytes;
    })(),
    { byteLength: bytes.byteLength },
  );
  await target.machine.restoreRange(upper, data as never, 1, 9);
  assert.deepEqual(
    events.map(({ name, fields }) => [name, fields?.count]),
    [['stranded-rows-deleted', 2]],
  );
});

const mebibyte = 2 ** 20;
const pages = { schema: 'CREATE TABLE pages (url TEXT)' };
const byUrl = 'CREATE INDEX by_url ON pages (url)';
const indexing = { schema: `${pages.schema}; ${byUrl}`, migrate: byUrl };

/** Its table has about 12 MiB, and its write-ahead log is empty. */
async function filled(change: Change, way?: Way, directory?: string): Promise<SqliteReplica> {
  const replica = await replicaOf(pages, change, way, directory);
  await replica.write((db) =>
    db.run(`WITH RECURSIVE n (at) AS (SELECT 1 UNION ALL SELECT at + 1 FROM n WHERE at < 40000)
      INSERT INTO pages SELECT printf('%0300d', at) FROM n`),
  );
  const bytes = await bytesOfSnapshot(await replica.machine.snapshot());
  const data = Object.assign(
    (async function* () {
      yield bytes;
    })(),
    { byteLength: bytes.byteLength },
  );
  await replica.machine.restore(data as never);
  return replica;
}

/** @param freeMebibytes undefined for a disk of unknown size */
function setFree(t: TestContext, freeMebibytes: number | undefined): void {
  const figures = {
    bsize: mebibyte,
    blocks: freeMebibytes ? 1_000 : 0,
    bavail: freeMebibytes ?? 0,
  };
  t.mock.restoreAll();
  t.mock.method(fs, 'statfsSync', () => figures);
  syncBuiltinESMExports();
  t.after(() => {
    t.mock.restoreAll();
    syncBuiltinESMExports();
  });
}

test('a dry run leaves the log store as much as that keeps free', () => {
  assert.equal(logReserveBytes, freeBytesMin);
});

const lacksSpace = /does not fit on the disk: .* at least \d/;

for (const way of ways) {
  const dryRun = async ({ machine }: SqliteReplica): Promise<void> =>
    await machine.tryVersion(2, way === 'in place');

  test(`a dry run ${way} needs twice the new pages and the reserve, if the disk tells`, async (t) => {
    await using replica = await filled(indexing, way);
    setFree(t, 30);
    await assert.rejects(dryRun(replica), lacksSpace);
    for (const free of [36, 100, undefined]) {
      setFree(t, free);
      await dryRun(replica);
    }
  });

  test(`a dry run ${way} counts the pages that change without growth`, async (t) => {
    await using all = await filled(
      { migrate: "UPDATE pages SET url = replace(url, '0', '1')" },
      way,
    );
    await using few = await filled({ migrate: "UPDATE pages SET url = '' WHERE rowid < 99" }, way);
    // The pages alone would fit, but the log store would have no room.
    setFree(t, 14);
    await assert.rejects(dryRun(all), lacksSpace);
    await dryRun(few);
    setFree(t, 22);
    await dryRun(all);
  });

  test(`a dry run ${way} lets a migration free space on a nearly full disk`, async (t) => {
    const rebuilding = `CREATE TABLE few (url TEXT); INSERT INTO few SELECT * FROM pages LIMIT 99;
      DROP TABLE pages; ALTER TABLE few RENAME TO pages`;
    for (const change of [{ schema: '', migrate: 'DROP TABLE pages' }, { migrate: rebuilding }]) {
      setFree(t, undefined);
      await using replica = await filled(change, way);
      setFree(t, 1);
      await dryRun(replica);
    }
  });
}

test('a migration that outgrows its copy is refused, although two copies fit', async (t) => {
  const migrate = 'INSERT INTO pages SELECT url FROM pages, (VALUES (1), (2))';
  await using replica = await filled({ migrate });
  setFree(t, 50);
  await assert.rejects(async () => await replica.machine.tryVersion(2), lacksSpace);
  setFree(t, 60);
  await replica.machine.tryVersion(2);
});

test('the growth of the partitions of a node adds up, until they have switched', async (t) => {
  await using first = await filled(indexing);
  await using second = await filled(indexing);
  const { home } = instanceOf(first.machine) ?? {};
  Object.assign(instanceOf(second.machine) ?? {}, { home, partitionId: 2 });
  setFree(t, 40);
  for (let count = 0; count < 2; count++) await first.machine.tryVersion(2);
  await assert.rejects(async () => await second.machine.tryVersion(2), lacksSpace);
  await first.switchTo(2);
  await second.machine.tryVersion(2);
});

test('the logs that the partitions of a node keep add up, although each would fit', async (t) => {
  const change = { migrate: "UPDATE pages SET url = replace(url, '0', '1')" };
  await using replicas = new AsyncDisposableStack();
  const all: SqliteReplica[] = [];
  for (let count = 0; count < 3; count++) all.push(replicas.use(await filled(change)));
  const instances = all.map(({ machine }) => instanceOf(machine) ?? assert.fail());
  const home = instances[0]?.home ?? assert.fail();
  for (const [at, instance] of instances.entries()) {
    Object.assign(instance, { home, partitionId: at + 1 });
    home.stores.add(instance.store ?? assert.fail());
  }
  const tryAll = async (): Promise<void> => {
    for (const { machine } of all) await machine.tryVersion(2);
  };
  // Each takes 12 MiB, of which 8 stay, and the log store keeps 8 free.
  setFree(t, 32);
  await assert.rejects(tryAll(), lacksSpace);
  setFree(t, 40);
  await tryAll();
});

test('what other partitions only might need refuses no migration', async (t) => {
  await using few = await filled({ migrate: "UPDATE pages SET url = '' WHERE rowid < 99" });
  await using many = await filled({ migrate: 'INSERT INTO pages SELECT url FROM pages' });
  const { home } = instanceOf(few.machine) ?? {};
  Object.assign(instanceOf(many.machine) ?? {}, { home, partitionId: 2 });
  // The first has room without a count. The second takes 24 MiB, and the log store keeps 8 free.
  setFree(t, 36);
  await few.machine.tryVersion(2);
  await many.machine.tryVersion(2);
});

test('the copy of a dry run has no rollback journal', async (t) => {
  const directory = mkdtempSync(join(root, 'replica-'));
  await using replica = await filled(
    { migrate: 'UPDATE pages SET url = 1' },
    'on a copy',
    directory,
  );
  const journals: unknown[] = [];
  const ask = Reflect.get(SqlProcess.prototype, 'ask');
  t.mock.method(
    SqlProcess.prototype,
    'ask',
    async function (this: SqlProcess, request: { sql?: string }) {
      const answer = await ask.call(this, request);
      const path = join(directory, 'partition-1.sqlite.tried');
      if (request.sql?.startsWith('UPDATE pages'))
        journals.push(
          [path, `${path}-journal`].map((each) => !!statSync(each, { throwIfNoEntry: false })),
        );
      return answer;
    },
  );
  await replica.machine.tryVersion(2);
  assert.deepEqual(journals, [[true, false]]);
});
