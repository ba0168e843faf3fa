// `kommander sql --import` against real nodes: every row gets in once, whatever interrupts it.
// Slow: the nodes use disks and sockets.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { appendFile, writeFile } from 'node:fs/promises';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { after, before, beforeEach, type TestContext, test } from 'node:test';
import { futileRoundsMax } from '../../src/cli/commands/sql-import.ts';
import { batchLimits } from '../../src/cli/import/batches.ts';
import { groupLimits } from '../../src/cli/import/order.ts';
import { command, defineMachine, query } from '../../src/index.ts';
import { importsMax, marksAfter } from '../../src/services/service/imports.ts';
import { sqlite } from '../../src/sqlite/index.ts';
import { type Outcome, runCommand } from '../support/command-line.ts';
import { portCluster, portTokens, type RealNodes } from '../support/real-nodes.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

/** Nothing in this table keeps a row from being there twice. */
const visits = defineMachine({
  initial: sqlite({
    schema: 'CREATE TABLE visits (page TEXT NOT NULL, number INTEGER CHECK (number >= 0))',
    keys: { visits: 'page' },
  }),
  commands: { visit: command({ key: String }, () => {}) },
  queries: {
    numbers: query({ combine: (parts: number[][]) => parts.flat() }, (db) =>
      db.all<{ number: number }>('SELECT number FROM visits').map(({ number }) => number),
    ),
  },
});
const blog = defineMachine({
  initial: sqlite({
    schema:
      'CREATE TABLE articles (id INTEGER PRIMARY KEY, slug TEXT UNIQUE, body TEXT, size AS (length(body)))',
  }),
  commands: {
    publish: (db, body: string) =>
      void db.run('INSERT INTO articles VALUES (NULL, hex(random()), ?)', body),
  },
  queries: { all: (db) => db.all('SELECT * FROM articles ORDER BY id').map((row) => ({ ...row })) },
});

const wholeTypes = ['SERIAL', 'smallserial', 'BIGSERIAL', 'SERIAL8', 'BIT', 'BIT(1)'];
const exactTypes = ['money', 'SMALLMONEY', 'FIXED(9, 2)', 'FIXED UNSIGNED', 'DEC', 'NUMBER(9)'];
const declaredTypes = [...wholeTypes, ...exactTypes, 'SERIALIZED', 'BIT(8)'];

const company = defineMachine({
  initial: sqlite({
    schema: `CREATE TABLE staff (id INTEGER PRIMARY KEY, code TEXT COLLATE NOCASE UNIQUE,
        manager INTEGER REFERENCES staff, mentor TEXT REFERENCES Staff (CODE));
      CREATE INDEX mentors ON staff (mentor);
      CREATE TABLE typed (${declaredTypes.map((type, at) => `c${at} ${type}`).join()});
      CREATE TABLE notes (id INTEGER PRIMARY KEY NOT NULL, level INTEGER NOT NULL DEFAULT 9);
      CREATE TABLE documents (body TEXT CHECK (json(body) <> ''), title TEXT);
      CREATE TABLE mails (address TEXT, name TEXT);
      CREATE TABLE items (id INTEGER PRIMARY KEY, note TEXT NOT NULL DEFAULT plain, tag TEXT,
        token BLOB NOT NULL UNIQUE DEFAULT (randomblob(8)), price NUMERIC, weight REAL)`,
  }),
  commands: { run: (db, sql: string) => db.exec(sql) },
  queries: { get: (db, sql: string) => Object.values(db.get(sql) ?? {}) },
});

let cluster: RealNodes;
/** Each test imports numbers of its own, from here on. */
let firstNumber = 0;
const node = () => cluster.node('a');

before(async () => {
  const options = { machines: { visits, blog, company }, electionTicks: 50 };
  cluster = await portCluster({ a: options, b: options });
  await node().service(visits).visit('home');
  await node().splitPartition(visits);
});
after(() => cluster[Symbol.asyncDispose]());
beforeEach(() => {
  firstNumber += 100_000;
});

function run(words: readonly string[], url = cluster.url('a')): Promise<Outcome> {
  return runCommand([...words, '--url', url], { KOMMANDER_HTTP_TOKEN: portTokens.full });
}

const numbersOf = (count: number): number[] =>
  Array.from({ length: count }, (_, at) => firstNumber + at);
