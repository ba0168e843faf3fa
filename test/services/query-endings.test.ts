// How a query ends without an answer: by a refusal, by a bug, or because it may run only briefly.
// And how the node names work that holds it. Time is virtual.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { drizzle } from 'drizzle-orm/durable-sqlite';
import { integer, sqliteTable } from 'drizzle-orm/sqlite-core';
import { thresholds } from '../../src/base/thresholds.ts';
import { defineMachine, type KommanderError, type ObservedEvent, query } from '../../src/index.ts';
import { incidentLimits } from '../../src/node/api/diagnosis/incidents.ts';
import type { Clock } from '../../src/ports/clock.ts';
import { type Database, drizzleClient, sqlite } from '../../src/sqlite/index.ts';
import { nodeCluster } from '../support/node-cluster.ts';

function nameOfTheAuthor(post: { author?: { name: string } }): string {
  return (post.author as { name: string }).name;
}

/** Moves the clock of the nodes, as work on the event loop would. */
let hold: (ms: number) => void = () => {};

const notes = sqliteTable('notes', { id: integer('id').primaryKey() });
const orm = (db: Database) => drizzle(drizzleClient(db) as never);
const many = Array.from({ length: incidentLimits.namesMax + 1 }, (_, at) => `slow${at}`);

const blog = defineMachine({
  initial: () => ({ isOpen: false }),
  commands: {
    open: (state) => void Object.assign(state, { isOpen: true }),
    think: (_, ms: number) => hold(ms),
    later: (_, __: void, { setTimer }) => {
      setTimer('first', { afterMs: 10 }, 'think', 700);
      setTimer('second', { afterMs: 10 }, 'open');
    },
  },
  queries: {
    post: query({}, ({ isOpen }, _: void, { refuse }) =>
      isOpen ? 'text' : refuse('CLOSED', { until: new Date(5) }),
    ),
    feed: () => nameOfTheAuthor({}),
    inPackage: () => {
      const error = new TypeError('no such column');
      error.stack = `${error}\n    at Array.map (<anonymous>)\n    at all (/app/node_modules/orm/db.js:1:2)\n    at feed (/app/blog.ts:3:4)`;
      throw error;
    },
    missing: () => {
      throw new Error('no such post');
    },
    ponder: (_, ms: number) => hold(ms),
    spin: (_, isEndless: boolean) => {
      while (isEndless);
      return 'done';
    },
    ...(Object.fromEntries(many.map((name) => [name, () => hold(thresholds.slowMs)])) as object),
  },
});
const site = defineMachine({
  initial: sqlite({ schema: 'CREATE TABLE notes (id INTEGER PRIMARY KEY)' }),
  commands: { add: (db) => ({ note: orm(db).insert(notes).values({}).returning() }) },
  queries: { all: (db) => orm(db).select().from(notes) },
});

/** Node b has no replica of the blog. */
async function opened() {
  const events: ObservedEvent[] = [];
  let heldMs = 0;
  hold = (ms) => {
    heldMs += ms;
  };
  const logger = (event: ObservedEvent): void => void events.push(event);
  const cluster = nodeCluster({ nodes: 2, settings: { machines: { blog, site }, logger } });
  await cluster.openAll();
  const clock = cluster.seat('a').clock as Clock;
  const monotonicMs = clock.monotonicMs.bind(clock);
  // Only the work itself sees the time pass, so that no timer is late.
  clock.monotonicMs = () => {
    const nowMs = monotonicMs() + heldMs;
    heldMs = 0;
    return nowMs;
  };
  const [a, b] = [cluster.node('a'), cluster.node('b')];
  await cluster.drive(a.service(blog).think(0));
  await cluster.drive(a.setMembers({ b: 'none' }, { partitions: [a.partitionOf('', blog)] }));
  const findings = async (cause: string) =>
    (await cluster.drive(b.explain())).findings.filter((each) => each.cause === cause);
  const logged = (name: string) => events.filter((each) => each.name === name);
  return {
    cluster,
    a,
    b,
    findings,
    logged,
    [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose](),
  };
}

test('a query refuses as a command does, on any node (slow)', async () => {
  await using nodes = await opened();
  const { cluster, a, b, logged } = nodes;
  for (const node of [a, b]) {
    const { post } = node.service(blog);
    const attempt = await cluster.drive(post.attempt());
    assert.deepEqual(attempt, { refusal: 'CLOSED', details: { until: new Date(5) } });
    if (attempt.refusal !== undefined) attempt.details.until satisfies Date;
    await assert.rejects(cluster.drive(post() satisfies Promise<string>), {
      code: 'COMMAND_REFUSED',
      details: { refusal: 'CLOSED', query: 'post' },
    });
  }
  await cluster.drive(b.service(blog).open());
  const attempt = await cluster.drive(b.service(blog).post.attempt());
  assert.deepEqual([attempt, logged('query-bug')], [{ refusal: undefined, result: 'text' }, []]);
});

