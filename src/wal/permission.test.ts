// A store under Node.js's permission model, which forbids the sync of a plain descriptor from
// version 22.23 on.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';
import { test } from 'node:test';
import { inDirectory } from '../../test/support/sqlite-files.ts';

const root = join(import.meta.dirname, '..', '..');
const oldestNode = join(root, 'node_modules', 'node-22', 'bin', 'node');

test('a store that may use only its own directory opens, syncs and keeps a snapshot', () =>
  inDirectory(async (parent) => {
    const path = join(parent, 'data');
    const program = `
      const { segmentWal } = await import(${JSON.stringify(import.meta.resolve('./segment.ts'))});
      const wal = segmentWal({ path: process.argv[1] });
      await wal.open();
      await wal.write({ writes: [], meta: new Map([['note', new Uint8Array(1)]]), sync: true });
      await (await wal.snapshots.create('state')).finish();
      await wal.close();
      console.log(...(await wal.open()).meta.keys());`;
    const allowed = [`read=${root}`, `read=${path}*`, `write=${path}*`];
    const flags = ['--permission', ...allowed.map((each) => `--allow-fs-${each}`)];
    const { stdout, stderr } = spawnSync(
      existsSync(oldestNode) ? oldestNode : process.execPath,
      [...flags, '--input-type=module', '--eval', program, path],
      { encoding: 'utf8' },
    );
    assert.equal(stdout, 'note\n', stderr);
  }));
