// `kommander sql`, `call` and `inspect` against real nodes. The tests share one cluster, in which
// the node that is asked has no replica of one partition.
// Slow: the nodes use disks and sockets, and statements run in processes.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { DatabaseSync } from 'node:sqlite';
import { text } from 'node:stream/consumers';
import { after, before, type TestContext, test } from 'node:test';
import { createClient } from '../../src/client/with-recipes.ts';
import type { PlanJson } from '../../src/http/operators/services/sql.ts';
import { statementsMax } from '../../src/http/operators/services/sql.ts';
import { command, defineMachine, query, unchecked } from '../../src/index.ts';
import { encodeRequest } from '../../src/services/service/formats.ts';
import { shownValuesMax } from '../../src/services/service/state-values.ts';
import { sqlCall, sqlLimits } from '../../src/services/service/tables.ts';
import { sqlite } from '../../src/sqlite/index.ts';
import { pageLimits } from '../../src/sqlite/operators/pages.ts';
import { readerLimits, readers } from '../../src/sqlite/processes/readers.ts';
import { type Outcome, runCommand } from '../support/command-line.ts';
import { portCluster, portTokens, type RealNodes } from '../support/real-nodes.ts';

const schema = `
  CREATE TABLE shows (id TEXT PRIMARY KEY, free INTEGER CHECK (free >= 0), city TEXT COLLATE NOCASE,
    half AS (free / 2.0)) WITHOUT ROWID;
  CREATE TABLE bookings (show TEXT REFERENCES shows ON DELETE CASCADE, seats INTEGER, note,
    code TEXT DEFAULT (hex(randomblob(4))));
  CREATE VIEW large AS SELECT * FROM bookings WHERE seats > 4;
  CREATE TRIGGER spread AFTER UPDATE OF city ON shows WHEN NEW.city = 'everywhere' BEGIN
    UPDATE shows SET free = 0;
  END`;
const ids = 'abcdefgh'.split('');
const rowsOf = (id: string): string => {
  const at = ids.indexOf(id);
  return `INSERT INTO shows VALUES ('${id}', ${10 * at}, '${['Rome', 'rome', 'Oslo'][at % 3]}');
    INSERT INTO bookings (show, seats) VALUES ('${id}', ${at}), ('${id}', 1)`;
};
const byId = { key: (id: string) => id };
const shop = defineMachine({
  initial: sqlite({ schema, keys: { shows: 'id', bookings: 'show' } }),
  onError: 'stop',
  commands: {
    open: command(byId, (db, id) => db.exec(rowsOf(id))),
    sell: command(
      byId,
      (db, id) => void db.run('UPDATE shows SET free = free + 1 WHERE id = ?', id),
    ),
  },
  queries: {
    free: query(byId, (db, id) => db.get('SELECT free FROM shows WHERE id = ?', id)?.free),
  },
});
const carts = defineMachine({
  initial: () => ({ counts: new Map<string, bigint>(), lists: new Map<string, number[]>() }),
  keyed: true,
  commands: {
    add: command(byId, ({ counts }, id, { refuse }) => {
      if (id === 'closed') return refuse('CLOSED', { until: '\u001b[2J' });
      return counts.set(id, (counts.get(id) ?? 0n) + 1n).get(id);
    }),
    pay: command({ ...byId, input: unchecked<string>(), public: true }, (_, id, { refuse }) =>
      id === 'unpaid' ? refuse('NO') : id,
    ),
    fill: command(
      byId,
      ({ lists }, id) => void lists.set(id, new Array<number>(shownValuesMax).fill(0)),
    ),
  },
  queries: { count: query(byId, ({ counts }, id) => Number(counts.get(id))) },
});

let cluster: RealNodes;
const node = () => cluster.node('a');

before(async () => {
  const options = { machines: { shop, carts }, electionTicks: 50 };
  cluster = await portCluster({ a: options, b: options });
  await Promise.all(ids.map((id) => node().service(shop).open(id)));
  await node().splitPartition(shop);
  await node().setMembers({ a: 'none' }, { partitions: [node().partitionOf('a', shop)] });
});
after(() => cluster[Symbol.asyncDispose]());

