// A slow query on a state in SQLite delays only its caller. An endless statement stands for a slow
// one, and with no time for a slice, every query of some thousand rows leaves the event loop.
// Slow: statements run in processes, in real time.

import assert from 'node:assert/strict';
import { mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { after, before, type TestContext, test } from 'node:test';
import { thresholds } from '../../../src/base/thresholds.ts';
import { createClient } from '../../../src/client/with-recipes.ts';
import { slowQueryLimits } from '../../../src/http/services/slow-queries.ts';
import type { ObservedEvent } from '../../../src/index.ts';
import { command, defineMachine, query, unchecked } from '../../../src/index.ts';
import { incidentLimits } from '../../../src/node/api/diagnosis/incidents.ts';
import { type Database, sqlite } from '../../../src/sqlite/index.ts';
import { walLimits } from '../../../src/sqlite/log-limits.ts';
import { readerLimits, readers } from '../../../src/sqlite/processes/readers.ts';
import { guardLimits } from '../../../src/sqlite/queries/guard.ts';
import { memoryLimits } from '../../../src/sqlite/queries/memory.ts';
import { queryLimits } from '../../../src/sqlite/queries/moved-query.ts';
import { Session } from '../../../src/sqlite/queries/session.ts';
import { portCluster, portTokens, type RealNodes, realNodes } from '../../support/real-nodes.ts';
import { until } from '../../support/until.ts';

const numbers = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ?)';
const sumTo = (db: Database, last: number): number =>
  db.get<{ sum: number }>(`${numbers} SELECT sum(i) AS sum FROM n`, last)?.sum ?? 0;
const totalOf = (db: Database): number =>
  db.get<{ total: number }>('SELECT total(cents) AS total FROM accounts')?.total ?? 0;
const endless = Number.MAX_SAFE_INTEGER;
const last = { input: unchecked<number>(), key: () => 'a', public: true } as const;

/** What the query `run` does. */
let reading: (db: Database, input: number[]) => unknown = () => {};

const bank = defineMachine({
  initial: sqlite({
    schema: 'CREATE TABLE accounts (id TEXT PRIMARY KEY, cents INTEGER, note BLOB)',
    keys: { accounts: 'id' },
  }),
  commands: {
    add: command({ input: unchecked<string>(), key: (id) => id, public: true }, (db, id) => {
      const more = 'DO UPDATE SET cents = cents + 1, note = excluded.note';
      db.run(`INSERT INTO accounts VALUES (?, 1, randomblob(20000)) ON CONFLICT ${more}`, id);
    }),
    work: command({ key: () => 'a' }, (db) => sumTo(db, 10)),
  },
  queries: {
    sum: query(last, sumTo),
    other: query(last, sumTo),
    total: query({ key: () => 'a', public: true }, totalOf),
    refusing: query(last, (db, count, { refuse }) => refuse('NO', { sum: sumTo(db, count) })),
    run: query({ input: unchecked<number[]>(), key: () => 'a' }, (db, input) => reading(db, input)),
    // Of two statements, either could be the slower one on a busy host.
    single: query({ combine: (parts: number[]) => parts }, (db) => sumTo(db, 3_000)),
    parts: query({ combine: (parts: number[]) => parts }, (db) => sumTo(db, 3_000) + totalOf(db)),
  },
});

const events: ObservedEvent[] = [];
const stateDirectory = mkdtempSync(path.join(tmpdir(), 'kommander-slow-'));
const usualSliceMs = guardLimits.sliceMs;
let cluster: RealNodes;
/** Node a has the replica, b has none and asks a, and c has its node in a worker thread. */
const on = (nodeId: 'a' | 'b' | 'c') =>
  (nodeId === 'c' ? threaded : cluster).node(nodeId).service(bank);
let threaded: RealNodes;
const patient = { timeoutMs: 60_000 };
const isIdle = (): boolean => readers.runningCount === 0;

