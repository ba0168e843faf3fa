// The engine is chosen by the content of the directory. The result is a normal log store.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdir, mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import type { ObservedEvent } from '../ports/observer.ts';
import { walContract } from '../testing/contracts/wal/contract.ts';
import { chooseEngine, type DurableEngineName, durableEngines, durableWal } from './durable.ts';

async function newDirectory(): Promise<string> {
  return await mkdtemp(join(tmpdir(), 'kommander-durable-'));
}

async function folder(t: TestContext): Promise<string> {
  const path = await newDirectory();
  t.after(() => rm(path, { recursive: true, force: true }));
  return path;
}

walContract(
  { test: (name, body) => test(`${name} (slow)`, body) },
  async () => {
    const path = await newDirectory();
    return {
      wal: () => durableWal({ path }),
      remove: () => rm(path, { recursive: true, force: true }),
    };
  },
  { seeds: [1] },
);

test('a directory is opened with the engine that wrote it, even if a new one would get another engine (slow)', async (t) => {
  const path = await folder(t);
  for (const engine of Object.keys(durableEngines) as DurableEngineName[]) {
    const directory = join(path, engine);
    const first = durableEngines[engine].wal(directory);
    await first.open();
    await first.write({ writes: [], meta: new Map([['fact', Uint8Array.of(7)]]), sync: true });
    await first.close();
    const events: ObservedEvent[] = [];
    const again = durableWal({ path: directory, logger: (event) => events.push(event) });
    assert.deepEqual([...(await again.open()).meta.keys()], ['fact']);
    await again.close();
    assert.deepEqual(
      events.map(({ level, name, fields }) => [level, name, fields.engine]),
      [['info', 'log-store-chosen', engine]],
    );
  }
});

test('a directory that is damaged, unfinished or from another program gets no engine', async (t) => {
  const path = await folder(t);
  const marks = {
    KOMMANDER: ['', 'kommander log store\nengine paper\nversion 1\n'],
    'KOMMANDER.unfinished': ['x'],
    CURRENT: ['MANIFEST-000004\n'],
  };
  for (const [name, texts] of Object.entries(marks)) {
    for (const text of texts) {
      const directory = join(path, `${name}-${text.length}`);
      await mkdir(directory);
      await writeFile(join(directory, name), text);
      const wal = durableWal({ path: directory });
      await assert.rejects(wal.open(), { code: 'WAL_VERSION' });
      await wal.close();
      assert.deepEqual(await readdir(directory), [name]);
      assert.equal(await readFile(join(directory, name), 'utf8'), text);
    }
  }
});

test('a new directory gets segment files, and choosing writes nothing', async (t) => {
  const path = await folder(t);
  assert.equal((await chooseEngine(join(path, 'new'))).engine, 'segment');
  assert.deepEqual(await readdir(path), []);
});

test('without the SQLite of Node.js an engine that needs it says so before anything is written', async (t) => {
  const path = await folder(t);
  const program = `
    const { durableEngines } = await import(${JSON.stringify(import.meta.resolve('./durable.ts'))});
    for (const engine of ['segment', 'sqlite'])
      await durableEngines[engine].wal(${JSON.stringify(join(path, 'new'))}).open().catch((error) => console.log(error.code, error.message));`;
  const flags = ['--no-experimental-sqlite', '--input-type=module', '--eval', program];
  const { stdout, stderr } = spawnSync(process.execPath, flags, { encoding: 'utf8' });
  const lines = stdout.trim().split('\n');
  assert.equal(lines.length, 2, stderr);
  for (const line of lines)
    assert.match(line, /^MISSING_DEPENDENCY this Node\.js \(v.*has no SQLite/);
  assert.deepEqual(await readdir(path), []);
});

test('a log store without a directory is refused before anything is opened', () => {
  const engines = Object.values(durableEngines).map(({ wal }) => wal);
  const makers = [...engines, (path: string) => durableWal({ path })];
  for (const make of makers) {
    for (const path of [undefined, '', 5, 'a\0b'] as string[]) {
      assert.throws(() => make(path), { code: 'INVALID_OPTION', details: { option: 'path' } });
    }
  }
  assert.throws(() => durableWal('./data' as never), { code: 'INVALID_OPTION' });
});
