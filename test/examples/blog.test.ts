// A working day of the blog example, on three processes, with 200,000 articles and visitors all the
// while: a forgotten index, three edits in place, a killed leader during a migration, and a wrong
// DELETE that is undone. The migrations in test/fixtures/blog-migrations are drizzle-kit's.
// Slow: it restarts three processes three times, and migrates their tables.

import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import path from 'node:path';
import { test } from 'node:test';
import {
  addLikes,
  type Blog,
  beginVisits,
  blogIn,
  type NodeId,
  nodeIds,
  untilSwitched,
  type Visits,
  versionsOf,
} from '../support/blog.ts';
import { inDirectory } from '../support/pages.ts';
import { freePorts } from '../support/ports.ts';
import { isReady } from '../support/ready.ts';
import { stepsOf } from '../support/steps.ts';
import { until } from '../support/until.ts';

const authorCount = 100;
const articleCount = 200_000;
/** The first articles have a tag. */
const taggedCount = 5_000;

interface Status {
  readonly partitions: readonly { readonly machine?: string; readonly leader?: NodeId }[];
  readonly backup?: { readonly newestCutMs?: number };
}

async function jsonAt<Json>(url: string, init?: RequestInit): Promise<Json> {
  const answer = await fetch(url, init);
  assert.ok(answer.ok, `${url}: ${answer.status}`);
  return (await answer.json()) as Json;
}

function sql(blog: Blog, ...words: string[]): Promise<string> {
  return blog.kommander('sql', 'blog', ...words, '--url', blog.operators.a);
}

async function fill(blog: Blog): Promise<void> {
  const ids = (count: number): number[] => Array.from({ length: count }, (_, at) => at + 1);
  const tables = {
    authors: ['id,name', ...ids(authorCount).map((id) => `${id},Author ${id}`)],
    articles: [
      'id,author_id,slug,title,body,published_at',
      ...ids(articleCount).map(
        (id) => `${id},${1 + (id % authorCount)},a-${id},A ${id},Text,${id}`,
      ),
    ],
    tags: ['article_id,name', ...ids(taggedCount).map((id) => `${id},old`)],
  };
  for (const [table, lines] of Object.entries(tables)) {
    await writeFile(path.join(blog.directory, `${table}.csv`), lines.join('\n'));
    await sql(blog, '--import', `${table}.csv`, '--table', table);
  }
}

async function assertAuthors(url: string): Promise<void> {
  const authors = await jsonAt<{ name: string; articleCount: number }[]>(`${url}/authors`);
  assert.deepEqual(
    authors.filter(({ name }) => name !== 'Visitor').map((each) => each.articleCount),
    Array(authorCount).fill(articleCount / authorCount),
  );
}

async function meetSlowQuery(blog: Blog, visits: Visits): Promise<void> {
  let isAnswered = false;
  const asking = assertAuthors(blog.visitors.a).finally(() => {
    isAnswered = true;
  });
  // The node that runs the query serves other visitors before it has the answer.
  for (let id = 1; id <= 5; id++) await jsonAt(`${blog.visitors.a}/articles/a-${id}`);
  assert.equal(isAnswered, false);
  await Promise.all([asking, visits.more(4)]);
  const { findings } = await jsonAt<{ findings: unknown }>(`${blog.operators.b}/v1/explain`);
  assert.match(JSON.stringify(findings), /authors.*SCAN articles/);
}

/** Adds a migration as drizzle-kit does, freezes, and restarts the nodes one by one. */
async function deploy(blog: Blog, visits: Visits, tag: string): Promise<void> {
  await blog.addMigration(tag);
  assert.match(await blog.kommander('freeze', 'blog.ts'), /^blog is frozen as build \w+\n$/);
  for (const nodeId of nodeIds) {
    await visits.more(2);
    await blog.stop(nodeId, 'SIGTERM');
    await blog.start(nodeId);
  }
}

async function addIndex(blog: Blog, visits: Visits): Promise<void> {
  await blog.edit('tables.ts', 'import { integer,', 'import { index, integer,');
  const index = "(table) => [index('articles_by_author').on(table.authorId)]";
  await blog.edit('tables.ts', '}).notNull(),\n})', `}).notNull(),\n}, ${index})`);
  await deploy(blog, visits, '0001_index');
  await untilSwitched(blog, 2);
  const plan = await sql(blog, 'EXPLAIN QUERY PLAN SELECT id FROM articles WHERE author_id = 1');
  assert.match(plan, /articles_by_author/);
  await assertAuthors(blog.visitors.b);
}

async function deployLikes(blog: Blog, visits: Visits): Promise<void> {
  await addLikes(blog);
  await deploy(blog, visits, '0002_likes');
  await untilSwitched(blog, 3);
  await blog.kommander('call', 'blog', 'like', '"a-6"', '--url', blog.operators.c);
  assert.partialDeepStrictEqual(await jsonAt(`${blog.visitors.a}/articles/a-6`), { likes: 1 });
}

