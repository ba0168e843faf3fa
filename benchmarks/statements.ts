// What does a statement cost in a service, beside plain `node:sqlite`? The CPU time of a query of
// 20 rows, and of a command that compares 50,000 rows with the present time. Each side has one node
// in this process. The sides take turns, and the median of the rounds' ratios counts.
//
//   npm run bench -- statements [--repeat 9] [--compare COMMIT|PACKAGE.tgz]

import { join, resolve } from 'node:path';
import process from 'node:process';
import { DatabaseSync } from 'node:sqlite';
import { parseArgs } from 'node:util';
import { must } from '../src/base/assert.ts';
import type * as Kommander from '../src/index.ts';
import type * as Sqlite from '../src/sqlite/index.ts';
import { numberOf, reportUsage } from './support/arguments.ts';
import { libraryOfRelease } from './support/other-release.ts';
import { importFrom } from './support/side-process.ts';
import { median, rounded } from './support/statistics.ts';
import { withStoreRoot } from './support/store-root.ts';

const { values } = parseArgs({
  options: { repeat: { type: 'string', default: '9' }, compare: { type: 'string' } },
});

const schema = `CREATE TABLE sessions (
  id INTEGER PRIMARY KEY, user TEXT, address TEXT, visits INTEGER, expires_at TEXT)`;
const fill = `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 50000)
  INSERT INTO sessions SELECT i, 'user-' || i, '192.0.2.1', i % 7, '2999-01-01 00:00:00' FROM n`;
const select = 'SELECT * FROM sessions WHERE id > ? ORDER BY id LIMIT 20';
const expire = "DELETE FROM sessions WHERE expires_at < datetime('now')";

const callCounts = { '20 rows': 2_000, "datetime('now')": 20 };
type Case = keyof typeof callCounts;
type Side = Record<Case, (at: number) => unknown>;

async function main(root: string): Promise<void> {
  const roundCount = numberOf('repeat', values.repeat, { min: 1, max: 1_000 });
  await using stack = new AsyncDisposableStack();
  const ours = await openService(
    stack,
    resolve(import.meta.dirname, '../dist'),
    join(root, 'ours'),
  );
  const others = new Map([['plain SQLite', openPlain(stack)]]);
  if (values.compare !== undefined) {
    const library = libraryOfRelease(values.compare, join(root, 'release'));
    others.set(values.compare, await openService(stack, library, join(root, 'theirs')));
  }
  for (const name of Object.keys(callCounts) as Case[]) {
    for (const [otherName, other] of others) {
      const rounds: Record<'ours' | 'theirs', number>[] = [];
      // The first round only warms up.
      for (let round = 0; round <= roundCount; round++)
        rounds.push({ ours: await microsOf(ours, name), theirs: await microsOf(other, name) });
      rounds.shift();
      const micros = rounded(median(rounds.map((each) => each.ours)));
      const ratio = rounded(median(rounds.map((each) => each.ours / each.theirs)));
      console.log(`${name}: ${micros} µs, ${ratio} × ${otherName}`);
    }
  }
}

/** The CPU time of one call, in a round of sequential calls. */
async function microsOf(side: Side, name: Case): Promise<number> {
  const usage = process.cpuUsage();
  for (let at = 0; at < callCounts[name]; at++) await side[name](at);
  const { user, system } = process.cpuUsage(usage);
  return (user + system) / callCounts[name];
}

async function openService(
  stack: AsyncDisposableStack,
  library: string,
  data: string,
): Promise<Side> {
  const { defineMachine, openNode } = await importFrom<typeof Kommander>(library, 'index.js');
  const { sqlite } = await importFrom<typeof Sqlite>(library, 'sqlite/index.js');
  const sessions = defineMachine({
    initial: sqlite({ schema }),
    commands: { fill: (db) => void db.run(fill), expire: (db) => void db.run(expire) },
    queries: { page: (db, after: number) => db.all(select, after) },
  });
  const node = stack.use(await openNode({ data, machines: { sessions }, logger() {} }));
  const service = node.service(sessions);
  await service.fill();
  must((await service.page(0))[19], 'a page has 20 rows');
  return { '20 rows': (at) => service.page(at), "datetime('now')": () => service.expire() };
}

function openPlain(stack: AsyncDisposableStack): Side {
  const database = stack.use(new DatabaseSync(':memory:'));
  database.exec(`${schema}; ${fill}`);
  const [selecting, expiring] = [database.prepare(select), database.prepare(expire)];
  return { '20 rows': (at) => selecting.all(at), "datetime('now')": () => expiring.run() };
}

await withStoreRoot('statements', main).catch(reportUsage);
