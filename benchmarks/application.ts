// What do a slow query and a deployment cost the other callers? Three processes with the default
// options keep articles in SQLite, and a counter as a second service. Callers write, read by the
// primary key, and count, 50 times a second each. Meanwhile ten callers repeat a query of five
// seconds; then a version adds an index; then a version has no migration.
//
//   npm run bench -- application [GB, default 1] [seconds of slow queries, default 30]

import { cpSync, globSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';
import { DatabaseSync } from 'node:sqlite';
import { setTimeout as sleep } from 'node:timers/promises';
import { must } from '../src/base/assert.ts';
import type { ApplicationRequests } from './support/application-node.ts';
import { indexSql, portionRows } from './support/application-tables.ts';
import { freeEndpoints, NodeProcess } from './support/cluster-processes.ts';
import { mergeLatencies, quantileMs } from './support/latencies.ts';
import { sum } from './support/statistics.ts';
import { withStoreRoot } from './support/store-root.ts';

type Node = NodeProcess<ApplicationRequests>;

const [size = '1', seconds = '30'] = process.argv.slice(2);
const rowCount = Math.ceil((Number(size) * 1e9) / 1_024 / portionRows) * portionRows;
if (!(rowCount >= portionRows && rowCount <= 2e7))
  throw new Error(`${size} is no size from 0.002 to 20`);
if (!(Number(seconds) >= 1)) throw new Error(`${seconds} is no number of seconds`);

const nodeIds = ['a', 'b', 'c'];
const slowCallerCounts = [4, 3, 3];
const slowQueryMs = 5_000;
const entry = join(import.meta.dirname, 'support/application-node.ts');

await withStoreRoot('application', async (root) => {
  const endpoints = await freeEndpoints(nodeIds.length);
  const members = Object.fromEntries(nodeIds.map((id, at) => [id, endpoints[at] ?? '']));
  const nodes = nodeIds.map(
    (nodeId): Node =>
      Object.assign(new NodeProcess<ApplicationRequests>(nodeId, false, entry), {
        answerMsMax: 1_800_000,
      }),
  );
  const [first, last] = [must(nodes[0], 'there are three'), must(nodes[2], 'there are three')];
  const open = (node: Node, version: number): Promise<void> => {
    const { nodeId } = node;
    const listen = members[nodeId] ?? '';
    return node.ask('open', { nodeId, listen, members, data: join(root, nodeId), version });
  };

  /** The restarts are not measured, but all that follows the stop of the last node is. */
  async function deploy(title: string, version: number): Promise<void> {
    const others = nodes.slice(0, -1);
    for (const node of nodes) {
      await node.ask('close');
      if (node !== last) await open(node, version);
    }
    await sleep(2_000);
    await measure(title, others, {}, async () => {
      await open(last, version);
      await Promise.all(nodes.map((node) => node.ask('untilVersion', version)));
      await sleep(2_000);
    });
  }

  try {
    await Promise.all(nodes.map((node) => open(node, 1)));
    await first.ask('fill', rowCount);
    print(`${rowCount.toLocaleString('en')} articles of 1 KB`);
    await measure('nothing else', nodes, {}, () => sleep(10_000));

    const [oneMs, threeMs] = [await first.ask('report', 1), await first.ask('report', 3)];
    const tagCount = Math.ceil(slowQueryMs / Math.max(threeMs / 3, (threeMs - oneMs) / 2));
    const aloneMs = await first.ask('report', tagCount);
    const title = `ten callers of a query that takes ${secondsText(aloneMs)} alone`;
    await measure(title, nodes, { tagCount }, () => sleep(Number(seconds) * 1_000));

    await first.ask('close');
    const statementMs = timeIndex(join(root, first.nodeId, 'state'), join(root, 'plain'));
    await open(first, 1);
    await deploy(`a version with an index that takes ${secondsText(statementMs)} alone`, 2);
    await deploy('a version without a migration', 3);
  } finally {
    await Promise.all(nodes.map((node) => node.kill()));
  }
});

/** Runs the ordinary load, and with `tagCount` the slow queries, until `work` ends. */
async function measure(
  title: string,
  nodes: readonly Node[],
  { tagCount = 0 }: { readonly tagCount?: number },
  work: () => Promise<unknown>,
): Promise<void> {
  const terms = (): Promise<number> => must(nodes[0], 'there are some').ask('terms');
  const [termsBefore, startMs] = [await terms(), performance.now()];
  for (const [at, node] of nodes.entries()) {
    const slowCallerCount = tagCount === 0 ? 0 : (slowCallerCounts[at] ?? 0);
    await node.ask('beginLoad', { rowCount, slowCallerCount, tagCount });
  }
  await work();
  const reports = await Promise.all(nodes.map((node) => node.ask('endLoad')));
  const tookMs = performance.now() - startMs;
  print(`\n${title}: ${secondsText(tookMs)}, ${(await terms()) - termsBefore} changes of leader`);
  for (const load of ['write', 'read', 'other service', 'slow'] as const) {
    if (load === 'slow' && tagCount === 0) continue;
    const own = reports.map((report) => report[load]);
    const latencies = mergeLatencies(own.map((each) => each.latencies));
    const figures = [
      `${sum(latencies)} answered`,
      `${sum(own.map(({ failedCount }) => failedCount))} failed`,
      `p50 ${quantileMs(latencies, 0.5).toFixed(0)} ms`,
      `p99 ${quantileMs(latencies, 0.99).toFixed(0)} ms`,
      `longest ${Math.max(...own.map(({ longestMs }) => longestMs)).toFixed(0)} ms`,
    ];
    print(`  ${load.padEnd(14)}${figures.join(', ')}`);
  }
}

/** The milliseconds that the statement takes on a copy of a replica's file, without Kommander. */
function timeIndex(stateDirectory: string, scratch: string): number {
  cpSync(stateDirectory, scratch, { recursive: true });
  try {
    for (const file of globSync(join(scratch, '*.sqlite'))) {
      using database = new DatabaseSync(file);
      if (!database.prepare("SELECT 1 FROM sqlite_schema WHERE name = 'articles'").get()) continue;
      // Otherwise the statement's sync would also wait for the copy.
      database.exec('PRAGMA synchronous = OFF');
      const startMs = performance.now();
      database.exec(indexSql);
      return performance.now() - startMs;
    }
    throw new Error('no database has the articles');
  } finally {
    rmSync(scratch, { recursive: true });
  }
}

function secondsText(ms: number): string {
  return `${(ms / 1_000).toFixed(1)} s`;
}

function print(line: string): void {
  process.stdout.write(`${line}\n`);
}
