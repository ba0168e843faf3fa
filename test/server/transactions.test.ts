// Transactions and ranges on real processes, through the death of a leader.
// Slow: its servers are processes.

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { createClient } from '../../src/client/with-recipes.ts';
import { runCommand } from '../support/command-line.ts';
import { openProcesses } from '../support/node-process.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';

test('transfers take effect once through a killed leader, and the command line works without it', async (t) => {
  const nodes = await openProcesses(t, undefined, { flags: ['--key-routing', 'prefix'] });
  const urls = nodes.map(({ url }) => url);
  const client = createClient({ urls });
  const keys = ['bank/from', 'bank/to'];
  const { partition } = await client.transaction({
    success: keys.map((key) => ({ op: 'put', key, value: '0' })),
  });
  const reads = keys.map((key) => ({ op: 'get', key }) as const);
  let [count, lastCount] = [0, Number.POSITIVE_INFINITY];
  const transfers = Array.from({ length: 4 }, async () => {
    let { results } = await client.transaction({ success: reads });
    while (count < lastCount) {
      const [from = 0, to = 0] = results.map((each) => Number(each.text?.()));
      assert.equal(from + to, 0);
      const values = [from - 1, to + 1];
      const puts = keys.map((key, at) => ({ op: 'put', key, value: `${values[at]}` }) as const);
      const conditions = results.map(({ key, index }) => ({ key, index }));
      const done = await client.transaction({
        conditions,
        success: [...puts, ...reads],
        failure: reads,
      });
      if (done.succeeded) count += 1;
      results = done.results.slice(-2);
    }
  });
  await until('transfers are under way', async () => count >= 5);
  const { leader } =
    (await client.status()).partitions.find((each) => each.partition === partition) ?? {};
  assert.equal(await nodes.find(({ nodeId }) => nodeId === leader)?.end('SIGKILL'), 'SIGKILL');
  lastCount = count + 5;
  await Promise.all(transfers);

  const run = (...words: string[]) => runCommand([...words, '--url', urls.join()]);
  const balances = `bank/from\t${-count}\nbank/to\t${count}\n`;
  assert.equal((await run('list', 'bank/', '--values')).stdout, balances);
  const refused = await run('transaction', '{"conditions":[{"key":"bank/to","exists":false}]}');
  assert.deepEqual([refused.code, refused.stdout.startsWith('{"succeeded":false')], [1, true]);
  const file = join(temporaryDirectory(t), 'keys.jsonl');
  const { stdout: exported } = await run('export');
  assert.equal((await run('delete', '--prefix', '')).code, 2);
  // Two of the three partitions switch their version only now.
  assert.equal((await run('delete', '--prefix', 'bank/')).stdout, 'deleted 2 keys\n');
  writeFileSync(file, `${exported}{"key":"cut`);
  assert.match((await run('import', file)).stderr, /line 3: /);
  assert.equal((await run('list')).stdout, '');
  writeFileSync(file, exported);
  assert.equal((await run('import', file)).stdout, 'imported 2 keys\n');
  assert.equal((await run('list', '--from', 'bank/', '--values')).stdout, balances);
});