function run(
  words: readonly string[],
  url = cluster.url('a'),
  token = portTokens.full,
): Promise<Outcome> {
  return runCommand([...words, '--url', url], { KOMMANDER_HTTP_TOKEN: token });
}

async function printed(...words: string[]): Promise<string> {
  const { code, stdout, stderr } = await run(words);
  assert.equal(code, 0, stderr);
  return stdout;
}

async function refused(pattern: RegExp, ...words: string[]): Promise<void> {
  const { code, stdout, stderr } = await run(words);
  assert.match(stderr, pattern, words.join(' '));
  assert.deepEqual([code !== 0, stdout], [true, '']);
}

async function select(sql: string, ...flags: string[]): Promise<unknown[]> {
  const lines = await printed('sql', 'shop', sql, '--output=json', ...flags);
  return lines
    .split('\n')
    .slice(0, -1)
    .map((line): unknown => JSON.parse(line));
}

const write = (sql: string, count: number): string[] => [
  'sql',
  'shop',
  sql,
  '--write',
  `--confirm=${count}`,
];

function post(path: string, body: object): Promise<Response> {
  const headers = { authorization: `Bearer ${portTokens.full}` };
  return fetch(`${cluster.url('a')}/v1/${path}`, {
    method: 'POST',
    headers,
    body: JSON.stringify({ service: 'shop', ...body }),
  });
}

/** Passes requests on to the node. `isLost` is asked after each answer. */
async function proxy(
  t: TestContext,
  isLost: (path: string) => boolean | Promise<boolean>,
): Promise<string> {
  const pass = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    if (request.url === '/healthz') return void response.end('{}');
    const path = String(request.url).slice('/v1/'.length);
    const answer = await post(path, JSON.parse(await text(request)) as object);
    const body = await answer.text();
    if (await isLost(path)) response.destroy();
    else response.writeHead(answer.status).end(body);
  };
  const server = createServer((...given) => void pass(...given)).listen(0, '127.0.0.1');
  t.after(() => server.close().closeAllConnections());
  await once(server, 'listening');
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

function losingFirst(t: TestContext, wanted: string): Promise<string> {
  let count = 0;
  return proxy(t, (path) => path === wanted && ++count === 1);
}

test('a statement has the answer that one database with all rows gives', async () => {
  using whole = new DatabaseSync(':memory:');
  whole.exec([schema, ...ids.map(rowsOf)].join(';'));
  for (const sql of [
    'select count(*) as n from bookings',
    'select sum(seats) s, avg(seats) a, count(distinct seats) d from bookings where seats > 0',
    'select * from shows order by free desc limit 3',
    'select id, -free as rest from shows s where s.free < 60 order by rest limit 2 offset 1',
    'select free * 2 as twice from shows where twice > 100 order by 1',
    'select max(free) m from shows limit 1',
    'select distinct seats from bookings order by 1 limit 3 -- the first',
    'select count(*) n from shows group by city order by 1',
    `select id from shows where city = 'ROME' and free is distinct from '10' order by id`,
    'select count(*) n from shows one join shows other on one.free < other.free',
    'select id from shows where free > (select avg(free) from shows) order by id',
    'select show, free from large join shows on id = show order by 1',
    'select id, rank() over (order by free desc) r from shows order by id limit 2',
    'with top as (select id from shows order by free desc limit 2) select sum(seats) s from bookings where show in top',
  ])
    assert.deepEqual(
      await select(sql),
      whole
        .prepare(sql)
        .all()
        .map((row) => ({ ...row })),
      sql,
    );
  const parts = (await select('select count(*) n from shows', '--each-partition')) as {
    partition: number;
    n: number;
  }[];
  assert.deepEqual([parts.length, parts.reduce((sum, { n }) => sum + n, 0)], [2, ids.length]);
  assert.deepEqual(
    await select('select count(*) n from shows', `--partition=${parts[0]?.partition}`),
    parts.slice(0, 1),
  );
  assert.match(await printed('sql', 'shop'), /^CREATE TABLE shows .*CREATE VIEW large/s);
});