before(async () => {
  guardLimits.sliceMs = 0;
  const logger = (event: ObservedEvent): void => void events.push(event);
  const options = { machines: { bank }, electionTicks: 30, logger, proposalTimeoutMs: 30_000 };
  [cluster, threaded] = await Promise.all([
    portCluster({ a: { ...options, stateDirectory }, b: options }),
    portCluster({ c: { ...options, worker: true } }),
  ]);
  await Promise.all([on('a').add('a'), on('c').add('a')]);
  const partitions = [cluster.node('a').partitionOf('a', bank)];
  await cluster.node('a').setMembers({ b: 'none' }, { partitions });
});
after(async () => {
  guardLimits.sliceMs = usualSliceMs;
  await Promise.all([cluster[Symbol.asyncDispose](), threaded[Symbol.asyncDispose]()]);
  await readers.endIdle();
  rmSync(stateDirectory, { recursive: true });
});

function limit<Limits extends object>(t: TestContext, limits: Limits, own: Partial<Limits>): void {
  const usual = { ...limits };
  t.after(() => Object.assign(limits, usual));
  Object.assign(limits, own);
}

function run(read: typeof reading, input: number[] = []): Promise<unknown> {
  reading = read;
  return on('a').run(input, patient);
}

/** The finding about the query `run`. */
async function findingOfRun(): Promise<string> {
  const { findings } = await cluster.node('b').explain();
  const finding = findings.find(({ summary }) => summary.includes('query run of bank'));
  return [finding?.summary, ...(finding?.evidence ?? []), finding?.nextStep].join('\n');
}

function remote(options: Partial<Parameters<typeof createClient>[0]> = {}) {
  const urls = [cluster.url('a'), cluster.url('b')];
  return createClient({ urls, token: portTokens.full, ...options }).service<typeof bank>('bank');
}

test('others go on beside a slow query, whose work ends when its caller gives up', async () => {
  for (const nodeId of ['a', 'b', 'c'] as const) {
    const service = on(nodeId);
    const stop = new AbortController();
    const slow = service.sum(endless, { signal: stop.signal, timeoutMs: 600_000 });
    await until(() => !isIdle());
    const total = await service.total();
    await service.add('a');
    assert.equal(await service.total(), total + 1);
    assert.equal(await service.sum(3_000, patient), 4_501_500);
    stop.abort();
    await assert.rejects(slow, { code: 'ABORTED', mayHaveCommitted: false });
    await until(isIdle);
    await assert.rejects(service.sum(endless, { timeoutMs: 100 }), { mayHaveCommitted: false });
    await until(isIdle);
    const refusal = { refusal: 'NO', details: { sum: 4_501_500 } };
    assert.deepEqual(await service.refusing.attempt(3_000, patient), refusal);
  }
});

test('all statements of a slow query see one state, however many writes come between', async () => {
  let isWriting = true;
  const writing = (async () => {
    while (isWriting) await on('a').add('a');
  })();
  let runCount = 0;
  const totals = await run((db) => {
    runCount += 1;
    const slowTotal = `${numbers} SELECT (SELECT total(cents) FROM accounts) + 0 * sum(i) AS total FROM n`;
    return Array.from({ length: 5 }, () => [totalOf(db), db.get(slowTotal, 200_000)?.total]).flat();
  });
  isWriting = false;
  await writing;
  assert.equal(new Set(totals as number[]).size, 1);
  assert.ok(runCount > 2);
});

test('a slow query gets the rows, errors and time that it would get on the event loop', async () => {
  const answer = await run(
    (db, input) => {
      const slow = (columns: string): string => `${numbers} SELECT ${columns} FROM n HAVING sum(i)`;
      const first = db.get(
        slow("max(i) AS __proto__, x'01' AS bytes, typeof(?) AS empty"),
        3_000,
        new Uint8Array(),
      );
      const seen = structuredClone(Object.entries(first ?? {}));
      // What a run changes, the next one must not see.
      (first as { bytes: Uint8Array }).bytes.fill(9);
      input.pop();
      const statement = db.prepare(slow("max(i), abs(unixepoch() - unixepoch('now'))"));
      statement.setReadBigInts(true);
      statement.setReturnArrays(true);
      let [rowCount, code] = [0, ''];
      for (const _ of db.prepare(`${numbers} SELECT i FROM n`).iterate(endless))
        if (++rowCount === 5_000) break;
      try {
        db.get(slow("json(max(i) || '{')"), 3_000);
      } catch (error) {
        code = (error as { code: string }).code;
      }
      return [seen, statement.all(3_000), rowCount, code, input];
    },
    [1, 2],
  );
  const seen = [
    ['__proto__', 3_000],
    ['bytes', Uint8Array.of(1)],
    ['empty', 'blob'],
  ];
  assert.deepEqual(answer, [seen, [[3_000n, 0n]], 5_000, 'SQLITE_ERROR', [1]]);
});

