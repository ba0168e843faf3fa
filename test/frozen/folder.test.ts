// The folder of builds over time: merges, its size, what it carries, and the folders of 0.5.0.
// Slow: every case runs esbuild several times.

import assert from 'node:assert/strict';
import { existsSync, readdirSync, rmSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { scriptedNode } from '../cli/support.ts';
import { counter, importOf, Project, releasedProject, tables } from './project.ts';

const withSql = ['--migrations', '@/sql'];

/** Freezes the counter with each step, and commits it. @returns the builds */
async function committed(project: Project, steps: readonly number[]): Promise<string[]> {
  const ids: string[] = [];
  project.git('init', '--initial-branch=main');
  for (const step of steps) {
    project.write('step.ts', `export const step = ${step};`);
    await project.freeze();
    commit(project);
    ids.push(project.builds().current.id);
  }
  return ids;
}

function commit(project: Project): void {
  project.git('add', '--all');
  project.git('commit', '--message=edit');
}

/** @returns a function that prunes as if a cluster had these needs */
async function pruning(
  t: TestContext,
  project: Project,
): Promise<(needs: object) => Promise<string>> {
  let machine = {};
  const url = await scriptedNode(t, (_, response) => {
    const machines = ['shop', 'tally'].map((name) => ({ machine: name, versions: [], ...machine }));
    response.end(JSON.stringify({ machines }));
  });
  return (needs) => {
    machine = needs;
    return project.freeze('--prune', '--url', url);
  };
}

for (const hasAttributes of [true, false])
  test(`two branches merge ${hasAttributes ? 'without a conflict' : 'where Git leaves markers'}, and keep all migrations`, async (t) => {
    const sides = { 'left.ts': 'export const left = 0;', 'right.ts': 'export const right = 0;' };
    const project = new Project(t, { ...tables, ...sides });
    const imports = ['left', 'right'].map((side) => importOf(side, `${side}.ts`)).join('');
    project.edit('shop.ts', 'export const', `${imports} export const`);
    project.edit('shop.ts', 'queries: {', 'queries: { sum: () => left + right,');
    project.git('init', '--initial-branch=main');
    await project.freeze(...withSql);
    commit(project);
    const ids: string[] = [];
    for (const side of ['left', 'right']) {
      project.git('checkout', '-b', side, 'main');
      project.write(`sql/0001_${side}.sql`, `ALTER TABLE users ADD ${side}s`);
      for (let edit = 0; edit < 6; edit++) {
        project.write(`${side}.ts`, `export const ${side} = ${edit};`);
        await project.freeze();
      }
      commit(project);
      ids.push(project.builds().current.id);
    }
    if (hasAttributes) {
      project.git('merge', 'left');
      await assert.rejects(project.deployed(), /after a merge of branches; run kommander freeze/);
    } else {
      project.write('.git/info/attributes', 'builds.json merge=text');
      assert.throws(() => project.git('merge', 'left'));
    }
    await project.refuses(/not frozen/, '--check');
    await project.freeze();
    const { current, head } = project.builds();
    const names = current.migrations.map(({ name }) => name).sort();
    assert.deepEqual(names, ['0000_first.sql', '0001_left.sql', '0001_right.sql']);
    assert.deepEqual(head.earlier.slice(0, 2).sort(), ids.sort());
    await project.deployed();
  });

/** A project in which Git has merged two branches that have frozen these files. */
async function mergedProject(t: TestContext, ...branches: Record<string, string>[]) {
  const project = new Project(t, tables);
  project.git('init', '--initial-branch=main');
  await project.freeze(...withSql);
  commit(project);
  for (const [at, files] of branches.entries()) {
    project.git('checkout', '-b', `branch${at}`, 'main');
    // The files of the branch with more builds run first.
    for (const [name, sql] of Object.entries(files)) {
      project.write(`sql/${name}`, sql);
      await project.freeze();
    }
    commit(project);
  }
  project.git('merge', 'branch0');
  return project;
}

const addNote = 'ALTER TABLE posts ADD note';

test('a merge is refused until the rebuild of one branch knows the column of the other', async (t) => {
  const rebuild = (columns: string): string =>
    `CREATE TABLE new (${columns}); INSERT INTO new SELECT ${columns} FROM posts; DROP TABLE posts; ALTER TABLE new RENAME TO posts`;
  const main = { '0001_note.sql': addNote, '0002_more.sql': 'CREATE TABLE more (id)' };
  const project = await mergedProject(t, main, { '0001_fix.sql': rebuild('author') });
  await project.refuses(/merge of two branches, 0001_fix\.sql would delete the column posts\.note/);
  rmSync(project.path('sql/0001_fix.sql'));
  project.write('sql/0003_fix.sql', rebuild('author, note'));
  await project.freeze('--replace', '0001_fix.sql');
});

test('a file that both branches have under different names is frozen once', async (t) => {
  const main = { '0001_more.sql': 'CREATE TABLE more (id)', '0002_note.sql': addNote };
  const project = await mergedProject(t, main, { '0001_note.sql': addNote });
  await project.refuses(/0001_note\.sql is 0002_note\.sql of another branch, .* delete it/);
  rmSync(project.path('sql/0001_note.sql'));
  await project.freeze();
  const names = project.builds().current.migrations.map(({ name }) => name);
  assert.deepEqual(names, ['0000_first.sql', ...Object.keys(main)]);
});

test('the folder carries the first build and the last five, and takes others from Git', async (t) => {
  const project = new Project(t, counter);
  const ids = await committed(project, [1, 2, 3, 4, 5, 6, 7, 8]);
  const [first = '', second = '', third = ''] = ids;
  assert.deepEqual(project.builds().ids, [first, ...ids.slice(-5)].sort());
  await project.freeze('--keep', second);
  await project.freeze();
  assert.deepEqual(project.builds().ids, [first, second, ...ids.slice(-5)].sort());
  await project.refuses(/nor its Git history has that build/, '--keep', '0'.repeat(16));
  await project.refuses(/expected the hash of a build/, '--keep', 'HEAD');

  const prune = await pruning(t, project);
  const builds = [second, third].map((build, at) => ({ version: at + 2, build }));
  const versions = [{ version: 3 }];
  assert.match(await prune({ builds, versions }), new RegExp(`; added: ${third}$`));
  assert.equal(project.builds().ids.length, 8);
  await prune({ builds, versions, neededVersion: 3, backupNeededVersion: 2 });
  assert.deepEqual(project.builds().ids, [second, third, ...ids.slice(-1)].sort());
  const unknown = [{ version: 3, build: '0'.repeat(16) }];
  await assert.rejects(prune({ builds: unknown, versions, neededVersion: 3 }), /runs build 0{16}/);
  const ofBackup = [{ version: 2, build: '0'.repeat(16) }, builds[1]];
  await assert.rejects(
    prune({ builds: ofBackup, versions, neededVersion: 3, backupNeededVersion: 2 }),
    /the backup needs build 0{16} .* Fetch the whole history/,
  );
  await assert.rejects(prune({ machine: 'store' }), /has no service "shop"/);
  await project.freeze('--check');
});

test('a folder that was edited is refused, and one that was formatted is not', async (t) => {
  const project = new Project(t, counter);
  await project.freeze();
  const name = 'shop.versions/builds.json';
  project.write(name, JSON.stringify(JSON.parse(project.read(name)), undefined, 2));
  await project.freeze('--check');
  project.edit(name, 'step = 1', 'step = 2');
  await project.refuses(/builds\.json is not as kommander freeze has written it/);
  await assert.rejects(project.deployed(), /is not as it was frozen/);
  rmSync(project.path(name));
  await project.refuses(/builds\.json is missing/);
});

test('a folder of 0.5.0 stays as it is until the source changes, and then gains builds', async (t) => {
  const project = releasedProject(t);
  const files = (): string[] => readdirSync(project.path('shop.versions')).sort();
  const before = files().map((name) => project.read(`shop.versions/${name}`));
  assert.equal(await project.freeze(), 'shop stays at version 2\ntally stays at version 2');
  assert.deepEqual(
    files().map((name) => project.read(`shop.versions/${name}`)),
    before,
  );

  project.edit('tally.ts', 'second: 2', 'second: 3');
  await project.refuses(/still has the migrate of version 2/);
  project.edit('tally.ts', 'migrated, 2]', 'migrated, 3]');
  await project.freeze();
  assert.partialDeepStrictEqual(project.builds().head, { serial: 3, earlier: [] });
  await project.deployed();

  const prune = await pruning(t, project);
  assert.doesNotMatch(await prune({ neededVersion: 3, backupNeededVersion: 0 }), /removed/);
  assert.match(await prune({ neededVersion: 3, backupNeededVersion: 2 }), /removed: 1$/m);
  await project.refuses(/the one before it is gone/, '--replace', 'shop=2');
  assert.match(await prune({ neededVersion: 3 }), /removed: 2$/m);
  assert.deepEqual(files(), ['.gitattributes', 'builds.json', 'index.d.ts', 'index.js']);
  await project.deployed();
});

test('a version of 0.5.0 whose migration fails is replaced by a build', async (t) => {
  const project = releasedProject(t);
  project.edit('migrations/0002_tables.sql', '+ 1', '+ 2');
  await project.refuses(/--replace 0002_tables\.sql/);
  assert.match(
    await project.freeze('--replace', '0002_tables.sql'),
    /^shop is frozen as build \w+; removed: 2$/m,
  );
  assert.equal(existsSync(project.path('shop.versions/2.mjs')), false);
  await project.deployed();
});

test('a folder of 0.5.0 that was edited or merged badly is refused', async (t) => {
  const project = releasedProject(t);
  const spoilt = (name: string, text?: string): Project => {
    const copy = project.copy();
    if (text === undefined) rmSync(copy.path(`shop.versions/${name}`));
    else copy.write(`shop.versions/${name}`, text + copy.read(`shop.versions/${name}`));
    return copy;
  };
  await spoilt('1.mjs', ';').refuses(/1\.mjs has changed since it was frozen/);
  await spoilt('1.mjs').refuses(/1\.mjs is missing/);
  await spoilt('versions.json').refuses(/versions\.json is missing/);
  await spoilt('versions.json', '<<<<<<< HEAD\n').refuses(/If two branches have frozen/);
  await spoilt('index.js', '<<<<<<< HEAD\n').refuses(/not frozen, in \S*index\.js/, '--check');
  project.edit('shop.versions/versions.json', '"migrationCount": 2', '"migrationCount": 1');
  await project.refuses(/is not as kommander freeze has written it/);
  project.edit('shop.versions/versions.json', '"format": 1', '"format": 2');
  await project.refuses(/a later release of Kommander/);
});