test('values are exact, and texts steer neither a terminal nor a spreadsheet', async () => {
  const sql = `select -9223372036854775808 as "=a", x'00ff' b, 2.0 c, null d, '' e, -1 f, '=1+"1"' g, char(27) || 'x' || char(10) h, 0.5 h`;
  assert.equal(
    await printed('sql', 'shop', sql, '--format=csv'),
    `"'=a","b","c","d","e","f","g","h","h"\r\n-9223372036854775808,x'00ff',2.0,,"",-1,"'=1+""1""","\\u001bx\n",0.5\r\n`,
  );
  assert.match(
    await printed('sql', 'shop', sql),
    /^=a .*\n-9223372036854775808 {2}x'00ff' {2}2.0 {2}NULL .* \\u001bx\\n {2}0.5\n$/,
  );
  assert.deepEqual(await select(sql), [
    {
      '=a': '-9223372036854775808',
      b: 'AP8=',
      c: 2,
      d: null,
      e: '',
      f: -1,
      g: '=1+"1"',
      h: '\u001bx\n',
      'h:2': 0.5,
    },
  ]);
});

test('a read reaches nothing but the tables, and needs a token with full access', async () => {
  for (const [sql, pattern] of Object.entries({
    "attach ':memory:' as other": /kind of statement/,
    'pragma user_version': /kind of statement/,
    'select * from pragma_database_list': /pragma_database_list/,
    'select * from _kommander_timers': /belong to the library/,
    'select * from \ufeff_kommander_timers': /no value/,
    'select 1; select 2': /exactly one/,
    'select ?': /no value/,
    'select rowid from bookings': /rowids of its own/,
    'select * from none': /the tables are bookings, shows/,
    'delete from shows': /needs --write/,
    [`select ${' '.repeat(sqlLimits.statementLengthMax)} 1`]: /at most 262144 characters/,
  }))
    await refused(pattern, 'sql', 'shop', sql);
  await refused(/no service "shp"; it has shop, carts/, 'sql', 'shp', 'select 1');
  await refused(/use kommander inspect/, 'sql', 'carts', 'select 1');
  for (const words of [
    ['sql', 'shop', 'select 1'],
    write('delete from shows', 8),
    ['call', 'carts', 'count', 'x'],
    ['inspect', 'carts'],
  ])
    assert.match(
      (await run(words, cluster.url('a'), portTokens.readOnly)).stderr,
      /PERMISSION_DENIED/,
    );
});

const numbers = 'with recursive n(i) as (select 1 union all select i + 1 from n)';

test('an endless statement is stopped while commands go on, and only few run at a time', async () => {
  const remote = node().partitionOf('a', shop);
  const sql = `${numbers} select count(*) from n`;
  const asked = Array.from({ length: statementsMax + 1 }, () =>
    post('sql', { sql, partition: remote, timeoutMs: 1_000 }).then((it) => it.text()),
  );
  assert.equal(await node().service(shop).free('a'), 0);
  const answers = (await Promise.all(asked)).join();
  assert.equal(
    answers.match(/stopped at its limit of time; narrow it, or allow more time","retry/g)?.length,
    statementsMax,
  );
  assert.match(answers, /QUEUE_FULL/);
  await refused(
    /limit of time.*REQUEST_REFUSED/,
    ...write(`delete from shows where free in (${numbers} select i from n)`, 1),
    '--timeout=500ms',
  );
});

test('EXPLAIN QUERY PLAN shows the plan of any statement, and runs none', async () => {
  const planOf = async (sql: string, ...flags: string[]): Promise<unknown[]> =>
    (await select(`explain query plan ${sql}`, ...flags)).map(
      (row) => (row as { detail: unknown }).detail,
    );
  assert.deepEqual(await planOf('select * from large where show = ?'), ['SCAN bookings']);
  assert.deepEqual(await planOf('delete from bookings where rowid = 1', '--each-partition'), [
    'SEARCH bookings USING INTEGER PRIMARY KEY (rowid=?)',
  ]);
  await refused(/EXPLAIN QUERY PLAN/, 'sql', 'shop', 'explain select 1');
  await refused(/kind of statement/, 'sql', 'shop', 'explain query plan pragma page_size = 1');
  await refused(/the tables are/, 'sql', 'shop', 'explain query plan select * from nothing_here');
});