test('a query of very many quick statements gives way between them', async () => {
  let runCount = 0;
  const sum = await run((db) => {
    runCount += 1;
    let total = 0;
    for (let i = 1; i <= 1_000; i++) total += db.get<{ i: number }>('SELECT ? AS i', i)?.i ?? 0;
    return total;
  });
  assert.equal(sum, 500_500);
  assert.ok(runCount > 2);
});

test('a statement gives the rows for its own values, also if they differ in each run', async (t) => {
  limit(t, thresholds as { unmovableMs: number }, { unmovableMs: 0 });
  const echo = `${numbers} SELECT ? AS value, sum(i) FROM n`;
  const bytes = Uint8Array.of(0);
  let timeMs = Date.now();
  const draws = [
    () => ++timeMs,
    () => new Date(++timeMs).toISOString(),
    () => bytes.fill(++timeMs % 256),
  ];
  for (const draw of draws) {
    const [given, got] = (await run((db) => {
      const value = draw();
      return [value, db.get(echo, 400_000, value)?.value];
    })) as unknown[];
    assert.deepEqual(got, given);
  }
  assert.match(await findingOfRun(), /held its node.*a statement differs.*context\.timeMs/s);
  let drawn = 0;
  const [first, sum] = (await run((db) => {
    const own = ++drawn;
    let total = 0;
    for (let i = 0; i < 1_000; i++) total += db.get<{ i: number }>('SELECT ? AS i', own)?.i ?? 0;
    return [own, total];
  })) as [number, number];
  assert.equal(sum, 1_000 * first);
});

test('a quick statement with other values in each run does not keep a slow one from moving', async () => {
  const stop = new AbortController();
  let runCount = 0;
  reading = (db) => [db.get('SELECT ?', ++runCount), sumTo(db, endless)];
  const slow = on('a').run([], { signal: stop.signal, ...patient });
  await until(() => runCount === 3);
  await on('a').add('a');
  assert.equal(readers.countOf('run'), 1);
  stop.abort();
  await assert.rejects(slow, { code: 'ABORTED' });
  await until(isIdle);
});

test('a reader does not finish a statement that the query no longer wants', async (t) => {
  limit(t, queryLimits, { recheckMs: 10 });
  let runCount = 0;
  assert.equal(await run((db) => sumTo(db, ++runCount <= 2 ? endless : 3_000)), 4_501_500);
  assert.equal(runCount, 4);
});

test('a query that cannot move is not run for a caller who has given up, and ends in time', async () => {
  const stop = new AbortController();
  let runCount = 0;
  reading = (db) => {
    if (++runCount === 3) stop.abort();
    return sumTo(db, 400_000 + runCount);
  };
  await assert.rejects(on('a').run([], { signal: stop.signal }), { code: 'ABORTED' });
  await until(isIdle);
  assert.equal(runCount, 3);
  reading = (db) => sumTo(db, endless - ++runCount);
  await assert.rejects(on('a').run([], { timeoutMs: 1_500 }), { code: 'READ_TIMEOUT' });
  await until(isIdle);
});

