// A store under Node.js's permission model. Later releases, such as 26.15, forbid every sync.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';
import { test } from 'node:test';
import { inDirectory } from '../../test/support/sqlite-files.ts';
import { segmentWal } from './segment.ts';

const root = join(import.meta.dirname, '..', '..');
const oldestNode = join(root, 'node_modules', 'node-oldest', 'bin', 'node');

const program = `
  import { open } from 'node:fs/promises';
  const file = await open(${JSON.stringify(import.meta.filename)});
  const canSync = await file.sync().then(() => true, ({ code }) => code !== 'ERR_ACCESS_DENIED');
  await file.close();
  const { segmentWal } = await import(${JSON.stringify(import.meta.resolve('./segment.ts'))});
  async function use(path) {
    const wal = segmentWal({ path });
    await wal.open();
    await wal.write({ writes: [], meta: new Map([['note', new Uint8Array(1)]]), sync: true });
    await (await wal.snapshots.create('state')).finish();
    await wal.close();
    return [...(await wal.open()).meta.keys()].join();
  }
  const outcomes = [];
  for (const path of process.argv.slice(1))
    outcomes.push(await use(path).catch(({ code, message }) => code + ': ' + message));
  console.log(JSON.stringify({ canSync, outcomes }));`;

for (const node of [process.execPath, oldestNode].filter((each) => existsSync(each))) {
  const which = node === oldestNode ? 'the oldest Node.js' : 'this Node.js';
  const mark = node === oldestNode ? ' (slow)' : '';
  test(`a store that may use only its own directory works, or says that ${which} cannot sync${mark} (slow)`, () =>
    inDirectory(async (parent) => {
      const [fresh, used] = [join(parent, 'data-new'), join(parent, 'data-used')];
      const wal = segmentWal({ path: used });
      await wal.open();
      await wal.close();
      const allowed = [root, fresh, used].map((path) => `--allow-fs-read=${path}*`);
      allowed.push(...[fresh, used].map((path) => `--allow-fs-write=${path}*`));
      const paths = [join(parent, 'forbidden'), fresh, used];
      const { stdout, stderr } = spawnSync(
        node,
        ['--permission', ...allowed, '--input-type=module', '--eval', program, ...paths],
        { encoding: 'utf8' },
      );
      assert.notEqual(stdout, '', stderr);
      const { canSync, outcomes } = JSON.parse(stdout) as {
        canSync: boolean;
        outcomes: string[];
      };
      const [forbidden = '', ...others] = outcomes;
      assert.match(forbidden, /^WAL_FAILED: .* with --allow-fs-read and --allow-fs-write/);
      if (canSync) return assert.deepEqual(others, ['note', 'note']);
      for (const outcome of others) {
        assert.match(outcome, /^WAL_FAILED: .* cannot sync files .* without --permission/);
        assert.doesNotMatch(outcome, /--allow/);
      }
      assert.deepEqual(readdirSync(fresh), []);
    }));
}
