// One of the three processes of `benchmarks/application.ts`. Its node has the default options, and
// two services in SQLite: articles of 1 KB, and a counter.

import { setTimeout as pause } from 'node:timers/promises';
import { defineMachine, type KommanderNode, openNode } from 'kommander';
import { type Database, sqlite } from 'kommander/sqlite';
import { answerParent } from './answering.ts';
import { fillSql, indexSql, portionRows, tablesSql } from './application-tables.ts';
import { type Latencies, noLatencies, noteLatency } from './latencies.ts';
import type { NodeSettings } from './side-process.ts';

/** The calls that the other callers of a node make all the time. */
export type Load = 'write' | 'read' | 'other service';

export interface Calls {
  readonly latencies: Latencies;
  readonly longestMs: number;
  readonly failedCount: number;
}

type Exchange<Request, Reply = void> = { readonly request: Request; readonly reply: Reply };

export interface ApplicationRequests {
  readonly open: Exchange<NodeSettings & { readonly version: number }>;
  readonly close: Exchange<undefined>;
  readonly fill: Exchange<number>;
  /** Runs the slow query once. The reply is its time in milliseconds. */
  readonly report: Exchange<number, number>;
  readonly beginLoad: Exchange<{ rowCount: number; slowCallerCount: number; tagCount: number }>;
  readonly endLoad: Exchange<undefined, Record<Load | 'slow', Calls>>;
  /** The sum of the terms of all partitions, which grows with every election. */
  readonly terms: Exchange<undefined, number>;
  /** Resolves when this node's replica answers in the version. */
  readonly untilVersion: Exchange<number>;
}

function versionOf(version: number, schema: string) {
  return {
    version,
    initial: sqlite({ schema }),
    commands: {
      fill: (db: Database, from: number) => void db.run(fillSql, from),
      like: (db: Database, id: number) =>
        void db.run('UPDATE articles SET likes = likes + 1 WHERE id = ?', id),
    },
    queries: {
      title: (db: Database, id: number) => db.get('SELECT title FROM articles WHERE id = ?', id),
      // No index has the tag, so each of them costs a scan of the table.
      report: (db: Database, tagCount: number) =>
        db.all(
          `SELECT (SELECT count(*) FROM articles WHERE tag = tags.id) AS count
            FROM articles tags WHERE id <= ?`,
          tagCount,
        ),
      version: () => version,
    },
  };
}

const first = defineMachine(versionOf(1, tablesSql));
const indexed = `${tablesSql}; ${indexSql}`;
const second = defineMachine({ ...versionOf(2, indexed), previous: first, migrate: indexSql });
const third = defineMachine({ ...versionOf(3, indexed), previous: second });
const counter = defineMachine({
  initial: sqlite({ schema: 'CREATE TABLE counts (id INTEGER PRIMARY KEY, count INTEGER)' }),
  commands: {
    add: (db) =>
      void db.run('INSERT INTO counts VALUES (1, 1) ON CONFLICT DO UPDATE SET count = count + 1'),
  },
});

const patient = { timeoutMs: 600_000 };
/** Each caller of the ordinary load waits so long between its calls. */
const thinkMs = 20;

let node: KommanderNode;
let articles: typeof first = first;
let endLoad: () => Promise<Record<Load | 'slow', Calls>>;

answerParent<ApplicationRequests>({
  async open({ version, ...settings }) {
    articles = [first, second, third][version - 1] ?? first;
    node = await openNode({ ...settings, machines: { articles, counter }, logger() {} });
    await node.service(counter).add(undefined, patient);
  },
  close: () => node.close(),
  async fill(rowCount) {
    for (let from = 1; from <= rowCount; from += portionRows)
      await node.service(articles).fill(from, patient);
  },
  async report(tagCount) {
    const startMs = performance.now();
    await node.service(articles).report(tagCount, patient);
    return performance.now() - startMs;
  },
  beginLoad({ rowCount, slowCallerCount, tagCount }) {
    const ending = new AbortController();
    const { signal } = ending;
    const service = node.service(articles);
    const anyId = (): number => 1 + Math.floor(Math.random() * rowCount);
    const loads = Promise.all([
      keepCalling(1, signal, () => service.like(anyId(), patient)),
      keepCalling(1, signal, () => service.title(anyId(), patient)),
      keepCalling(1, signal, () => node.service(counter).add(undefined, patient)),
      keepCalling(slowCallerCount, signal, () => service.report(tagCount, { ...patient, signal })),
    ]);
    endLoad = async () => {
      ending.abort();
      const [write, read, other, slow] = await loads;
      return { write, read, 'other service': other, slow };
    };
  },
  endLoad: () => endLoad(),
  terms: () => node.status().partitions.reduce((sum, { term }) => sum + term, 0),
  async untilVersion(version) {
    while ((await node.service(articles).version(undefined, patient)) < version) await pause(100);
  },
});

async function keepCalling(
  callerCount: number,
  signal: AbortSignal,
  call: () => Promise<unknown>,
): Promise<Calls> {
  const calls = { latencies: noLatencies(), longestMs: 0, failedCount: 0 };
  async function caller(): Promise<void> {
    // The pause counts too, as far as it is late: a blocked event loop delays a visitor as well.
    for (let dueMs = performance.now(); !signal.aborted; await pause(thinkMs)) {
      try {
        await call();
        const tookMs = performance.now() - dueMs;
        noteLatency(calls.latencies, tookMs);
        calls.longestMs = Math.max(calls.longestMs, tookMs);
      } catch {
        if (!signal.aborted) calls.failedCount += 1;
      }
      dueMs = performance.now() + thinkMs;
    }
  }
  await Promise.all(Array.from({ length: callerCount }, caller));
  return calls;
}