test('a query with more slow statements or rows than are kept runs on the event loop', async (t) => {
  limit(t, thresholds as { unmovableMs: number }, { unmovableMs: 0 });
  limit(t, memoryLimits, { keptBytesMax: 100_000, pieceBytes: 10_000 });
  const rows = `${numbers} SELECT i FROM n`;
  assert.equal(await run((db) => db.all(rows, 30_000).length), 30_000);
  assert.doesNotMatch(await findingOfRun(), /more rows/);
  assert.equal(await run((db) => [...db.prepare(rows).iterate(30_000)].length), 30_000);
  assert.match(await findingOfRun(), /more rows than the node can keep.*Let SQL filter/s);
  queryLimits.runCountMax = 3;
  t.after(() => Object.assign(queryLimits, { runCountMax: 10_000 }));
  assert.deepEqual(
    await run((db) => [0, 1, 2].map((more) => sumTo(db, 300_000 + more) - 45_000_150_000)),
    [0, 300_001, 600_003],
  );
  assert.match(await findingOfRun(), /too many slow statements.*Join/s);
  assert.equal(await run((db) => db.all(rows, 30_000).length + sumTo(db, 300_000)), 45_000_180_000);
  assert.match(await findingOfRun(), /more rows than the node can keep/);
});

test('without a timeoutMs, a query has as long as it needs, on whichever node it is asked', async () => {
  const options = { machines: { bank }, electionTicks: 30, proposalTimeoutMs: 1_500 };
  await using own = await portCluster({ a: options, b: options });
  await using apart = await portCluster({ c: { ...options, worker: true } });
  const [a, b, c] = [own.node('a'), own.node('b'), apart.node('c')];
  for (const node of [a, c]) await node.service(bank).add('a', { retry: true, ...patient });
  await a.setMembers({ b: 'none' }, { partitions: [a.partitionOf('a', bank)], ...patient });
  const stop = new AbortController();
  const { signal } = stop;
  const typed = () =>
    a.partition(a.partitionOf('a', bank), bank).query('sum', endless, { signal } as never);
  const served = [a, b, c].map((node) => () => node.service(bank).sum(endless, { signal }));
  for (const calls of [served, [typed]]) {
    const late = new Promise((resolve) => setTimeout(resolve, 3 * options.proposalTimeoutMs, 'on'));
    const asking = calls.map((call) => call());
    assert.equal(await Promise.race([late, ...asking]), 'on');
  }
  stop.abort();
  await until(isIdle);
});

test('without a timeoutMs, a query that cannot move is given up before it blocks its node', async (t) => {
  limit(t, guardLimits, { blockingMs: 200 });
  limit(t, queryLimits, { recheckMs: 10 });
  const blocked = (advice: RegExp) => ({ code: 'READ_TIMEOUT', message: advice });
  // A join in parentheses cannot be stopped on the event loop.
  const unstoppable = `${numbers} SELECT count(*) FROM (n JOIN accounts ON 1)`;
  let runCount = 0;
  reading = (db) => db.get(unstoppable, endless - ++runCount);
  for (const nodeId of ['a', 'b', 'c'] as const)
    await assert.rejects(on(nodeId).run([]), blocked(/would block.*context\.timeMs/), nodeId);
  // This one returns to the event loop before a reader has seen its endless statement.
  queryLimits.runCountMax = 0;
  reading = (db) => sumTo(db, endless);
  await assert.rejects(on('a').run([]), blocked(/would block.*Join the statements/));
  reading = (db) => {
    for (const endMs = performance.now() + 250; performance.now() < endMs;);
    return totalOf(db);
  };
  await assert.rejects(on('a').run([]), blocked(/JavaScript compute less/));
  assert.equal(typeof (await on('a').run([], patient)), 'number');
  await until(isIdle);
});

test('a query is reported again for as long as it runs', async (t) => {
  limit(t, thresholds as { slowMs: number }, { slowMs: 0 });
  limit(t, queryLimits, { runningMs: 0, reportMs: 0 });
  limit(t, incidentLimits as { periodMs: number }, { periodMs: 0 });
  const stop = new AbortController();
  reading = (db) => sumTo(db, endless);
  const slow = on('a').run([], { signal: stop.signal });
  const beforeCount = events.length;
  await until(() => events.slice(beforeCount).filter(({ fields }) => fields?.isRunning).length > 1);
  stop.abort();
  await assert.rejects(slow, { code: 'ABORTED' });
  await until(isIdle);
});