/** SQLite cannot add NOT NULL to a column, so this migration rebuilds the table. */
async function requireBody(blog: Blog, visits: Visits): Promise<void> {
  await blog.edit('tables.ts', "body: text('body'),", "body: text('body').notNull(),");
  await deploy(blog, visits, '0003_body');
  let leader: NodeId | undefined;
  await until(async () => {
    const { partitions } = await jsonAt<Status>(`${blog.operators.a}/v1/status`);
    leader = partitions.find(({ machine }) => machine === 'blog')?.leader;
    const running = (await versionsOf(blog))?.progress?.running ?? [];
    return running.some(({ node, stage }) => node === leader && stage === 'switch');
  }, 20);
  await blog.stop(leader as NodeId, 'SIGKILL');
  await visits.more(4);
  await blog.start(leader as NodeId);
  await untilSwitched(blog, 4);
  assert.match(await sql(blog), /`body` text NOT NULL/);
}

async function undoDelete(blog: Blog): Promise<void> {
  const sinceMs = Date.now();
  await until(async () => {
    const { backup } = await jsonAt<Status>(`${blog.operators.a}/v1/status`);
    return (backup?.newestCutMs ?? 0) > sinceMs;
  }, 200);
  const before = new Date().toISOString();
  const wrong = 'articles WHERE author_id = 7';
  await sql(blog, `DELETE FROM ${wrong}`, '--write', '--confirm', `${articleCount / authorCount}`);
  assert.equal((await fetch(`${blog.visitors.b}/articles/a-6`)).status, 404);

  const copy = ['--data', 'then'];
  await blog.kommander('restore', '--from', 'backups', '--at', before, ...copy, '--read-only');
  const then = `127.0.0.1:${(await freePorts(1))[0]}`;
  blog.background(['serve', 'blog.ts', ...copy, '--http', then]);
  await until(() => isReady(`http://${then}`), 100);
  // The tags of these articles were deleted with them.
  for (const [table, rows] of Object.entries({ articles: wrong, tags: 'tags' })) {
    const exporting = [`SELECT * FROM ${rows}`, '--format', 'csv', '--url', then];
    const csv = await blog.kommander('sql', 'blog', ...exporting);
    await writeFile(path.join(blog.directory, 'lost.csv'), csv);
    await sql(blog, '--import', 'lost.csv', '--table', table, '--skip-existing');
  }
  const back = { id: 6, slug: 'a-6', likes: 1, tags: ['old'] };
  assert.partialDeepStrictEqual(await jsonAt(`${blog.visitors.b}/articles/a-6`), back);
}

async function assertWhole(blog: Blog, { slugs }: Visits): Promise<void> {
  const select = async (statement: string): Promise<Record<string, unknown>[]> =>
    (await sql(blog, statement, '--format', 'jsonl'))
      .trimEnd()
      .split('\n')
      .map((line) => JSON.parse(line) as Record<string, unknown>);
  const counts = await select(
    `SELECT count(*) AS articles, sum(published_at) AS sum, (SELECT count(*) FROM tags) AS tags
      FROM articles WHERE id <= ${articleCount}`,
  );
  const sum = (articleCount * (articleCount + 1)) / 2;
  assert.deepEqual(counts, [{ articles: articleCount, sum, tags: taggedCount + slugs.length }]);
  const published = await select(`SELECT slug FROM articles WHERE id > ${articleCount}`);
  assert.deepEqual(published.map(({ slug }) => String(slug)).sort(), slugs.toSorted());
  await blog.kommander('verify', '--url', blog.operators.a);
  assert.doesNotMatch(blog.log(), /replica-stopped|replica-in-doubt|replicas-differ/);
}

const limit = { timeout: 900_000 };

test('the blog loses and doubles nothing through a working day', limit, async (t) => {
  const step = stepsOf(t);
  await inDirectory(async (directory) => {
    await using blog = await blogIn(directory);
    await blog.kommander('freeze', 'blog.ts', '--check');
    await Promise.all(nodeIds.map((nodeId) => blog.start(nodeId)));
    await step('its articles are imported', () => fill(blog));
    const visits = beginVisits(blog, 2);
    try {
      await step('a slow query delays nobody else', () => meetSlowQuery(blog, visits));
      await step('an edit adds the index', () => addIndex(blog, visits));
      await step('an edit adds a column and a command', () => deployLikes(blog, visits));
      await step('an edit rebuilds a table, and its leader is killed', () =>
        requireBody(blog, visits),
      );
      await step('a wrong DELETE is undone', () => undoDelete(blog));
    } finally {
      await visits.end();
    }
    await assertWhole(blog, visits);
  });
});
