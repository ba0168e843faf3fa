// No data begins in a folder that the next build deletes, and data that is there can be moved out.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdirSync, readdirSync, renameSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { defineMachine, openNode, type StartOptions } from '../../src/index.ts';
import { sqlite } from '../../src/sqlite/index.ts';
import { durableWal } from '../../src/wal/durable.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

function newProject(t: TestContext) {
  const root = temporaryDirectory(t);
  const at = (path: string): string => join(root, path);
  for (const folder of ['out', 'dist']) mkdirSync(at(folder));
  for (const file of ['package.json', 'out/BUILD_ID', 'dist/app.js']) writeFileSync(at(file), '{}');
  /** The option `http` is wrong, and is checked next, so no node need be opened. */
  async function refusedOption(options: Partial<StartOptions>): Promise<unknown> {
    const all = { data: at('data'), logger() {}, http: { path: 'wrong' }, ...options };
    const error = await openNode(all).then(
      () => assert.fail('opened'),
      (each: unknown) => each,
    );
    const { details, message } = error as Error & { readonly details: { readonly option: string } };
    return message.includes('the next build deletes') ? details.option : undefined;
  }
  return { root, at, refusedOption };
}

test('every directory for data is refused in a build folder, and none is created', async (t) => {
  const { root, at, refusedOption } = newProject(t);
  const before = readdirSync(root, { recursive: true });
  for (const path of ['.next/standalone/data', '.output/a', 'dist/data', 'out/standalone/data'])
    assert.equal(await refusedOption({ data: at(path) }), 'data', path);
  assert.equal(await refusedOption({ wal: durableWal({ path: at('build') }) }), 'wal');
  for (const path of [at('.next/more'), at('dist')]) {
    assert.equal(await refusedOption({ stateDirectory: path }), 'stateDirectory');
    assert.equal(await refusedOption({ backup: { to: path } }), 'backup');
  }
  assert.deepEqual(readdirSync(root, { recursive: true }), before);
  for (const path of ['data', 'data/build/a', 'standalone/data', 'distant/data'])
    assert.equal(await refusedOption({ data: at(path) }), undefined, path);
});

test('a directory that only exists is refused too', async (t) => {
  const { at, refusedOption } = newProject(t);
  mkdirSync(at('dist/data/state'), { recursive: true });
  writeFileSync(at('dist/data/.gitkeep'), '');
  assert.equal(await refusedOption({ data: at('dist/data') }), 'data');
});

test('the place to which a link leads decides', async (t) => {
  const { at, refusedOption } = newProject(t);
  mkdirSync(at('kept'));
  symlinkSync(at('kept'), at('dist/outward'), 'junction');
  symlinkSync(at('dist'), at('inward'), 'junction');
  symlinkSync(at('out'), at('build'), 'junction');
  assert.equal(await refusedOption({ data: at('dist/outward/data') }), undefined);
  assert.equal(await refusedOption({ data: at('inward/data') }), 'data');
  assert.equal(await refusedOption({ data: at('build/data') }), 'data');
});

for (const kind of ['a file system', 'a folder of the same device'])
  test(`${kind} that is mounted below a build folder is accepted`, async (t) => {
    const { at, refusedOption } = newProject(t);
    const volume = at('dist/a volume');
    for (const path of [volume, at('kept')]) mkdirSync(path);
    const source = kind === 'a file system' ? ['-t', 'tmpfs', 'tmpfs'] : ['--bind', at('kept')];
    if (spawnSync('mount', [...source, volume]).status !== 0)
      return t.skip('nothing can be mounted');
    try {
      for (const data of [volume, join(volume, 'a')])
        assert.equal(await refusedOption({ data }), undefined);
    } finally {
      spawnSync('umount', ['--lazy', volume]);
    }
  });

test('data in a build folder opens with a warning, and without one once it is moved (slow)', async (t) => {
  const { at } = newProject(t);
  const shop = defineMachine({
    initial: sqlite({ schema: 'CREATE TABLE orders (id INTEGER PRIMARY KEY)' }),
    commands: { add: (db) => db.run('INSERT INTO orders DEFAULT VALUES').lastInsertRowid },
  });
  async function addIn(folder: string): Promise<unknown[]> {
    let warningCount = 0;
    await using node = await openNode({
      data: at(`${folder}/data`),
      stateDirectory: at(`${folder}/tables`),
      machines: { shop },
      logger: ({ name }) => {
        if (name === 'data-in-build-folder') warningCount++;
      },
    });
    return [await node.service(shop).add(), warningCount];
  }
  assert.deepEqual(await addIn('kept'), [1, 0]);
  renameSync(at('kept'), at('dist/kept'));
  assert.deepEqual(await addIn('dist/kept'), [2, 2]);
  renameSync(at('dist/kept'), at('kept'));
  assert.deepEqual(await addIn('kept'), [3, 0]);
});

test('a backup in a build folder is continued', async (t) => {
  const { at, refusedOption } = newProject(t);
  mkdirSync(at('dist/backup/records'), { recursive: true });
  assert.equal(await refusedOption({ backup: { to: at('dist/backup') } }), undefined);
});

test('an empty stateDirectory in a build folder only warns once the log exists (slow)', async (t) => {
  const { at } = newProject(t);
  await (await openNode({ data: at('data'), logger() {} })).close();
  const names: string[] = [];
  const options = { data: at('data'), stateDirectory: at('dist/state') };
  await (await openNode({ ...options, logger: ({ name }) => void names.push(name) })).close();
  assert.ok(names.includes('data-in-build-folder'));
});