const csvOf = (numbers: readonly number[]): string =>
  `page,number\n${numbers.map((number) => `page ${number % 97},${number}\n`).join('')}`;

/** A file of visits, and the words that import it. */
async function fileOf(t: TestContext, numbers: readonly number[]) {
  const path = join(temporaryDirectory(t), 'visits.csv');
  await writeFile(path, csvOf(numbers));
  return { path, words: ['sql', 'visits', '--import', path, '--table', 'visits'] };
}

async function imported(): Promise<number[]> {
  const all = await node().service(visits).numbers();
  return all.filter((number) => number >= firstNumber).sort((one, other) => one - other);
}

/** Passes requests on. After each batch, `onBatch` may give another answer than the node's. */
async function proxy(
  t: TestContext,
  onBatch: (count: number) => string | undefined | Promise<string | undefined>,
): Promise<string> {
  let count = 0;
  const pass = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    // As a framework in front of a mounted node does.
    if (request.headers['content-type'] !== 'application/json')
      return void response.writeHead(403).end();
    const headers = { authorization: `Bearer ${portTokens.full}` };
    const init = { method: 'POST', headers, body: await text(request) };
    const answer = await fetch(`${cluster.url('a')}${request.url}`, init);
    const body = await answer.text();
    const code = request.url === '/v1/sql/apply' ? await onBatch(++count) : undefined;
    if (code === undefined) response.writeHead(answer.status).end(body);
    else response.writeHead(409).end(JSON.stringify({ code, message: 'cut', details: {} }));
  };
  const server = createServer((...given) => void pass(...given)).listen(0, '127.0.0.1');
  t.after(() => server.close().closeAllConnections());
  await once(server, 'listening');
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

/** The batch with this number takes effect, but the command learns only of a failure. */
const cutAt = (t: TestContext, last: number): Promise<string> =>
  proxy(t, (count) => (count === last ? 'PERMISSION_DENIED' : undefined));

test('an interrupted import goes on through a merge and a split, and doubles no row', async (t) => {
  const numbers = numbersOf(7 * batchLimits.rowsMax);
  const { words } = await fileOf(t, numbers);
  const first = await run(words, await cutAt(t, 1));
  assert.match(first.stderr, /0 of 7,000 rows are imported. Run the same command again/);
  await node().mergePartitions(visits);
  const second = await run(words, await cutAt(t, 2));
  assert.match(second.stderr, /going on after the 1,000 rows that an earlier run has imported/);
  const splitting = await proxy(t, async (count) => {
    if (count === 1) await node().splitPartition(visits);
    return undefined;
  });
  assert.equal((await run(words, splitting)).stdout, 'Imported 7,000 rows into visits.\n');
  assert.deepEqual(await imported(), numbers);
  assert.equal((await node().verify()).outcome, 'equal');
});

test('two runs at the same time insert each row once', async (t) => {
  const numbers = numbersOf(4 * batchLimits.rowsMax);
  const { words } = await fileOf(t, numbers);
  const outcomes = await Promise.all([run(words), run(words, cluster.url('b'))]);
  assert.ok(
    outcomes.some(({ code }) => code === 0),
    outcomes[0].stderr,
  );
  assert.deepEqual(await imported(), numbers);
});

test('a row that the table refuses is named, and the import goes on once it is removed', async (t) => {
  const numbers = numbersOf(3 * batchLimits.rowsMax);
  const { path, words } = await fileOf(t, numbers.toSpliced(2_500, 0, -1));
  assert.match((await run(words)).stderr, /line 2502: CHECK constraint failed.*Correct or remove/);
  await writeFile(path, csvOf(numbers.toSpliced(1, 1)));
  assert.match((await run(words)).stderr, /was interrupted, but its rows differ/);
  await writeFile(path, csvOf(numbers));
  assert.equal((await run(words)).code, 0);
  assert.deepEqual(await imported(), numbers);
});

test('nothing is written from a file with a mistake in its last line, or from a row too large', async (t) => {
  const { path, words } = await fileOf(t, numbersOf(2 * batchLimits.rowsMax));
  await appendFile(path, 'home,many\n');
  assert.match((await run(words)).stderr, /line 2002: "many" does not fit.*Nothing was written/);
  await writeFile(path, `${csvOf(numbersOf(1))}${'x'.repeat(1_000_000)},1\n`);
  assert.match((await run(words)).stderr, /line 3: the row has more than/);
  assert.deepEqual(await imported(), []);
});

