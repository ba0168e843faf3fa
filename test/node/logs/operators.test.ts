// What operators see of named logs, and change: the command line, HTTP and metrics.
// Slow: it opens real nodes.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runCommand } from '../../support/command-line.ts';
import { portTokens, realNodes } from '../../support/real-nodes.ts';
import { until } from '../../support/until.ts';

const tenantToken = 'the-token-of-one-tenant';
const tokens = [portTokens.full, `${portTokens.readOnly} read-only`, `${tenantToken} read=own/`];

async function printed(url: string, line: string, exitCode = 0): Promise<string> {
  const environment = { KOMMANDER_URL: url, KOMMANDER_HTTP_TOKEN: portTokens.full };
  const { code, stdout, stderr } = await runCommand(line.split(' '), environment);
  assert.equal(code, exitCode, `${line}: ${stderr}`);
  return exitCode === 0 ? stdout : stderr;
}

test('two nodes, of which one has the log', async (t) => {
  const nodes = await realNodes(['a', 'b'], t);
  await nodes.form((id) => nodes.open(id, { http: { listen: '127.0.0.1:0', tokens } }));
  const node = nodes.node('a');
  const run = (line: string, exitCode = 0) => printed(nodes.url('a'), line, exitCode);
  const request = (path: string, token: string, body?: object) =>
    fetch(nodes.url('a') + path, {
      headers: { authorization: `Bearer ${token}`, 'content-type': 'application/json' },
      ...(body && { method: 'POST', body: JSON.stringify(body) }),
    });
  const get = async (path: string, token = portTokens.full) => (await request(path, token)).text();
  const keep = () => node.partitionMap().partitions.find(({ name }) => name === 'orders')?.keep;

  await t.test('creates it once, and refuses other limits', async () => {
    const line = 'partitions create --name orders --keep-time 7d --keep-bytes 1MB';
    const made = /^the log orders is partition 2, and keeps its newest 1000000 bytes for 7 days$/m;
    assert.match(await run(`${line} --plan`), made);
    assert.equal(keep(), undefined);
    assert.match(await run(line), made);
    assert.match(await run(line), made);
    assert.deepEqual(keep(), { bytes: 1_000_000, ms: 604_800_000 });
    assert.match(await run('partitions create --name orders', 1), /PARTITION_REFUSED/);
  });

  await t.test('refuses a limit that may not be what was meant', async () => {
    for (const [line, message] of [
      ['retention 2 --keep-time 7', /--keep-time.*with its unit/],
      ['retention 2 --keep-bytes 10', /--keep-bytes.*with its unit/],
      ['retention 2 --keep-bytes 0MB', /--keep-bytes/],
      ['retention 2 --keep-time 1w', /--keep-time/],
      ['retention 2', /or else --keep-all/],
      ['retention 2 --keep-all --keep-time 1d', /cannot be used with/],
      ['retention 2 --keep-time 1s --plan', /--plan/],
    ] as const)
      assert.match(await run(`partitions ${line}`, 2), message);
    assert.match(await run('partitions create --keep-time 1d', 1), /name.*INVALID_ARGUMENT/);
    assert.match(await run('partitions create --name a*b', 1), /name.*INVALID_ARGUMENT/);
    assert.match(await run('partitions retention 1 --keep-all', 1), /PARTITION_REFUSED/);
    for (const body of [{}, { keep: null }, { keep: [] }, { keep: { days: 1 } }, { ms: 1 }]) {
      const answer = await request('/v1/partitions/2/retention', portTokens.full, body);
      assert.equal(answer.status, 400, JSON.stringify(body));
    }
    const answer = await request('/v1/partitions/2/retention', portTokens.readOnly, { keep: {} });
    assert.equal(answer.status, 403);
    assert.deepEqual(keep(), { bytes: 1_000_000, ms: 604_800_000 });
  });

  await t.test('shows its name, limits, first index and bytes', async () => {
    for (let count = 0; count < 3; count++) await node.replicate(2, 'order', 'x'.repeat(100));
    const table =
      /^log +partition +firstIndex +bytes +keepBytes +keepTime\norders +2 +1 +300 +1000000 +7d$/m;
    assert.match(await run('status'), table);
    assert.match(await run('partitions'), table);
    const series = (await get('/metrics')).match(/^kommander_named_log.*/gm);
    assert.deepEqual(series, [
      'kommander_named_log_size_bytes{node_id="a",log="orders"} 300',
      'kommander_named_log_first_index{node_id="a",log="orders"} 1',
      'kommander_named_log_size_limit_bytes{node_id="a",log="orders"} 1000000',
      'kommander_named_log_age_limit_seconds{node_id="a",log="orders"} 604800',
    ]);
  });

  await t.test('tells its name to monitors, but not to a tenant', async () => {
    assert.match(await get('/v1/status', portTokens.readOnly), /"name":"orders"/);
    assert.match(await get('/v1/status', tenantToken), /"partition":2/);
    assert.doesNotMatch(await get('/v1/status', tenantToken), /orders/);
  });

  await t.test('replaces its limits', async () => {
    assert.match(await run('partitions retention 2 --keep-time 90m'), /for 1 hour 30 minutes$/m);
    assert.match(await run('status'), /^orders +2 +1 +300 +- +90m$/m);
    assert.doesNotMatch(await get('/metrics'), /^kommander_named_log_size_limit/m);
    assert.match(await run('partitions retention 2 --keep-all'), /all entries, however old$/m);
    assert.deepEqual(keep(), {});
  });

  await t.test('shows it on the node without a replica', async () => {
    await node.setMembers({ a: 'none' }, { partitions: [2] });
    await until(() => node.status({ fromPartition: 2 }).partitions[0]?.hasReplica === false);
    assert.match(await run('status'), /^orders +2 +- +- +- +-$/m);
    assert.match(await run('partitions'), /^orders +2 +1 +300 +- +-$/m);
    const { name, firstIndex, logBytes } = (await node.overview()).partitions[2] ?? {};
    assert.deepEqual([name, firstIndex, logBytes], ['orders', 1, 300]);
    assert.doesNotMatch(await get('/metrics'), /^kommander_named_log/m);
  });
});

test('a key-value server serves its keys beside a named log', async (t) => {
  const servers = await realNodes(['a'], t);
  await servers.form((id) => servers.serveFlags(id, { wal: 'memory', partitions: '1' }));
  const run = (line: string) => printed(servers.url('a'), line);
  await run('partitions create --name audit');
  await run('put k v');
  assert.equal(await run('list'), 'k\n');
  assert.match(await run('partitions'), /^2 +\(log\) +- +- +a .*\n\nlog .*\naudit +2 +1 +0 /m);
});
