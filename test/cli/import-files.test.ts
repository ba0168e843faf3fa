// `kommander sql --import` takes files as people save them, or says which option it needs.
// Slow: the node uses a disk and sockets.

import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { after, before, beforeEach, type TestContext, test } from 'node:test';
import { skippedNamesMax } from '../../src/cli/import/cells.ts';
import { defineMachine } from '../../src/index.ts';
import { sqlite } from '../../src/sqlite/index.ts';
import { type Outcome, runCommand } from '../support/command-line.ts';
import { portCluster, portTokens, type RealNodes } from '../support/real-nodes.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const club = defineMachine({
  initial: sqlite({
    schema: `CREATE TABLE people (id TEXT PRIMARY KEY, name TEXT, score INTEGER, amount NUMERIC,
      other, born DATE, seen timestamp(3), code UUID)`,
  }),
  commands: { run: (db, sql: string) => db.exec(sql) },
  queries: {
    scores: (db) => db.all('SELECT score FROM people ORDER BY id'),
    rows(db, columns: string) {
      const statement = db.prepare<object>(`SELECT ${columns} FROM people ORDER BY id`);
      statement.setReadBigInts(true);
      return statement.all().map((row) => Object.values(row).join());
    },
  },
});

let cluster: RealNodes;
const service = () => cluster.node('a').service(club);

before(async () => {
  cluster = await portCluster({ a: { machines: { club }, electionTicks: 50 } });
});
after(() => cluster[Symbol.asyncDispose]());
beforeEach(() => service().run('DELETE FROM people'));

function sql(...words: string[]): Promise<Outcome> {
  const env = { KOMMANDER_HTTP_TOKEN: portTokens.full };
  return runCommand(['sql', 'club', '--table', 'people', '--url', cluster.url('a'), ...words], env);
}

/** Returns a function that imports this file with further flags. */
async function importer(t: TestContext, text: string, name = 'people') {
  const path = join(temporaryDirectory(t), name);
  await writeFile(path, text);
  return (...flags: string[]): Promise<Outcome> => sql('--import', path, ...flags);
}

test('columns that the table lacks are refused with an option, which skips and names them', async (t) => {
  for (const [file, skipped] of [
    [',id,name\n0,a,Ann\n1,,\n', /leaving out the columns that the table lacks: ""\n/],
    ['id,age,name,city\na,7,Ann,Rome\n', /lacks: "age", "city"\n/],
    ['{"id":"a","name":"Ann","tags":[1]}\n', /lacks: "tags"\n/],
  ] as const) {
    await service().run('DELETE FROM people');
    const run = await importer(t, file);
    assert.match((await run()).stderr, /line \d: .*--skip-unknown-columns.*Nothing was written/);
    assert.match((await run('--skip-unknown-columns')).stderr, skipped);
    assert.deepEqual(await service().rows('id, name'), ['a,Ann']);
  }
});

test('a row whose only value is in a skipped column with a name is still a row', async (t) => {
  const run = await importer(t, 'id,name,age\nkept,Ann,1\n,,2\n');
  assert.match((await run('--skip-unknown-columns')).stdout, /^Imported 2 rows/);
});

test('a file that names no column of the table is never imported as rows of NULLs', async (t) => {
  for (const file of ['a,Ann\nb,Bob\n', '{"":1}', '{"id":"a"}\n{"user":{"id":"b"}}\n'])
    for (const flags of [[], ['--skip-unknown-columns']]) {
      const { stderr } = await (await importer(t, file))(...flags);
      assert.match(stderr, /(must name some of id, name|without a name).*Nothing was written/);
      assert.doesNotMatch(stderr, /--skip-unknown-columns/);
    }
});

test('only the first of many skipped columns are named', async (t) => {
  const lines = Array.from({ length: 30 }, (_, at) => `{"id":"${at}","k${at}":1}\n`);
  const { stderr } = await (await importer(t, lines.join('')))('--skip-unknown-columns');
  assert.match(stderr, new RegExp(`"k${skippedNamesMax - 1}", …\n`));
});

test('no option that accepts more makes a file another one', async (t) => {
  const run = await importer(t, 'id,name,\nsame,Ann,\n,,""\n');
  assert.match((await run()).stdout, /^Imported 2 rows/);
  const again = await run('--skip-unknown-columns', '--numeric-dates');
  assert.match(again.stdout, /^Nothing was written, because an earlier run/);
});