test('a file is imported a second time only with another idempotency key, but a longer one at once', async (t) => {
  const [one = 0, two = 0] = numbersOf(2);
  const { path, words } = await fileOf(t, [one]);
  await run(words);
  assert.match((await run(words)).stdout, /^Nothing was written.*--idempotency-key/);
  for (const _ of [1, 2]) await run([...words, '--idempotency-key', 'again']);
  assert.deepEqual(await imported(), [one, one]);
  await writeFile(path, csvOf([one, two]));
  await run(words);
  assert.deepEqual(await imported(), [one, one, one, two]);
});

test('an import stops if its file is changed meanwhile, or if it keeps being outdated', async (t) => {
  const { path, words } = await fileOf(t, numbersOf(3 * batchLimits.rowsMax));
  const appending = await proxy(t, () => appendFile(path, '\n').then(() => undefined));
  assert.match((await run(words, appending)).stderr, /was changed while it was read/);
  const refused = await fileOf(t, [-1]);
  let batchCount = 0;
  const outdating = await proxy(t, (count) => {
    batchCount = count;
    return 'MACHINE_VERSION';
  });
  assert.match((await run(refused.words, outdating)).stderr, /MACHINE_VERSION/);
  assert.equal(batchCount, futileRoundsMax);
});

for (const format of ['csv', 'jsonl']) {
  test(`deleted rows are put back from an export in ${format}, around those that are left`, async (t) => {
    const articles = node().service(blog);
    for (const body of ['-5 °C\r\n\u001b', 'x'.repeat(600_000), '']) await articles.publish(body);
    const all = await articles.all();
    const path = join(temporaryDirectory(t), 'export');
    const exporting = ['sql', 'blog', 'SELECT * FROM articles', '--format', format];
    await writeFile(path, (await run(exporting)).stdout);
    const deleting = `DELETE FROM articles WHERE id > ${all.length - 2} OR body LIKE '-5%'`;
    const count = String(2 + all.length / 3);
    assert.equal((await run(['sql', 'blog', deleting, '--write', '--confirm', count])).code, 0);
    await articles.all();
    const words = ['sql', 'blog', '--import', path, '--table', 'ARTICLES', '--skip-existing'];
    const { stdout, stderr } = await run(words);
    assert.match(stdout, /^Imported \d rows into ARTICLES, except those/, stderr);
    assert.deepEqual(await articles.all(), all);
  });
}

/** The words that import these lines into a table of the company. */
async function companyFile(t: TestContext, table: string, lines: readonly string[]) {
  const path = join(temporaryDirectory(t), 'rows');
  await writeFile(path, lines.join('\n'));
  return ['sql', 'company', '--import', path, '--table', table];
}

test('a table that refers to itself is imported in any order, also across an interruption', async (t) => {
  const count = 3 * batchLimits.rowsMax;
  // Each row refers to the one before it and to its half, and 7 scatters them over the file.
  const lines = Array.from({ length: count }, (_, at) => ((count - 1 - at) * 7) % count).map(
    (id) => `${id},c${id},${Math.max(0, id - 1)},${id > 0 ? `C${id >> 1}` : ''}`,
  );
  const words = await companyFile(t, 'staff', ['id,code,manager,mentor', ...lines]);
  assert.match((await run(words, await cutAt(t, 2))).stderr, /1,000 of 3,000 rows are imported/);
  const { stdout, stderr } = await run(words);
  assert.equal(stdout, 'Imported 3,000 rows into staff.\n', stderr);
  assert.deepEqual(await node().service(company).get('SELECT count(*) FROM staff'), [count]);
});

