// `kommander verify` and `kommander rebuild`: what they print, their exit codes, and that nothing
// is overwritten unconfirmed.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { rebuildPrompt, verificationText } from '../../src/cli/text/comparison.ts';
import type { ComparisonJson, VerificationJson } from '../../src/http/operators/json/comparison.ts';
import { KeyValueMachine } from '../../src/server/keys/store/machine.ts';
import { withFlippedBit } from '../accidents/flipped-bit.ts';
import { runCommand } from '../support/command-line.ts';
import { realNodes, singleServer } from '../support/real-nodes.ts';
import { scriptedNode } from './support.ts';

const equal: ComparisonJson = {
  ...{ partition: 1, outcome: 'equal', index: 7, groups: [['a', 'b']] },
  ...{ agreedIndex: null, path: null, skipped: [] },
};

test('verify names the replica that differs, and only a confirmed rebuild overwrites it (slow)', async (t) => {
  await using servers = await realNodes(['a', 'b', 'c']);
  await servers.form((id) => servers.serveFlags(id, { wal: 'memory', partitions: '1' }));
  const run = (line: string, at = 'a') =>
    runCommand([...line.split(' '), `--url=${servers.url(at)}`]);
  assert.partialDeepStrictEqual(await run('verify'), { code: 0, stderr: '' });

  t.mock.method(KeyValueMachine.prototype, 'apply', withFlippedBit('k'));
  await run('put k 0');
  const found = await run('verify 1 --output json');
  const { outcome, partitions } = JSON.parse(found.stdout) as VerificationJson;
  const [[trusted] = [], [odd = ''] = []] = partitions[0]?.groups ?? [];
  assert.deepEqual([found.code, outcome], [5, 'different']);
  const line = `rebuild 1 --node ${odd} --from ${trusted}`;
  assert.ok((await run('verify')).stdout.includes(`kommander ${line}\n`));

  for (const refused of [`${line} --output json`, `${line} --confirm ${trusted}`]) {
    const { code, stderr } = await run(refused);
    assert.equal(code, 2);
    assert.match(stderr, /not confirmed/);
  }
  assert.equal((await run('get k --consistency local', odd)).stdout, '1');
  const rebuilt = await run(`${line} --confirm ${odd}`);
  assert.equal(rebuilt.code, 0, rebuilt.stderr);
  assert.match(rebuilt.stdout, /was rebuilt from .*all replicas are equal\n$/s);
  assert.equal((await run('get k --consistency local', odd)).stdout, '0');
});

test('the routes refuse a wrong body and an unknown partition (slow)', async (t) => {
  const url = await singleServer(t, { partitions: 1 });
  for (const [path, body, status] of [
    ['verify', '', 200],
    ['verify', '{"partition":9}', 404],
    ['verify', '{"partitions":[1]}', 400],
    ['verify', '{"timeoutMs":-1}', 400],
    ['partitions/1/rebuild', '{"node":"a"}', 400],
    ['partitions/1/rebuild', '{"node":"a","from":"z"}', 409],
  ] as const) {
    const response = await fetch(`${url}/v1/${path}`, { method: 'POST', body });
    assert.equal(response.status, status, `${body}: ${await response.text()}`);
  }
});

test('a comparison that has left a replica out fails, and says why once for all partitions', async (t) => {
  const skipped = [{ node: 'c', reason: 'there is no contact with it' }];
  const partitions = [1, 2].map((id) => ({
    ...equal,
    partition: id,
    outcome: 'incomplete',
    skipped,
  }));
  const url = await scriptedNode(t, (_, response) =>
    response.end(JSON.stringify({ outcome: 'incomplete', partitions })),
  );
  const { code, stdout } = await runCommand(['verify', '--url', url]);
  assert.equal(code, 1);
  assert.match(
    stdout,
    /\nc was not compared in 2 partitions: there is no contact with it\nno diff/,
  );
});

test('both commands say that a node of an earlier release cannot do it', async (t) => {
  const url = await scriptedNode(t, ({ method }, response) => {
    if (method === 'GET') response.end('{}');
    else response.writeHead(404).end('{"code":"ROUTE_NOT_FOUND","message":"no such route"}');
  });
  for (const line of ['verify', 'rebuild 1 --node b --from a --confirm b']) {
    const { code, stderr } = await runCommand([...line.split(' '), '--url', url]);
    assert.equal(code, 1);
    assert.match(stderr, /runs an earlier version/);
  }
});

test('a key in a path neither controls the terminal nor begins a line', () => {
  const path = '$.\u001b[2J\u202e\nall replicas are equal';
  const partitions = [{ ...equal, outcome: 'different', groups: [['a'], ['b']], path }] as const;
  const json = { outcome: 'different', partitions } as const;
  const prompt = rebuildPrompt(json, { partition: 1, node: 'b', from: 'a' });
  for (const text of [verificationText(json), prompt]) {
    assert.ok(text.includes(String.raw`at $.\u001b[2J\u202e\nall replicas are equal`), text);
    assert.match(text, /--node NODE --from TRUSTED/, 'of two, neither is the suspect');
  }
});