test('the service reads an imported integer exactly, also one that a number cannot hold', async (t) => {
  const file = 'id,score\na,-9007199254740991\nb,9007199254740993\n';
  assert.equal((await (await importer(t, file))()).code, 0);
  assert.deepEqual(await service().scores(), [
    { score: -9_007_199_254_740_991 },
    { score: 9_007_199_254_740_993n },
  ]);
});

test("a spreadsheet's serial date is imported only with --numeric-dates", async (t) => {
  for (const file of [
    'id,born\na,45355\n',
    'id,born\na,99999\n',
    'id,seen\na,"45355.5"\n',
    'id;seen\na;45355,5\n',
    '\n{"id":"a","born":45355}\n',
  ]) {
    const { stderr } = await (await importer(t, file))();
    assert.match(stderr, /line 2: .*spreadsheet.*--numeric-dates.*Nothing was written/, file);
  }
  const dates = ['2024-03-04', '0', '-86400', '100000', '2460373.5', '20240304', '1709510400'];
  const lines = dates.map((date, at) => `${at},${date},45355\n`);
  assert.equal((await (await importer(t, `id,born,code\n${lines.join('')}`))()).stderr, '');
  const numeric = await importer(t, 'id,born\nz,45355\n');
  assert.equal((await numeric('--numeric-dates')).code, 0);
  // Rows that are imported already need no option, so that any import can be resumed.
  assert.match((await numeric()).stdout, /an earlier run has imported/);
  assert.deepEqual(await service().rows('born'), [...dates, '45355']);
});

for (const format of ['csv', 'jsonl']) {
  test(`an export in ${format} with big integers and numeric dates is imported again whole`, async (t) => {
    await service().run(`INSERT INTO people (id, score, other, born, seen) VALUES
      ('a', -9223372036854775808, 9007199254740993, 19786, 2460373.5)`);
    const all = await service().rows('*, typeof(other), typeof(born)');
    const path = join(temporaryDirectory(t), `people.${format}`);
    await sql('--export', path);
    await service().run('DELETE FROM people');
    await sql('--import', path, '--numeric-dates', '--idempotency-key', format);
    assert.deepEqual(await service().rows('*, typeof(other), typeof(born)'), all);
  });
}

test('a word in a column of numbers gets advice on empty cells, and only a time on times', async (t) => {
  const run = await importer(t, 'id,score\na,n/a\n');
  const { stderr } = await run();
  assert.match(stderr, /plain number.*leave the field empty, or give --null \S?n\/a/);
  assert.doesNotMatch(stderr, /time/);
  assert.equal((await run('--null', 'n/a')).code, 0);
  for (const [file, advice] of [
    ['{"id":"b","score":"n/a"}', /write null\. Nothing/],
    ['id,score\nb,2024-03-04', /Write a time as the number that the column holds\. Nothing/],
    ['id,score\nb,#DIV/0!', /leave the field empty/],
    ['id,score\nb,１５', /such as 1234.5/],
    ['id,score\nb,$5', /without a unit or separators of thousands\. Nothing/],
  ] as const)
    assert.match((await (await importer(t, file))()).stderr, advice);
});

test('a file of JSON lines gets no advice about CSV', async (t) => {
  const row = '{"id":"a","name":"Ann"}';
  for (const [file, name, reason] of [
    [`# people\n${row}\n`, 'people', /line 1: it is not JSON.*no comments/],
    [`// people\r\n// of 2024\r\n${row}\r\n`, 'people', /line 1: it is not JSON.*no comments/],
    [`Our people\n${row}\n`, 'people.JSONL', /line 1: it is not JSON/],
    [`${row}\r${row}\r`, 'people.ndjson', /line 1: it is not JSON.*CR alone/],
  ] as const) {
    const { stderr } = await (await importer(t, file, name))();
    assert.match(stderr, reason);
    assert.doesNotMatch(stderr, /CSV|line 2/);
  }
  const misnamed = await importer(t, 'id,name\nmisnamed,Ann\n', 'people.jsonl');
  assert.match((await misnamed()).stderr, /line 1: it is not JSON.*--format csv/);
  assert.equal((await misnamed('--format', 'csv')).code, 0);
});

test('the options for the values of a file need --import', async () => {
  for (const flag of ['--skip-unknown-columns', '--numeric-dates'])
    assert.match((await sql(flag)).stderr, new RegExp(`${flag} needs --import FILE`));
});
