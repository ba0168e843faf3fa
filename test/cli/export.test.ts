// `kommander sql --export` against real nodes: all data comes out as it is, or the command fails
// and leaves nothing that looks complete.
// Slow: the nodes use disks, sockets and child processes.

import '../support/property-seed.ts';
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import process from 'node:process';
import { after, before, type TestContext, test } from 'node:test';
import * as fc from 'fast-check';
import { exportSilence } from '../../src/cli/commands/sql-export.ts';
import { incompleteMarker } from '../../src/cli/export/table-file.ts';
import { command, defineMachine } from '../../src/index.ts';
import { sqlite } from '../../src/sqlite/index.ts';
import { exportLimits } from '../../src/sqlite/operators/exports.ts';
import { loadSqlite } from '../../src/wal/directory/node-sqlite.ts';
import { type Outcome, runCommand } from '../support/command-line.ts';
import { portCluster, portTokens, type RealNodes } from '../support/real-nodes.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';

const columns = 'i INTEGER, r REAL, t TEXT, b BLOB, n NUMERIC, d DATE, a';
const shop = defineMachine({
  initial: sqlite({
    schema: `CREATE TABLE one (${columns}); CREATE TABLE two (${columns});
      CREATE TABLE single (t TEXT); CREATE TABLE single2 (t TEXT); CREATE TABLE large (body TEXT);
      CREATE TABLE notes (id INTEGER PRIMARY KEY AUTOINCREMENT, body TEXT, size AS (length(body)));
      CREATE TABLE "a ""b" (k TEXT PRIMARY KEY, v) WITHOUT ROWID;
      CREATE VIRTUAL TABLE search USING fts5(body);
      CREATE TRIGGER indexing AFTER INSERT ON notes BEGIN INSERT INTO search VALUES (NEW.body); END;
      CREATE INDEX bodies ON notes (body); CREATE VIEW bodies_only AS SELECT body FROM notes`,
  }),
  commands: {
    run: (db, sql: string) => db.exec(sql),
    add(db, rows: unknown[][]) {
      for (const row of rows)
        db.run('INSERT INTO one VALUES (?, ?, ?, ?, ?, ?, ?)', ...(row as []));
    },
  },
  queries: { all: (db, sql: string) => db.all(sql).map((row) => Object.values(row)) },
});
const visits = defineMachine({
  initial: sqlite({
    schema: 'CREATE TABLE visits (page TEXT, body TEXT)',
    keys: { visits: 'page' },
  }),
  commands: {
    visit: command({ key: String }, (db, page: string) => {
      db.run(
        'INSERT INTO visits VALUES (?, hex(zeroblob(?)))',
        page,
        page.length > 3 ? 10_000_000 : 1,
      );
    }),
  },
});
const fresh = defineMachine({
  initial: sqlite({ schema: "CREATE TABLE teams (name TEXT); INSERT INTO teams VALUES ('first')" }),
  commands: { nothing() {} },
});

let cluster: RealNodes;
const node = () => cluster.node('a');
const service = () => node().service(shop);

before(async () => {
  const options = { machines: { shop, visits, fresh }, electionTicks: 50 };
  cluster = await portCluster({ a: options, b: options });
  // This is more than the sockets hold, so an export waits while nobody reads it.
  await service().run(`WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 70)
    INSERT INTO large SELECT hex(zeroblob(500000)) FROM n`);
});
after(() => cluster[Symbol.asyncDispose]());

function run(words: readonly string[], url = cluster.url('a')): Promise<Outcome> {
  return runCommand(['sql', ...words, '--url', url], { KOMMANDER_HTTP_TOKEN: portTokens.full });
}

async function exported(t: TestContext, name: string, ...words: string[]): Promise<string> {
  const path = join(temporaryDirectory(t), name);
  const { code, stderr } = await run([...words, '--export', path]);
  assert.equal(code, 0, stderr);
  return path;
}

function rowsAt(path: string, sql: string): unknown[][] {
  using database = new (loadSqlite().DatabaseSync)(path);
  return database
    .prepare(sql)
    .all()
    .map((row) => Object.values(row));
}

/** Begins an export, and stops reading it when a state is fixed or the export has failed. */
async function paused(body: object, token = portTokens.full) {
  const init = {
    method: 'POST',
    headers: { authorization: `Bearer ${token}` },
    body: JSON.stringify(body),
  };
  const answer = await fetch(`${cluster.url('a')}/v1/sql/export`, init);
  const pieces = (answer.body as ReadableStream<Uint8Array<ArrayBuffer>>).pipeThrough(
    new TextDecoderStream(),
  );
  let text = '';
  for await (const piece of pieces.values({ preventCancel: true })) {
    text += piece;
    if (/"isInternal"|\0/.test(text)) break;
  }
  const rest = async (): Promise<string> => {
    for await (const piece of pieces) text += piece;
    return text;
  };
  return { status: answer.status, rest, cancel: () => pieces.cancel() };
}

