// The blog example goes back and forth between two builds, on three processes with visitors all
// the while. An image is a copy of the project, as a checkout of that commit would be.
// Slow: it restarts three processes five times.

import assert from 'node:assert/strict';
import { cp, rm } from 'node:fs/promises';
import path from 'node:path';
import { test } from 'node:test';
import {
  addLikes,
  type Blog,
  beginVisits,
  blogIn,
  nodeIds,
  untilSwitched,
  type Visits,
  versionsOf,
} from '../support/blog.ts';
import { inDirectory } from '../support/pages.ts';
import { stepsOf } from '../support/steps.ts';

const imageFiles = ['blog.ts', 'tables.ts', 'drizzle', 'blog.versions'];

async function copyImage({ directory }: Blog, from: string, to: string): Promise<void> {
  for (const file of imageFiles) {
    await rm(path.join(directory, to, file), { recursive: true, force: true });
    await cp(path.join(directory, from, file), path.join(directory, to, file), { recursive: true });
  }
}

async function rollOut(blog: Blog, visits: Visits, image: string): Promise<void> {
  await copyImage(blog, image, '.');
  for (const nodeId of nodeIds) {
    await visits.more(20);
    await blog.stop(nodeId, 'SIGTERM');
    await blog.start(nodeId);
  }
}

async function restartAll(blog: Blog, visits: Visits, image: string): Promise<void> {
  await copyImage(blog, image, '.');
  await Promise.all(nodeIds.map((nodeId) => blog.stop(nodeId, 'SIGKILL')));
  await Promise.all(nodeIds.map((nodeId) => blog.start(nodeId)));
  await visits.more(20);
}

async function likesOf(blog: Blog, slug: string): Promise<unknown> {
  const answer = await fetch(`${blog.visitors.b}/articles/${slug}`);
  assert.equal(answer.status, 200);
  return ((await answer.json()) as { likes?: number }).likes;
}

const name = 'the blog rolls back over an added column and forward again without a failed call';

test(name, { timeout: 900_000 }, (t) =>
  inDirectory(async (directory) => {
    const step = stepsOf(t);
    await using blog = await blogIn(directory);
    await copyImage(blog, '.', 'images/old');
    await Promise.all(nodeIds.map((nodeId) => blog.start(nodeId)));
    await addLikes(blog);
    await blog.addMigration('0002_likes');
    await blog.kommander('freeze', 'blog.ts');
    await copyImage(blog, '.', 'images/new');
    const visits = beginVisits(blog, 6, 10);
    try {
      await step('the column is added', () => rollOut(blog, visits, 'images/new'));
      await untilSwitched(blog, 2);
      const [liked = ''] = visits.slugs;
      await blog.kommander('call', 'blog', 'like', `"${liked}"`, '--url', blog.operators.c);

      await step('the old image comes back', () => rollOut(blog, visits, 'images/old'));
      await untilSwitched(blog, 3);
      assert.equal(await likesOf(blog, liked), undefined);
      await visits.more(20);
      const withoutColumn = visits.slugs.at(-1) ?? '';

      await step('the new image comes again', () => rollOut(blog, visits, 'images/new'));
      await untilSwitched(blog, 4);
      await visits.more(20);
      assert.deepEqual([await likesOf(blog, liked), await likesOf(blog, withoutColumn)], [1, 0]);
      assert.deepEqual(visits.failures, []);

      // While no majority runs, a call may fail for that reason, but never for its version.
      await step('all are killed at once', () => restartAll(blog, visits, 'images/new'));
      await step('all come back with the old image', () => restartAll(blog, visits, 'images/old'));
      await untilSwitched(blog, 5);
      await visits.more(20);
      assert.doesNotMatch(visits.failures.join(), /MACHINE_VERSION/);
    } finally {
      await visits.end();
    }
    assert.deepEqual((await versionsOf(blog))?.heldBackBy, []);
    const statement = ['SELECT slug FROM articles', '--format', 'csv', '--url', blog.operators.a];
    const [, ...slugs] = (await blog.kommander('sql', 'blog', ...statement))
      .trimEnd()
      .split(/\r?\n/);
    assert.deepEqual(slugs.sort(), visits.slugs.map((slug) => `"${slug}"`).sort());
    await blog.kommander('verify', '--url', blog.operators.a);
    assert.doesNotMatch(blog.log(), /replica-stopped|replica-in-doubt|replicas-differ/);
  }),
);