test('a long answer comes in pages, and its bytes, memory and processes are bounded', async (t) => {
  const remote = `--partition=${node().partitionOf('a', shop)}`;
  const rows = await select(`${numbers} select i, hex(zeroblob(50)) from n limit 12000`, remote);
  assert.deepEqual([rows.length, (rows.at(-1) as { i: number }).i], [12_000, 12_000]);
  await refused(/too many bytes/, 'sql', 'shop', `${numbers} select zeroblob(4000000) from n`);
  const usual = { ...readerLimits };
  t.after(() => Object.assign(readerLimits, usual));
  await refused(
    /limit of time/,
    'sql',
    'shop',
    `${numbers} select max(i) from n`,
    '--timeout=200ms',
  );
  await readers.endIdle();
  readerLimits.residentBytesMax = 128 * 2 ** 20;
  await refused(
    /128 MiB of memory/,
    'sql',
    'shop',
    `${numbers} select randomblob(100000) from n order by 1`,
  );
  readerLimits.countMax = 0;
  await refused(/limit of time/, 'sql', 'shop', 'select 1', '--timeout=10ms');
  readerLimits.waitingCountMax = 0;
  await refused(/wait for a reader/, 'sql', 'shop', 'select 1');
});

test('a replica keeps the rest of only a few answers', async () => {
  const ask = (input: object) => {
    const call = { name: sqlCall, key: '', firstVersion: 1, lastVersion: 1, inputs: [input] };
    return node().query(node().partitionOf('a', shop), encodeRequest(call, 0), {
      timeoutMs: 60_000,
    });
  };
  const { bytesMax: from, keptCountMax } = pageLimits;
  const selection = { sql: `select zeroblob(${from})`, timeoutMs: 60_000, bytesMax: 2 * from };
  for (let at = 0; at <= keptCountMax; at++) await ask({ ...selection, id: `${at}` });
  await ask({ id: `${keptCountMax}`, from });
  await assert.rejects(ask({ id: '0', from }), /dropped the rest/);
});

test('rows change only after their number is confirmed, alike on all replicas, and wake live queries', async () => {
  const sql = 'update shows set free = free + 1 where free >= (select min(free) from shows)';
  await refused(
    /would update 8 rows in partitions \d, \d of the table shows.*--confirm 8/,
    'sql',
    'shop',
    sql,
    '--write',
  );
  await refused(/8 rows.*not 7. Nothing was changed/, ...write(sql, 7));
  const live = node().service(shop).free.live('a')[Symbol.asyncIterator]();
  assert.equal((await live.next()).value, 0);
  assert.match(await printed(...write(sql, 8)), /^Changed 8 rows/);
  assert.equal((await live.next()).value, 1);
  await live.return?.();

  await printed(
    ...write(`insert into bookings (show, note) select id, 9223372036854775807 from shows`, 8),
  );
  await printed(
    ...write(`update bookings set note = x'', seats = 2.0 where note > 0 and show < 'c'`, 2),
  );
  await printed(...write(`delete from shows where id = 'h'`, 1));
  assert.deepEqual(
    await select(
      `select note, count(distinct code) n from bookings where note not null group by 1`,
    ),
    [
      { note: '9223372036854775807', n: 5 },
      { note: '', n: 2 },
    ],
  );
  const homes = (await select('select show from bookings', '--each-partition')) as {
    partition: number;
    show: string;
  }[];
  assert.ok(homes.every(({ partition, show }) => node().partitionOf(show, shop) === partition));
  const shared = ids
    .map((id) => node().partitionOf(id, shop))
    .find((id) => id !== node().partitionOf('a', shop));
  assert.equal((await node().verify(shared as number)).outcome, 'equal');
});