test('a slow query moves also before the first command, and ends with its node', async (t) => {
  const directory = mkdtempSync(path.join(stateDirectory, 'temporary-'));
  const { TMPDIR = tmpdir() } = process.env;
  t.after(() => Object.assign(process.env, { TMPDIR }));
  const schema = 'CREATE TABLE rates (rate INTEGER); INSERT INTO rates (rowid, rate) VALUES (7, 2)';
  const sql = `${numbers} SELECT sum(i) * rate + rates.rowid AS sum FROM n, rates`;
  const fresh = defineMachine({
    initial: sqlite({ schema }),
    commands: { double: (db) => void db.run('UPDATE rates SET rate = 2 * rate') },
    queries: { sum: (db, count: number) => db.get(sql, count)?.sum },
  });
  // The leader ends the initial state at its next tick, so ticks are as rare as they can be.
  const own = await realNodes(['a'], t);
  await own.open('a', { machines: { fresh }, tickMs: 10_000 });
  const service = own.node('a').service(fresh);
  process.env.TMPDIR = path.join(directory, 'missing');
  assert.equal(await service.sum(3_000, patient), 9_003_007);
  process.env.TMPDIR = directory;
  const slow = assert.rejects(service.sum(endless, patient), { code: 'NODE_CLOSED' });
  await until(() => readdirSync(directory).length === 1);
  assert.equal(await service.sum(3_000, patient), 9_003_007);
  await own[Symbol.asyncDispose]();
  await slow;
  await until(isIdle);
  assert.deepEqual(readdirSync(directory), []);
});

test('slow calls leave one reader to others, and their queue is bounded', async (t) => {
  limit(t, readerLimits, { countMax: 2, waitingCountMax: 1 });
  const stop = new AbortController();
  const calls = [1, 2].map(() => on('a').sum(endless, { signal: stop.signal, ...patient }));
  await until(() => readers.countOf('sum') === 2);
  await assert.rejects(on('a').sum(endless), { code: 'QUEUE_FULL' });
  assert.equal(await on('a').other(3_000, patient), 4_501_500);
  stop.abort();
  await Promise.allSettled(calls);
  await until(() => readers.countOf('sum') === 0);
});

test('once the write-ahead log is long, a slow query waits until the others have ended', async (t) => {
  const file = `partition-${cluster.node('a').partitionOf('a', bank)}.sqlite-wal`;
  const stop = new AbortController();
  t.after(() => stop.abort());
  // A further run of the first call would run the code of the second.
  limit(t, queryLimits, { recheckMs: 600_000 });
  let firstRunCount = 0;
  reading = (db) => [++firstRunCount, sumTo(db, endless)];
  const first = on('a').run([], { signal: stop.signal, ...patient });
  // Its second run is in the state that it keeps.
  await until(() => firstRunCount === 2);
  limit(t, walLimits, { heldBytes: 200_000 });
  for (let count = 0; count < 12; count++) await on('a').add('a');
  assert.ok(statSync(path.join(stateDirectory, file)).size > walLimits.heldBytes);
  t.mock.method(readers, 'isSlow', () => true);
  let runCount = 0;
  const second = run((db) => [++runCount, sumTo(db, 300_000)][1]);
  await until(() => readers.runningCount === 2);
  // A brief query would have been through by now.
  for (let count = 0; count < 20; count++) await on('a').total();
  await new Promise((resolve) => setTimeout(resolve, 300));
  assert.equal(runCount, 1);
  stop.abort();
  await assert.rejects(first);
  assert.equal(await second, 45_000_150_000);
});

test('a slow live query has its answers, and its work ends with its last reader', async () => {
  const answers = on('a').sum.live(3_000);
  assert.deepEqual(await answers.next(), { value: 4_501_500, done: false });
  await answers.return();
  const never = on('b').sum.live(endless, { timeoutMs: 600_000 });
  const next = never.next();
  await until(() => !isIdle());
  await never.return();
  assert.equal((await next).done, true);
  await until(isIdle);
  await assert.rejects(remote().refusing.live(3).next(), { cause: { sum: 6 } });
});

