// Names, keys and messages of users in the output of the command line.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { examinationText, warning } from '../../src/cli/doctor/check.ts';
import { alignedLines } from '../../src/cli/terminal/table.ts';
import { statusTable } from '../../src/cli/text/status.ts';
import { createClient } from '../../src/client/with-recipes.ts';
import { runCommand } from '../support/command-line.ts';
import { singleServer } from '../support/real-nodes.ts';

const name = 'a\nfake\tb\r\u001b[2K\u0085\u2028';
const shown = 'a\\nfake\\tb\\u000d\\u001b[2K\\u0085\\u2028';

test('a table escapes its cells before it aligns them', () => {
  const rows = [name, 'b'].map((cell) => [cell, '1']);
  assert.deepEqual(alignedLines(rows), [`${shown}  1`, `${'b'.padEnd(shown.length)}  1`]);
});

test('a message that quotes a name adds no row to a status or an examination', () => {
  const partitions = [{ partition: 1, stopped: name }];
  const status = statusTable({ node: 'a', state: 'running', roster: [], partitions } as never);
  assert.equal(status.split('\n').at(-2), `partition 1 stopped: ${shown}`);
  const checks = [warning('cluster', 'a\nok', name)];
  const rows = examinationText({ nodeId: 'a', isRunning: true, checks }).split('\n').slice(0, 3);
  const indent = ' '.repeat(18);
  assert.deepEqual(rows, ['WARNING  cluster  a', `${indent}ok`, `${indent}-> ${shown}`]);
});

test('a name is one line of the commands for recipes, and of an error (slow)', async (t) => {
  const url = await singleServer(t, { partitions: 1 });
  const client = createClient({ urls: [url], owner: name });
  const run = (...words: string[]) => runCommand(words, { KOMMANDER_URL: url });
  await using _lock = await client.lock('l').acquire();
  await using _leader = await client.election('e').campaign(name);
  await using schedule = client.schedule(name, '0 0 1 1 *', () => {});
  await schedule.status();
  assert.equal((await run('lock', 'l', '--holder')).stdout, `${shown}\n`);
  assert.equal((await run('election', 'leader', 'e')).stdout, `${shown}\n`);
  const [, ...rows] = (await run('schedule', 'list')).stdout.trimEnd().split('\n');
  assert.deepEqual(
    rows.map((row) => row.split('  ')[0]),
    [shown],
  );
  const { stderr } = await run('wal', 'inspect', name);
  assert.ok(stderr.includes(shown), stderr);
  assert.doesNotMatch(stderr, /^fake/m);
});