test('a bug that a package has thrown is placed in the code that has called it (slow)', async () => {
  await using nodes = await opened();
  await nodes.cluster.driveFailure(nodes.a.service(blog).inPackage());
  const [finding] = await nodes.findings('query-bug');
  assert.equal(finding?.evidence[0], 'TypeError: no such column, at feed (/app/blog.ts:3:4)');
});

test('the bug of a query has a name, a stack and a count, and a plain error is none', async () => {
  await using nodes = await opened();
  const { cluster, a, b, findings, logged } = nodes;
  const errorOf = (call: Promise<unknown>) => cluster.driveFailure(call) as Promise<KommanderError>;
  const own = await errorOf(a.service(blog).feed());
  assert.match(String((own.cause as Error).stack), /nameOfTheAuthor/);
  for (const { code, details } of [own, await errorOf(b.service(blog).feed())])
    assert.deepEqual([code, details.query, details.bug], ['REQUEST_REFUSED', 'feed', 'query']);
  const plain = await errorOf(b.service(blog).missing());
  assert.deepEqual(plain.details, { reason: 'no such post', query: 'missing' });

  const [event, second] = logged('query-bug');
  assert.deepEqual(
    [event?.fields?.query, event?.fields?.machine, second],
    ['feed', 'blog', undefined],
  );
  assert.match(String(event?.fields?.stack), /nameOfTheAuthor/);
  const [finding, other] = await findings('query-bug');
  assert.deepEqual([finding?.summary, other], ['the query feed of blog threw an error', undefined]);
  assert.match(finding?.evidence.join('\n') ?? '', /^TypeError.*nameOfTheAuthor.*\n2 times on a/);
  const { points = [] } = b.metrics().find(({ name }) => name === 'kommander.service.calls') ?? {};
  assert.deepEqual(
    points
      .filter(({ value }) => value > 0)
      .map(({ attributes }) => Object.values(attributes).slice(1)),
    [
      ['blog', 'feed', 'bug'],
      ['blog', 'missing', 'refused'],
    ],
  );
});

test('a statement of Drizzle that was returned but never run is named as such', async () => {
  await using nodes = await opened();
  const { add, all } = nodes.a.service(site);
  for (const call of [add, all]) {
    const error = await nodes.cluster.driveFailure(call());
    assert.match(error.message, /a statement that was never run.*\.all\(\)/);
    assert.doesNotMatch(error.message, /took effect|resultCodec/);
  }
});

test('a command, timer or query that holds the node is a finding, for a while (slow)', async (t) => {
  await using nodes = await opened();
  const { cluster, a, findings, logged } = nodes;
  const { think, ponder, later } = a.service(blog);
  await cluster.drive(think(thresholds.slowMs - 1));
  assert.deepEqual(await findings('slow-command'), []);
  await cluster.drive(ponder(thresholds.slowMs));
  await cluster.drive(later());
  await cluster.run(1_000);
  const told = [...(await findings('slow-command')), ...(await findings('slow-query'))];
  assert.deepEqual(
    told.map(({ severity, summary }) => [severity, summary.split(',')[0]]),
    [
      ['warning', 'the command think of blog took 700 ms'],
      ['info', 'the query ponder of blog held its node for 250 ms'],
    ],
  );
  assert.equal(logged('slow-command')[0]?.fields?.heldMs, 700);
  assert.match(`${told[1]?.nextStep}`, /unguarded: true/);
  assert.match(logged('slow-query')[0]?.fields?.advice as string, /unguarded: true/);
  const slow = a.service(blog) as object as Record<string, () => Promise<void>>;
  for (const name of many) await cluster.drive((slow[name] as () => Promise<void>)());
  assert.equal((await findings('slow-query')).length, incidentLimits.namesMax);
  const { slowToldMs } = thresholds;
  t.after(() => Object.assign(thresholds, { slowToldMs }));
  Object.assign(thresholds, { slowToldMs: 1_000 });
  await cluster.run(1_000);
  assert.deepEqual(await findings('slow-query'), []);
});

test('a brief attempt ends a query that computes without end, and then its like (slow)', async () => {
  await using nodes = await opened();
  const { spin, post } = nodes.b.service(blog);
  const brief = { _work: { isBrief: true } } as object;
  const stopped = { code: 'READ_TIMEOUT', message: /spin holds a node/ };
  await assert.rejects(nodes.cluster.drive(spin(true, brief)), stopped);
  await assert.rejects(nodes.cluster.drive(spin(false, brief)), stopped);
  assert.equal(await nodes.cluster.drive(spin(false)), 'done');
  assert.equal((await nodes.cluster.drive(post.attempt(undefined, brief))).refusal, 'CLOSED');
});
