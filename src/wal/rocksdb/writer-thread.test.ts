// Which thread writes to RocksDB, and that a store loses nothing however its threads end.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { existsSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { buildSync } from 'esbuild';
import { lacks } from '../../../test/support/needs.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { inlineSyncBytesMax } from '../files/disk-pace.ts';
import { importRocksDb, type RocksDbHandle, type RocksDbOperation } from './library.ts';

const root = join(import.meta.dirname, '../../..');
const oldestNode = join(root, 'node_modules/node-oldest/bin/node');
const synced = { sync: true };
const large = new Uint8Array(inlineSyncBytesMax + 1);

function put(key: number, value = Uint8Array.of(key)): RocksDbOperation {
  return { key: Uint8Array.of(key), value };
}

async function open(path: string): Promise<RocksDbHandle> {
  return (await importRocksDb()).open(path);
}

async function keysIn(path: string): Promise<number[]> {
  const handle = await open(path);
  const scan = handle.scan({ from: Uint8Array.of(0), end: Uint8Array.of(255), chunkBytes: 1e9 });
  const keys: number[] = [];
  for (let rows = await scan.next(); rows.length > 0; rows = await scan.next())
    keys.push(...rows.flatMap(({ key }) => [...key]));
  await scan.close();
  await handle.close();
  return keys;
}

test('after one slow sync, batches no longer block the calling thread', {
  skip: lacks('RocksDB'),
}, async (t) => {
  const path = temporaryDirectory(t);
  const handle = await open(path);
  let nowMs = 0;
  t.mock.method(performance, 'now', () => (nowMs += 20));
  await handle.write([put(1), put(2)], synced);
  await handle.write([put(3), { key: Uint8Array.of(1), value: undefined }], synced);
  await handle.write([put(4, new Uint8Array(0))], { sync: false });
  assert.equal(handle.blockedMs?.(), 20);
  await handle.close();
  assert.deepEqual(await keysIn(path), [2, 3, 4]);
});

test('a store closes only after the batch of its thread, and then takes no other (slow)', async (t) => {
  const path = temporaryDirectory(t);
  const handle = await open(path);
  const [writing, closing] = [handle.write([put(1, large)], synced), handle.close()];
  await assert.rejects(handle.write([put(2, large)], synced), /a closed store/);
  await Promise.all([writing, closing]);
  assert.equal(handle.blockedMs?.(), 0);
  assert.deepEqual(await keysIn(path), [1]);
});

/** Writes three large batches, says whether they blocked, and runs `ending` during a fourth. */
function writer(ending: string, library = import.meta.resolve('./library.ts')): string {
  return `import(${JSON.stringify(library)}).then(async ({ importRocksDb }) => {
    const handle = await (await importRocksDb()).open(process.env.STORE);
    const write = (key, bytes) =>
      handle.write([{ key: Uint8Array.of(key), value: new Uint8Array(bytes) }], { sync: true });
    for (const key of [1, 2, 3]) await write(key, ${large.byteLength});
    const fs = process.getBuiltinModule('node:fs');
    fs.writeSync(1, handle.blockedMs() > 0 ? 'blocked' : 'free');
    const log = process.env.STORE + '/' + fs.readdirSync(process.env.STORE).find((name) => name.endsWith('.log'));
    const before = fs.statSync(log).size;
    let isWritten = false;
    void write(4, 16_000_000).then(() => (isWritten = true));
    while (!isWritten && fs.statSync(log).size === before) await new Promise(setImmediate);
    ${ending};
  });`;
}

async function assertKept(
  path: string,
  command: readonly [string, ...string[]],
  expected: { readonly status: number; readonly stdout: string },
): Promise<void> {
  const env = { ...process.env, STORE: path };
  const options = { env, encoding: 'utf8', timeout: 120_000 } as const;
  const { status, stdout, stderr } = spawnSync(command[0], command.slice(1), options);
  assert.deepEqual({ status, stdout }, expected, stderr);
  assert.deepEqual((await keysIn(path)).slice(0, 3), [1, 2, 3]);
}

const inThread = (program: string): string =>
  `new (require('node:worker_threads').Worker)(${JSON.stringify(program)}, { eval: true })`;

const endings = [
  ['an exit during a write', writer('process.exit(7)'), 7],
  ['an uncaught error during a write', writer('throw new Error()'), 1],
  ["the end of the store's own thread during a write", inThread(writer('process.exit()')), 0],
  ['a program that never closes its store', writer(''), 0],
] as const;

for (const node of [process.execPath, oldestNode].filter((each) => existsSync(each))) {
  const which = node === oldestNode ? 'the oldest Node.js' : 'this Node.js';
  for (const [ending, program, status] of endings) {
    test(`${ending} neither crashes nor hangs ${which}, and loses nothing (slow)`, (t) =>
      assertKept(temporaryDirectory(t), [node, '--eval', program], { status, stdout: 'free' }));
  }
}

test('a process that may start no thread writes on its own (slow)', (t) => {
  const allowed = ['--permission', '--allow-addons', '--allow-fs-read=*', '--allow-fs-write=*'];
  const command = [process.execPath, ...allowed, '--eval', writer('')] as const;
  return assertKept(temporaryDirectory(t), command, { status: 0, stdout: 'blocked' });
});

for (const format of ['cjs', 'esm'] as const) {
  test(`a bundle in the format ${format} has the thread too (slow)`, (t) => {
    const project = temporaryDirectory(t);
    const outfile = join(project, format === 'cjs' ? 'main.cjs' : 'main.mjs');
    symlinkSync(join(root, 'node_modules'), join(project, 'node_modules'));
    const stdin = { contents: writer('', './library.ts'), resolveDir: import.meta.dirname };
    buildSync({ stdin, outfile, format, bundle: true, platform: 'node', logLevel: 'error' });
    const command = [process.execPath, outfile] as const;
    return assertKept(temporaryDirectory(t), command, { status: 0, stdout: 'free' });
  });
}
