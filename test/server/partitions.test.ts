// The commands and routes for partitions, with two real servers of which one holds only some
// partitions.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { pagePartitions } from '../../src/http/limits.ts';
import { runCommand } from '../support/command-line.ts';
import { isReady } from '../support/ready.ts';
import { realNodes } from '../support/real-nodes.ts';
import { until } from '../support/until.ts';
import { type FakeService, fakeError, fakeService, openFakeApi } from './fake-node.ts';

/** What a command prints, which must end with this exit code. */
async function printed(url: string, line: string, exitCode = 0): Promise<string> {
  const { code, stdout, stderr } = await runCommand([...line.split(' '), '--url', url]);
  assert.equal(code, exitCode, `${line}: ${stderr}`);
  return exitCode === 0 ? stdout : stderr;
}

async function openFake(t: TestContext, count: number): Promise<[string, FakeService]> {
  const api = await openFakeApi({ listen: '127.0.0.1:0' });
  t.after(() => api.close());
  const service = fakeService(count);
  api.attach(service);
  return [`http://${api.endpoint}`, service];
}

test('a node without a replica of a partition (slow)', async (t) => {
  await using servers = await realNodes(['a', 'b']);
  const flags = { wal: 'memory', partitions: '1' };
  const placed = { ...flags, zone: 'eu-2', labels: 'ssd,new' };
  await servers.form((id) => servers.serveFlags(id, id === 'b' ? placed : flags));
  const url = servers.url('b');
  const run = (line: string, exitCode = 0): Promise<string> => printed(url, line, exitCode);
  const versionAfter = async (line: string): Promise<number> =>
    (JSON.parse(await run(line)) as { index: number }).index;
  await run('members remove b --partitions 1');

  await t.test('splits it, and serves and shows all keys and partitions', async () => {
    for (const key of 'abcdef') await run(`put ${key} ${key}${key}`);
    assert.match(
      await run('partitions split 1 --at 7 --plan'),
      /^new partition 2 owns hashes 7-4294967295, on a\nthis is a plan/m,
    );
    assert.match(await run('partitions split 1 --at-key c'), /^new partition 2 .*\ndone/m);
    assert.equal(await run('get c'), 'cc');
    assert.equal(await run('list'), 'a\nb\nc\nd\ne\nf\n');
    assert.match(await run('partitions'), /^2 +\d+-4294967295 +[1-6] +\d+ +a +a +- +- +-$/m);
    assert.match(await run('members'), /^a .* 0-2 .*\nb .* reachable +0 /m);
    assert.match(await run('status --from 2'), /lastIndex\n2 +none +- +- /);
    assert.match(await run('status --limit 1'), /^0 .*\nmore partitions follow: --from 1$/m);
    assert.ok(await isReady(url));
  });

  await t.test('merges it with a longer log, and no version comes back', async () => {
    for (let count = 0; count < 12; count++) await run('put c x');
    const deleted = await versionAfter('delete c');
    assert.match(await run('partitions merge 1 2'), /^partition 2 is merged into 1$/m);
    const created = await versionAfter('put c y --if-index 0');
    assert.ok(created > deleted, `${created} follows ${deleted}`);
    assert.ok((await versionAfter(`put c z --if-index ${created}`)) > created);
  });

  await t.test('creates and removes a partition without keys, and no other', async () => {
    assert.match(await run('partitions create'), /^new partition 3 owns no keys/);
    assert.match(await run('partitions remove 3'), /^partition 3 is removed/);
    assert.match(await run('partitions remove 1', 1), /it owns keys.*PARTITION_REFUSED/);
  });

  await t.test('gets it by its label, once the balancer runs', async () => {
    const place = 'partitions place 1 --labels ssd --replication-factor 1';
    await until('its labels are known', async () => /^b .* eu-2 .*ssd/m.test(await run('balance')));
    assert.match(await run(`${place} --plan`), /on 1 of the nodes b\nthe balancer is off/);
    assert.doesNotMatch(await run('partitions'), /ssd/);
    assert.match(await run('partitions place 1 --labels tape --plan', 1), /too few .* tape/);
    await run(place);
    await run('balance pause');
    assert.match(await run('balance set --replication-factor 2'), /paused; .* factor: 2/);
    assert.match(await run('balance --explain'), /^1 +replica +a +b +\w/m);
    await run('balance resume');
    await until('it has moved', async () => / b +b +- +1 +ssd/.test(await run('partitions')));
    assert.equal(await run('get c'), 'z');
  });
});

test('bad arguments and bodies are refused with what is expected', async (t) => {
  const [url] = await openFake(t, 1);
  for (const [line, message] of [
    ['partitions split one', /PARTITION: "one" is not the number/],
    ['partitions split 1 --at user', /--at: "user" is not valid: expected an integer/],
    ['partitions split 1 --at 1 --at-key a', /cannot be used with/],
    ['partitions place 1 --labels ,', /--labels: "," is not valid/],
    ['balance set --replication-factor 1.5', /--replication-factor: "1.5" is not valid/],
  ] as const)
    assert.match(await printed(url, line, 2), message);
  for (const [path, body, message] of [
    ['partitions/1/split', '{"plna":true}', /no other fields than at, plan, timeoutMs/],
    ['partitions/1/split', '[]', /a JSON object/],
    ['partitions/1/remove', '{"plan":"true"}', /must be true or false/],
    ['partitions/1/merge', '', /must name the partition/],
    ['balance', '{}', /must have/],
  ] as const) {
    const response = await fetch(`${url}/v1/${path}`, { method: 'POST', body });
    assert.equal(response.status, 400);
    assert.match(await response.text(), message);
  }
});

test('the table of partitions covers all pages (slow)', async (t) => {
  const count = pagePartitions + 1;
  const [url] = await openFake(t, count);
  assert.equal((await printed(url, 'partitions list')).match(/^\d/gm)?.length, count);
});

test('tables say which partitions did not answer', async (t) => {
  const [url, service] = await openFake(t, 2);
  holdOnly(service, undefined);
  service.fail(fakeError('NO_LEADER'));
  assert.match(await printed(url, 'members'), /out of date in partitions 1-2/);
  assert.match(await printed(url, 'partitions'), /^1 +0-2147483647( +\?){5} /m);
});

function holdOnly({ node }: FakeService, partitionId: number | undefined): void {
  const status = node.status.bind(node);
  node.status = (page) => {
    const { partitions, ...rest } = status(page);
    return {
      ...rest,
      mapVersion: 1,
      partitions: partitions.map((each) => ({
        ...each,
        hasReplica: each.partitionId === partitionId,
      })),
    };
  };
}