test('rows that refer to each other are imported together, across the ends of batches', async (t) => {
  // A list that is linked in both directions, a row that refers to it, and couples.
  const count = batchLimits.rowsMax + 500;
  const ids = Array.from({ length: count }, (_, at) => 10_000 + at);
  const list = ids.map(
    (id, at) => `${id},l${id},${ids[at + 1] ?? ''},${at > 0 ? `l${id - 1}` : ''}`,
  );
  const couples = ids.map((id) => `${2 * count + id},,${2 * count + (id ^ 1)},l10007`);
  const lines = ['id,code,manager,mentor', '9999,,10700,', ...couples, ...list];
  const words = await companyFile(t, 'staff', lines);
  assert.match((await run(words, await cutAt(t, 2))).stderr, /1,500 of 3,001 rows are imported/);
  assert.equal((await run(words)).stdout, 'Imported 3,001 rows into staff.\n');
  const sql = 'SELECT count(*), count(manager) FROM staff WHERE id >= 9999';
  assert.deepEqual(await node().service(company).get(sql), [3_001, 3_000]);
  assert.equal((await node().verify()).outcome, 'equal');
});

test('a cycle that is too large, a refused row of a cycle and an orphan are named', async (t) => {
  const count = groupLimits.rowsMax + 1;
  const ring = Array.from(
    { length: count },
    (_, at) => `${50_000 + at},${50_000 + ((at + 1) % count)}`,
  );
  const large = await companyFile(t, 'staff', ['id,manager', ...ring]);
  assert.match(
    (await run(large)).stderr,
    /cycle of references with more than 1,110 rows.*Nothing was written/,
  );
  await node()
    .service(company)
    .run(`INSERT INTO staff (id) VALUES (${ring.map((line) => line.split(',')[0]).join('),(')})`);
  assert.match((await run([...large, '--skip-existing'])).stdout, /^Imported 9,001 rows/);
  const twice = await companyFile(t, 'staff', ['id,code,manager', '-1,,', '-2,x,-3', '-3,x,-2']);
  assert.match((await run(twice)).stderr, /line 3: UNIQUE.*of its cycle \(4\)\. 1 of 3 rows/);
  const orphan = await companyFile(t, 'staff', ['id,manager', '-5,-6']);
  assert.match((await run(orphan)).stderr, /line 2: FOREIGN KEY.*import that table first/);
});

test('rows that lack different columns share a batch, and each gets its own defaults', async (t) => {
  const kinds = ['{"note":"own"}', '{"tag":"a"}', (at: number) => `{"token":"\\\\x${1000 + at}"}`];
  const lines = Array.from({ length: 300 }, (_, at) => {
    const kind = kinds[at % 3] ?? '';
    return typeof kind === 'string' ? kind : kind(at);
  });
  let batchCount = 0;
  const counting = await proxy(t, () => {
    batchCount += 1;
  });
  assert.equal(
    (await run(await companyFile(t, 'items', ['{"id":7}', ...lines]), counting)).code,
    0,
  );
  assert.equal(batchCount, 1);
  const sql = "SELECT max(id), sum(note = 'plain'), count(tag), count(DISTINCT token) FROM items";
  assert.deepEqual(await node().service(company).get(sql), [307, 201, 100, 301]);
});

test('an explicit NULL never becomes the default of a column', async (t) => {
  const files = [
    [['{"id":1}', '{"id":2,"level":null}']],
    [['id,level', '1,NULL']],
    [['id,level', '1,nil'], '--null', 'nil'],
    [['id\tlevel', '1\t\\N'], '--format', 'text'],
  ] as const;
  for (const [lines, ...flags] of files) {
    const { stderr } = await run([...(await companyFile(t, 'notes', lines)), ...flags]);
    assert.match(stderr, /line 2: the column level is NOT NULL, but is null here.*Nothing was/s);
  }
  for (const lines of [['{"id":null,"level":1}'], ['id,level', '2,']])
    assert.equal((await run(await companyFile(t, 'notes', lines))).code, 0);
  const sql = "SELECT group_concat(id || ':' || level) FROM notes";
  assert.deepEqual(await node().service(company).get(sql), ['1:1,2:9']);
});

test('rows that an earlier release has imported with the default are not refused or doubled', async (t) => {
  // An empty field has the same digest as the null, and gets the default as that did.
  await run(await companyFile(t, 'notes', ['id,level', '50,']));
  const again = await run(await companyFile(t, 'notes', ['{"id":50,"level":null}']));
  assert.match(again.stdout, /an earlier run has imported/);
});