function limit<Limits extends object>(
  t: TestContext,
  limits: Limits,
  values: Partial<Limits>,
): void {
  const former = { ...limits };
  Object.assign(limits, values);
  t.after(() => void Object.assign(limits, former));
}

const parts = [
  '"',
  "'",
  ',',
  '\r',
  '\n',
  '\t',
  ' ',
  '=',
  '-',
  '\\',
  'N',
  'NULL',
  '\\u001b',
  '\u001b',
  '\ufeff',
  '😀',
  "x'00'",
];
const words = fc.array(fc.constantFrom(...parts), { maxLength: 4 }).map((all) => all.join(''));
const texts = fc.oneof(words, fc.constantFrom('', 'NULL', '\\N', '007', '1.0', 'Infinity', 'true'));
const integers = fc.bigInt({ min: -(2n ** 63n), max: 2n ** 63n - 1n });
const reals = fc.oneof(
  fc.double({ noNaN: true }),
  fc.constantFrom(Infinity, -Infinity, 2 ** 60, 1e21),
);
const blobs = fc.uint8Array({ maxLength: 4 });

for (const format of ['csv', 'jsonl']) {
  test(`an export in ${format} is imported with the same values and types`, async (t) => {
    const any = fc.oneof(texts, integers, reals, ...(format === 'csv' ? [blobs] : []));
    const numbers = fc.oneof(integers, reals);
    const kinds: fc.Arbitrary<unknown>[] = [integers, reals, texts, blobs, numbers, any, any];
    const rows = await fc.sample(fc.tuple(...kinds.map((kind) => fc.option(kind))), {
      numRuns: 1_000,
    });
    await service().run(
      'DELETE FROM one; DELETE FROM two; DELETE FROM single; DELETE FROM single2',
    );
    await service().add([...rows, kinds.map(() => null)]);
    await service().run('INSERT INTO single SELECT t FROM one');
    for (const [from, to, list] of [
      ['one', 'two', 'irtbnda'.split('')],
      ['single', 'single2', ['t']],
    ] as const) {
      const path = await exported(t, `rows.${format}`, 'shop', '--table', from);
      const { code, stderr } = await run([
        'shop',
        '--import',
        path,
        '--table',
        to,
        '--numeric-dates',
        '--idempotency-key',
        format,
      ]);
      assert.deepEqual([code, stderr], [0, '']);
      const all = (table: string) =>
        service().all(`SELECT ${list.map((it) => `quote(${it})`).join()} FROM ${table}`);
      assert.deepEqual(await all(to), await all(from));
    }
  });
}

test('an SQLite file has all tables, rowids and sequences of the service, and nothing of the library', async (t) => {
  await service().run(`INSERT INTO notes (body) VALUES ('red fox'), ('gone'); DELETE FROM notes WHERE id = 2;
    INSERT INTO "a ""b" VALUES ('nul', 'a' || char(0) || 'b'), ('raw', CAST(x'ff' AS TEXT)), ('none', x'');
    INSERT INTO single (rowid, t) VALUES (9000, 'late')`);
  const path = await exported(t, 'shop.sqlite', 'shop');
  for (const sql of [
    'SELECT * FROM notes',
    'SELECT * FROM sqlite_sequence',
    'SELECT rowid, t FROM single',
    'SELECT quote(i), quote(r), quote(t), quote(b), quote(n), quote(d), quote(a) FROM one',
    'SELECT k, typeof(v), hex(v) FROM "a ""b"',
    "SELECT rowid, body FROM search('fox OR gone')",
    'SELECT count(*), sum(length(body)) FROM large',
    'SELECT * FROM bodies_only',
  ])
    assert.deepEqual(rowsAt(path, sql), await service().all(sql), sql);
  assert.deepEqual(rowsAt(path, 'PRAGMA integrity_check'), [['ok']]);
  const others =
    "SELECT name FROM sqlite_schema WHERE type IN ('index', 'trigger') OR name LIKE '%kommander%'";
  assert.deepEqual(rowsAt(path, others), [['indexing'], ['bodies']]);
});

test('a value that a format cannot express stops the export', async (t) => {
  const directory = temporaryDirectory(t);
  for (const [values, format, problem] of [
    ["x'00', NULL, NULL", 'csv', /row 1 has bytes in the column t/],
    ["CAST(x'ff' AS TEXT), NULL, NULL", 'csv', /not UTF-8/],
    ["NULL, 'abcd', NULL", 'jsonl', /a string in the column b/],
    ["NULL, NULL, x'00'", 'jsonl', /bytes in the column a/],
  ] as const) {
    await service().run(`DELETE FROM two; INSERT INTO two (t, b, a) VALUES (${values})`);
    const path = join(directory, `two.${format}`);
    assert.match((await run(['shop', '--table', 'two', '--export', path])).stderr, problem);
  }
  assert.deepEqual(readdirSync(directory), []);
});