test('a client stays with the node that works on its query, until it gives up', async (t) => {
  limit(t, slowQueryLimits, { beatMs: 10, batchedMs: 10 });
  const service = remote({ timeoutMs: 600_000 });
  // These share a batch, which is too short for one of them.
  const both = await Promise.all([service.sum(400_000), service.total()]);
  assert.equal(both[0], 80_000_200_000);
  assert.deepEqual(await service.refusing.attempt(400_000), {
    refusal: 'NO',
    details: { sum: 80_000_200_000 },
  });
  for (const each of [service, remote({ timeoutMs: 600_000, fetch: (...all) => fetch(...all) })]) {
    const stop = new AbortController();
    const slow = each.other(endless, { signal: stop.signal });
    await until(() => !isIdle());
    stop.abort();
    await assert.rejects(slow, { code: 'ABORTED', mayHaveCommitted: false });
    await until(isIdle);
  }
});

test('the log and explain name a slow query and command, with statement and plan', async (t) => {
  limit(t, thresholds as { slowMs: number }, { slowMs: 0 });
  await on('c').other(3_000, patient);
  await on('a').single(undefined, patient);
  await on('a').work();
  const { findings } = await cluster.node('b').explain();
  for (const [cause, field, name] of [
    ['slow-query', 'query', 'single'],
    ['slow-command', 'command', 'work'],
  ] as const) {
    const finding = findings.find((each) => each.summary.includes(` ${name} of bank`));
    assert.equal(finding?.cause, cause);
    assert.match(finding.evidence.join('\n'), /statement: WITH RECURSIVE .*\nthe plan: .*SCAN n/);
    const event = events.find((each) => each.name === cause && each.fields?.[field] === name);
    assert.match(String(event?.fields?.plan), /SCAN n/);
  }
  const threadedFindings = (await threaded.node('c').explain()).findings;
  assert.ok(threadedFindings.some(({ summary }) => summary.includes('query other of bank')));
});

test('of the statements of a query, the slowest is named, wherever it stands', async (t) => {
  limit(t, thresholds as { slowMs: number }, { slowMs: 0 });
  let slowest: string | undefined;
  const select = Reflect.get(Session.prototype, 'select');
  async function timedSelect(this: Session, ...given: Parameters<typeof select>) {
    const fetched = await select.apply(this, given);
    return given[0].sql === slowest ? { ...fetched, elapsedMs: 3_600_000 } : fetched;
  }
  t.mock.method(Session.prototype, 'select', timedSelect);
  const positions = [0, 1, 2];
  for (const position of positions) {
    // New statements each time, since one that is known to be quick would not go to the reader.
    const statements = positions.map((at) => `${numbers} SELECT sum(i), ${position}, ${at} FROM n`);
    slowest = statements[position];
    await run((db) => statements.map((sql) => db.get(sql, 100_000)));
    assert.equal((await findingOfRun()).match(/slowest statement: (.*)/)?.[1], slowest);
  }
});

test('a query that is under way in a split is answered by the new partitions', async () => {
  const node = threaded.node('c');
  const total = await on('c').total();
  const stop = new AbortController();
  const slow = on('c').sum(endless, { signal: stop.signal, ...patient });
  await until(() => !isIdle());
  await node.splitPartition(bank);
  const parts = await on('c').parts(undefined, patient);
  assert.deepEqual(
    parts.toSorted((one, other) => one - other),
    [4_501_500, 4_501_500 + total],
  );
  stop.abort();
  await assert.rejects(slow, { code: 'ABORTED' });
});

test('a node closes although a query is endless, and its caller learns that', async () => {
  const own = await portCluster({ a: { machines: { bank } } });
  const service = own.node('a').service(bank);
  await service.add('a');
  const slow = assert.rejects(service.sum(endless, patient), { code: 'NODE_CLOSED' });
  await until(() => !isIdle());
  await own[Symbol.asyncDispose]();
  await slow;
  await until(isIdle);
});

test('without a process, a slow query runs on the event loop until its time is over', async (t) => {
  await readers.endIdle();
  const { execPath } = process;
  t.after(() => Object.assign(process, { execPath }));
  for (const program of ['/usr/bin/false', path.join(stateDirectory, 'no-such-program')]) {
    process.execPath = program;
    assert.equal(await on('a').sum(300_000, patient), 45_000_150_000);
  }
  await assert.rejects(on('a').sum(endless, { timeoutMs: 200 }), { code: 'READ_TIMEOUT' });
});