test('a change that would break a rule is refused, and stops no replica', async () => {
  const contents = () => select('select * from shows order by id');
  const earlier = await contents();
  const other = ids.find((id) => node().partitionOf(id, shop) !== node().partitionOf('a', shop));
  for (const [sql, pattern] of Object.entries({
    'drop table bookings': /only schema and migrate/,
    "update shows set id = 'z'": /decides its partition/,
    'insert into bookings (seats) values (1)': /give "show"/,
    'insert into bookings (show) values (null)': /must not be NULL/,
    "insert or replace into shows (id) values ('a')": /no OR REPLACE/,
    'delete from shows returning id': /RETURNING/,
    'update shows set free = max(free)': /misuse of aggregate/,
    [`insert into bookings (show) ${numbers} select 'a' from n limit 10001`]: /10000 rows/,
    "update shows set free = -1 where id = 'a'": /nothing was changed; partition \d: CHECK/,
    "insert into bookings (show) values ('none')": /FOREIGN KEY/,
    "update shows set city = 'everywhere' where id = 'a'": /with another key/,
  }))
    await refused(pattern, ...write(sql, 1));
  await refused(
    /more than 977 KiB/,
    ...write(`update shows set city = zeroblob(800000) where id = 'a'`, 1),
  );
  await refused(
    /not in partition/,
    ...write(`insert into bookings (show) values ('${other}')`, 1),
    `--partition=${node().partitionOf('a', shop)}`,
  );
  assert.deepEqual(await contents(), earlier);
});

test('a change that fails in its second partition says what was changed', async () => {
  const last = ids
    .slice(0, -1)
    .toSorted((a, b) => node().partitionOf(a, shop) - node().partitionOf(b, shop))
    .at(-1);
  await refused(
    /has not finished; partition \d: CHECK.*\n {2}changed: \d rows? in partition \d\n {2}not changed: \d rows? in partition \d\n/,
    ...write(`update shows set free = iif(id = '${last}', -1, free)`, 7),
  );
});

test('a change and a command take effect once although their answer is lost', async (t) => {
  const before = Number(await node().service(shop).free('b'));
  const changed = await run(
    write(`update shows set free = free + 1 where id = 'b'`, 1),
    await losingFirst(t, 'sql/apply'),
  );
  assert.match(changed.stdout, /^Changed 1 row/, changed.stderr);
  assert.equal(await node().service(shop).free('b'), before + 1);
  assert.equal(
    (await run(['call', 'carts', 'add', 'once'], await losingFirst(t, 'call'))).stdout,
    '"1"\n',
  );
  assert.equal(
    await printed('call', 'carts', 'count', '"once"', '--output=json'),
    '{"result":1}\n',
  );
});

test('a call waits for a switch that is under way, but not for one that is blocked', async (t) => {
  const early = (details: object) => [503, { code: 'MACHINE_VERSION', message: 'early', details }];
  const answers = [early({}), [200, { result: 7 }], early({ reason: 'down' }), [200, {}]];
  const server = createServer((request, response) => {
    if (request.url === '/healthz') return void response.end('{}');
    const [status, json] = answers.shift() ?? [];
    response.writeHead(Number(status)).end(JSON.stringify(json));
  }).listen(0, '127.0.0.1');
  t.after(() => server.close().closeAllConnections());
  await once(server, 'listening');
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  assert.equal((await run(['call', 'carts', 'count'], url)).stdout, '7\n');
  assert.match((await run(['call', 'carts', 'count'], url)).stderr, /early \(MACHINE_VERSION\)/);
});

test('a change goes on, and loses no command, when its later rows are changed meanwhile', async (t) => {
  const total = async () => ((await select('select sum(free) n from shows'))[0] as { n: number }).n;
  const earlier = await total();
  let count = 0;
  const url = await proxy(t, async (path) => {
    if (path === 'sql/apply' && ++count === 1)
      await Promise.all(ids.map((id) => node().service(shop).sell(id)));
    return false;
  });
  assert.match(
    (await run(write('update shows set free = free + 100', 7), url)).stdout,
    /^Changed 7 rows/,
  );
  assert.deepEqual([count, await total()], [3, earlier + 707]);
});