test('an export shows the state at its start, and the service goes on meanwhile', async () => {
  await service().run("DELETE FROM single2; INSERT INTO single2 VALUES ('before')");
  const { rest } = await paused({ service: 'shop' });
  await service().run("UPDATE single2 SET t = 'after'");
  assert.match(
    (await rest()).split('"single2"')[1] ?? '',
    /\[1,"before"\].*\{"isComplete":true\}\n$/s,
  );
});

test('a service that has had no command is exported with the rows of its schema', async () => {
  const { stdout } = await run(['fresh', '--export', '-', '--table', 'teams', '--format', 'csv']);
  assert.equal(stdout, '"name"\n"first"\n');
});

test('all partitions are exported, unless one is merged before its turn', async (t) => {
  const pages = [...'abcdefgh'.split(''), ...Array.from({ length: 4 }, (_, at) => `long ${at}`)];
  await node().service(visits).visit('z');
  await node().splitPartition(visits);
  for (const page of pages) await node().service(visits).visit(page);
  const path = await exported(t, 'visits.db', 'visits');
  assert.deepEqual(rowsAt(path, 'SELECT page FROM visits ORDER BY 1').flat(), [...pages, 'z']);
  const { rest } = await paused({ service: 'visits' });
  await node().mergePartitions(visits);
  assert.match((await rest()).slice(-400), /\0.*(?:split or merged|moved, merged)/);
});

test('exports are few, need full access, and end when they are abandoned', async (t) => {
  assert.equal((await paused({ service: 'shop' }, portTokens.readOnly)).status, 403);
  limit(t, exportLimits, { countMax: 1, idleMs: 3_600_000 });
  const first = await paused({ service: 'shop', table: 'large' });
  const small = ['shop', '--export', '-', '--table', 'notes', '--format', 'csv'];
  assert.match((await run(small)).stderr, /the maximum; try again.*output is not complete/);
  await first.cancel();
  // The idle time is longer than the test may take.
  await until(async () => (await run(small)).code === 0);
});

test('a replica gives up a state that nobody fetches', async (t) => {
  const { rest } = await paused({ service: 'shop', table: 'large' });
  limit(t, exportLimits, { idleMs: 0 });
  assert.match((await rest()).slice(-600), /paused for too long|process was ended/);
});

test('an export that breaks off fails, and leaves nothing that looks complete', async (t) => {
  const whole = await (await paused({ service: 'fresh', table: 'teams' })).rest();
  const part = whole.replace('{"isComplete":true}\n', '');
  const failure = '["cut\0{"code":"NODE_CLOSED","message":"it has closed"}\n';
  let answer: (response: ServerResponse) => void;
  const server = createServer(({ url }, response) =>
    url === '/healthz' ? response.end('{}') : answer(response),
  ).listen(0, '127.0.0.1');
  t.after(() => server.close().closeAllConnections());
  await once(server, 'listening');
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const directory = temporaryDirectory(t);
  limit(t, exportSilence, {});
  for (const [end, problem, msMax = 60_000] of [
    [(response) => response.end(part), /was lost/],
    [(response) => response.write(part, () => response.destroy()), /was lost/],
    [(response) => response.end(part + failure), /it has closed/],
    [(response) => response.write(part, () => process.emit('SIGHUP')), /interrupted/],
    [(response) => response.write(part), /has sent nothing/, 50],
  ] satisfies [typeof answer, RegExp, number?][]) {
    answer = end;
    exportSilence.msMax = msMax;
    const table = ['--table', 'teams', '--format', 'csv'];
    for (const given of [
      [join(directory, 'all')],
      [join(directory, 'one'), ...table],
      ['-', ...table],
    ]) {
      const { code, stdout, stderr } = await run(['fresh', '--export', ...given], url);
      assert.match(stderr, problem);
      assert.notEqual(code, 0);
      assert.ok(given[0] === '-' ? stdout.endsWith(incompleteMarker) : stdout === '');
      assert.deepEqual(readdirSync(directory), []);
    }
  }
});

test('the options of an export say what is missing, and no file is replaced', async (t) => {
  const path = join(temporaryDirectory(t), 'kept');
  writeFileSync(path, 'kept');
  for (const [given, advice] of [
    [[path], /exists; remove it/],
    [[`${path}.csv`], /needs --table/],
    [['-'], /needs --table/],
    [[`${path}.txt`, '--table', 'one'], /needs --format/],
    [[`${path}.csv`, '--table', 'none'], /the tables are/],
    [[`${path}.db`, 'SELECT 1'], /takes no statement/],
    [[join(path, 'below')], /cannot be written/],
  ] as const)
    assert.match((await run(['shop', '--export', ...given])).stderr, advice);
  assert.equal(readFileSync(path, 'utf8'), 'kept');
});

test('a node closes while an export waits for its reader', async () => {
  const { rest } = await paused({ service: 'shop', table: 'large' });
  await node().close();
  assert.doesNotMatch((await rest().catch(String)).slice(-400), /isComplete/);
});
