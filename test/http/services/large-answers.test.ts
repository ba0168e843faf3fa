// With a real heap: a result that does not fit is refused, and the node lives on.
// Slow: it fills the heap of a process.

import assert from 'node:assert/strict';
import path from 'node:path';
import process from 'node:process';
import { test } from 'node:test';
import { createClient } from '../../../src/client/with-recipes.ts';
import { NodeProcess } from '../../support/node-process.ts';
import { inDirectory } from '../../support/pages.ts';
import type { Reports } from '../../support/reporting-node.ts';

const program = path.join(import.meta.dirname, '../../support/reporting-node.ts');
const kilobyte = 'i || hex(zeroblob(500)) AS body';
const endless = 1e12;

test('a result that does not fit into the heap is refused, and the next one is answered', (t) =>
  inDirectory(async (directory) => {
    const flags = ['--max-old-space-size=96', '--max-semi-space-size=2', program, directory];
    await using node = new NodeProcess(flags, { t, command: [process.execPath] });
    const ended = new AbortController();
    node.child.once('exit', () => ended.abort());
    const options = { signal: ended.signal };
    const url = await node.until('it prints its URL', () => node.stdout.trim());
    const reports = createClient({ urls: [url], timeoutMs: 300_000 }).service<Reports>('reports');
    const quotes = `replace(hex(zeroblob(500)), '0', '"') || i AS body`;
    for (const [name, columns, count] of [
      ['all', kilobyte, endless],
      ['all', 'i || hex(zeroblob(1000000)) AS body', 100],
      // These rows fit, but their text does not.
      ['all', quotes, 18_000],
      ['all', `'€' || ${kilobyte}`, 18_000],
      ['unmovable', kilobyte, endless],
      ['gather', kilobyte, endless],
    ] as const) {
      await assert.rejects(
        reports[name]([columns, count], options),
        { code: 'MEMORY_FULL', message: new RegExp(`query ${name} does not fit.*LIMIT`) },
        `${name} of ${columns}`,
      );
      assert.equal((await reports.all([kilobyte, 2_000], options)).length, 2_000);
    }
    assert.equal(await reports.count([kilobyte, 120_000], options), 120_000);
    await assert.rejects(reports.all.live([kilobyte, endless], options).next(), {
      code: 'REQUEST_REFUSED',
      message: /does not fit/,
    });
  }));