test('a plan has no effect once its rows or its range have changed', async () => {
  const id = ids.find(
    (each) => node().partitionOf(each, shop) !== node().partitionOf('a', shop),
  ) as string;
  const planned = async (sql: string) =>
    ((await (await post('sql/plan', { sql })).json()) as PlanJson).parts[0];
  const applied = async (part: object, idempotencyKey: string) =>
    (await post('sql/apply', { ...part, idempotencyKey })).text();
  const sql = `update shows set free = 0 where id = '${id}'`;
  const stale = await planned(sql);
  await node().service(shop).sell(id);
  assert.match(await applied({ ...stale }, 'stale'), /ROWS_CHANGED/);
  const foreign = await planned(`insert into bookings (show) values ('a')`);
  assert.match(
    await applied({ ...stale, changes: foreign?.changes }, 'foreign'),
    /not in partition/,
  );
  assert.match(
    await applied({ ...stale, changes: { ...stale?.changes, table: '_kommander_timers' } }, 'own'),
    /lacks the table/,
  );
  const early = await planned(sql);
  await node().splitPartition(node().partitionOf(id, shop));
  assert.match(await applied({ ...early }, 'early'), /PARTITION_MOVED/);
  assert.notEqual(await node().service(shop).free(id), 0);
});

test('call names what there is, and inspect prints the entries of a key', async () => {
  await refused(
    /no "ad"; the commands of "carts" are add, pay, fill, and its queries count/,
    'call',
    'carts',
    'ad',
  );
  await refused(/expected JSON/, 'call', 'carts', 'add', '{id:1}');
  await refused(/the input is not valid/, 'call', 'carts', 'add', '7');
  await refused(
    /add was refused: CLOSED \{"until":"\\u001b\[2J"\}/,
    'call',
    'carts',
    'add',
    'closed',
  );
  for (const _ of [1, 2])
    assert.equal(await printed('call', 'carts', 'add', 'k', '--idempotency-key=k'), '"1"\n');
  assert.equal(await printed('inspect', 'carts', 'k'), '{\n  "counts": "1"\n}\n');
  assert.match(
    await printed('inspect', 'carts', '--output=json'),
    /^\{"result":\{"counts":\[.*\["k","1"\]/,
  );
  await refused(/nothing under "none" \(KEY_NOT_FOUND\)/, 'inspect', 'carts', 'none');
  await refused(/use kommander sql/, 'inspect', 'shop', 'a');
  await printed('call', 'carts', 'fill', 'full');
  await refused(/more than 100000 values/, 'inspect', 'carts', 'full');
});

test('a node in a worker thread reads and changes rows, and closes within a statement', async () => {
  await using own = await portCluster({ a: { machines: { shop }, worker: true } });
  const url = own.url('a');
  assert.match(
    (await run(write(`insert into shows values ('a', 7, null)`, 1), url)).stdout,
    /^Changed 1 row/,
  );
  assert.equal((await run(['call', 'shop', 'free', 'a'], url)).stdout, '7\n');
  const endless = run(
    ['sql', 'shop', `${numbers} select max(i) from n, shows`, '--timeout=600'],
    url,
  );
  await post('sql', { sql: 'select count(*) from shows' });
  await own.node('a').close();
  assert.equal((await endless).code, 1);
});

test('the calls that come through the port are counted too', async () => {
  const counted = () =>
    node()
      .report()
      .meters.services?.find(({ name }) => name === 'pay')?.outcomes;
  const { pay } = createClient({ urls: [cluster.url('a')], token: portTokens.full }).service<
    typeof carts
  >('carts');
  await pay('first');
  await Promise.all(['a', 'b', 'c', 'unpaid'].map((id) => pay.attempt(id)));
  assert.deepEqual(counted(), { succeeded: 4, refused: 1, bug: 0, failed: 0 });
});