test('a file is not imported again if the first marks have counted its rows differently', async (t) => {
  const count = async () => (await node().service(company).get('SELECT count(*) FROM mails'))[0];
  const many = Array.from({ length: 2 * batchLimits.rowsMax }, (_, at) => `m${at}`);
  // Each file as the first marks have counted it, and then as it is written.
  const files = [
    [
      ['address', 'a', 'b'],
      ['address', 'a', '', ' ', 'b'],
    ],
    [
      ['address,name', 'c,d'],
      ['address,name', ',', 'c,d'],
    ],
    [['address,name', 'e,"NULL"'], ['address,name', 'e,NULL'], '--null', 'NULL'],
    [
      ['address', ...many],
      ['address', '', ...many],
    ],
  ] as const;
  for (const [read, written, ...flags] of files) {
    const before = Number(await count());
    await run(await companyFile(t, 'mails', read), await cutAt(t, 1));
    assert.equal((await run([...(await companyFile(t, 'mails', written)), ...flags])).code, 0);
    assert.equal(await count(), before + read.length - 1);
  }
  const before = Number(await count());
  await run(await companyFile(t, 'mails', ['address', 'new', '', 'newer']));
  assert.equal(await count(), before + 3);
});

test('a REAL is rounded, a NUMERIC is not, and lines that are left out are counted', async (t) => {
  const long = '0.12345678901234567891';
  const exact = await run(await companyFile(t, 'items', ['tag,price', `a,${long}`]));
  assert.match(exact.stderr, /line 2: .*would drop some of its digits/);
  const rounded = await run(await companyFile(t, 'items', ['tag,weight', `a,${long}`, ',']));
  assert.deepEqual(
    [rounded.code, rounded.stderr],
    [0, 'leaving out 1 row with only empty fields\n'],
  );
});

test('the number types of PostgreSQL, MySQL and SQL Server take only numbers', async (t) => {
  for (const [at, type] of declaredTypes.entries()) {
    const { stderr } = await run(await companyFile(t, 'typed', [`c${at}`, '1.5', '"1,234.50"']));
    if (wholeTypes.includes(type)) assert.match(stderr, /line 2: .*a whole number/, type);
    else if (exactTypes.includes(type)) assert.match(stderr, /line 3: .*a plain number/, type);
    else assert.equal(stderr, '', type);
  }
});

test('with --format csv, the command says that quotes have joined lines that could be rows', async (t) => {
  const words = await companyFile(t, 'items', ['tag\tnote', 'a\t"Big drill', 'b\tdisk 5"']);
  const { code, stderr } = await run([...words, '--format', 'csv']);
  assert.equal(code, 0);
  assert.match(stderr, /^in 1 row, quotes join lines that could be rows/);
});

test('a refused entry quotes its statement as earlier releases did, so that it replays alike', async (t) => {
  const { stderr } = await run(await companyFile(t, 'documents', ['body,title', 'no JSON,a']));
  const statement = 'INSERT INTO "documents" ("body","title") VALUES (:new0,:new1)';
  assert.ok(stderr.includes(`malformed JSON: ${statement}`), stderr);
});

test('the options of an import say what is missing', async (t) => {
  const { path, words } = await fileOf(t, numbersOf(1));
  for (const [given, advice] of [
    [['sql', 'visits', '--import', path], /needs --table/],
    [['sql', 'visits', '--table', 'visits'], /need --import/],
    [['sql', 'visits', '--import', path, '--table', 'pages'], /the tables are visits/],
    [['sql', 'visits', '--import', `${path}.old`, '--table', 'visits'], /cannot be read/],
    [[...words, '--skip-existing'], /needs a primary key/],
  ] as const)
    assert.match((await run(given)).stderr, advice);
});

test('a partition forgets the import that it has not seen for longest', () => {
  const rest = { target: '', firstDigest: 0, fromHash: 0, endHash: 1, rowCount: 1, digest: 0 };
  const marks = Array.from({ length: importsMax }, (_, at) => ({ ...rest, id: `${at}` }));
  const first = marks.slice(0, 1);
  const touched = marksAfter(marks, { before: first, after: first, skipBy: [] }) ?? [];
  const added = marksAfter(touched, { before: [], after: [{ ...rest, id: 'new' }], skipBy: [] });
  const ids = marks.map(({ id }) => id);
  assert.deepEqual(
    added?.map(({ id }) => id),
    [...ids.slice(2), '0', 'new'],
  );
});
