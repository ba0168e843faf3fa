// Progress on a terminal and in a log, with a clock that the tests move.

import assert from 'node:assert/strict';
import type { ServerResponse } from 'node:http';
import { type TestContext, test } from 'node:test';
import { systemClock } from '../../src/time/system-clock.ts';
import { runCommand } from '../support/command-line.ts';
import { freeMembers, memberList } from '../support/ports.ts';
import { readyServer } from '../support/real-nodes.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { jsonLines, scriptedNode } from './support.ts';

/** A node whose change takes ten seconds, and ends at the second poll. */
async function slowNode(t: TestContext, answerOf: (hasBegun: boolean) => object): Promise<string> {
  let nowMs = 0;
  let change: ServerResponse | undefined;
  t.mock.method(systemClock, 'monotonicMs', () => nowMs);
  t.mock.method(systemClock, 'setTimer', (delayMs: number, callback: () => void) => {
    if (delayMs === 2_000) setImmediate(callback);
    return { cancel() {} };
  });
  return await scriptedNode(t, (_request, response, body) => {
    const answer = JSON.stringify(answerOf(change !== undefined));
    if (body.includes('timeoutMs')) change = response;
    else if (nowMs > 0) change?.end(answer);
    else {
      if (change !== undefined) nowMs = 10_000;
      response.end(answer);
    }
  });
}

const splitting = () => ({
  changes: [{ kind: 'split', source: 1, target: 2, phase: 'begun' }],
  partitions: [],
  steps: [],
});

test('a log gets whole lines with the phase of a split', async (t) => {
  const url = await slowNode(t, splitting);
  const { stderr } = await runCommand(['partitions', 'split', '1', '--url', url], { TERM: 'dumb' });
  assert.equal(stderr, 'split: partition 2 is being split off 1 (begun) (10 s)\n');
});

test('a terminal gets one line that fits, and is erased at the end', async (t) => {
  const url = await slowNode(t, splitting);
  const { isTTY, columns } = process.stderr;
  t.after(() => Object.assign(process.stderr, { isTTY, columns }));
  Object.assign(process.stderr, { isTTY: true, columns: 19 });
  const { stderr } = await runCommand(['partitions', 'split', '1', '--url', url], {
    TERM: 'xterm',
  });
  assert.equal(stderr, '\rsplit: partition 2\u001b[K\r\u001b[K');
});

test('a change of the members counts its steps, also as JSON', async (t) => {
  const step = { partition: 1, changes: [], waitsFor: [], voters: [], learners: [] };
  const members = [{ node: 'b', reachable: true }];
  const url = await slowNode(t, (hasBegun) => ({
    members,
    removed: [],
    steps: hasBegun ? [step] : [step, step, step],
  }));
  const { stdout, stderr } = await runCommand([
    'members',
    'set',
    'b=voter',
    '--url',
    url,
    '--output=json',
  ]);
  assert.deepEqual(jsonLines(stderr), [
    { progress: 'changing the members: 2 of 3 steps done', seconds: 10 },
  ]);
  assert.deepEqual(
    jsonLines(stdout).map(({ outcome }) => outcome),
    ['done'],
  );
});

test('backup, restore and the commands for stores say how far they are (slow)', async (t) => {
  const folder = temporaryDirectory(t);
  const server = await readyServer({ data: `${folder}/a`, wal: 'segment', partitions: 1 }, t);
  const { url } = server;
  const members = memberList(await freeMembers(['a']));
  await runCommand(['put', 'k', 'v', '--url', url]);
  const copy = await (await fetch(`${url}/v1/backup`, { method: 'POST' })).bytes();
  await server.close();
  const env = { KOMMANDER_URL: await scriptedNode(t, (_, response) => response.end(copy)) };
  let nowMs = 0;
  t.mock.method(systemClock, 'monotonicMs', () => (nowMs += 10_000));
  for (const [line, expected] of [
    ['backup --out @/b', /backing up: 0.0 MiB received/],
    [
      `restore --from @/b --data @/c --wal segment --node-id a --members ${members}`,
      /restoring: 50 %.*restoring: 100 %/s,
    ],
    ['wal verify @/a', /checking: \d+ entries read/],
    ['wal convert @/a @/d --engine segment', /converting: (\d+) entries of \1 written/],
    [
      `wal repair @/a --url ${env.KOMMANDER_URL}`,
      /repairing: \d+ entries read.*there is nothing to repair/s,
    ],
  ] as const) {
    const words = line.split(' ').map((word) => word.replace('@', folder));
    assert.match((await runCommand(words, env)).stderr, expected);
  }
});
