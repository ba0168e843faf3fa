// An embedded node serves its recipes beside the application's own use of them: to the client, the
// command line and plain HTTP, as far as each token may see.
// Slow: it runs the command line, and a worker thread.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { createClient } from '../../src/client/with-recipes.ts';
import { openNode } from '../../src/index.ts';
import { openRecipes, recipeMachine } from '../../src/recipes/index.ts';
import { runCommand } from '../support/command-line.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { expectWarnings } from '../support/warnings.ts';

const tokens = {
  full: 'the-token-that-acts',
  monitor: 'the-token-that-looks',
  shop: 'the-token-of-the-shop',
};
const odd = 'other\n\u001b[31m';

async function opened(t: TestContext, worker: boolean) {
  const node = await openNode({
    data: temporaryDirectory(t),
    listen: '127.0.0.1:0',
    machines: { background: recipeMachine },
    http: {
      listen: '127.0.0.1:0',
      tokens: [tokens.full, `${tokens.monitor} read-only`, `${tokens.shop} read=shop/ write=shop/`],
    },
    worker,
    logger() {},
  });
  const recipes = openRecipes(node);
  const url = `${node.http?.url}`;
  const [full, monitor, shop] = [tokens.full, tokens.monitor, tokens.shop].map((token) =>
    createClient({ urls: [url], token }),
  );
  assert.ok(full && monitor && shop);
  const close = async (): Promise<void> => {
    await Promise.all([full, monitor, shop, recipes].map((each) => each.close()));
    await node.close();
  };
  async function call(line: string, token = tokens.full, headers = {}): Promise<string> {
    const [method = '', path] = line.split(' ');
    const response = await fetch(`${url}/${path}`, {
      method,
      headers: { authorization: `Bearer ${token}`, ...headers },
    });
    const text = (await response.text()).trim();
    return response.ok ? text : `${response.status}`;
  }
  const mails = recipes.queue('shop/mails');
  await mails.push('a secret value', { attempts: 1 });
  await (await mails.take()).fail('a secret error\u001b[2J');
  await mails.push('later', { delayMs: 3_600_000, uniqueId: 'u' });
  await recipes.queue(odd).push(odd);
  await recipes.election('shop/relay').campaign('a secret address');
  return { node, recipes, url, full, monitor, shop, call, [Symbol.asyncDispose]: close };
}

for (const worker of [false, true]) {
  test(`clients and the application share the queues, and the node reports them${worker ? ', in worker mode' : ''}`, async (t) => {
    await using stage = await opened(t, worker);
    const { node, recipes, full, shop, call } = stage;
    const mails = shop.queue('shop/mails');
    assert.deepEqual(await full.listQueues(), await recipes.listQueues());
    assert.deepEqual(await full.listLocks(), await recipes.listLocks());
    assert.deepEqual(await mails.find('u'), await recipes.queue('shop/mails').find(2));
    assert.deepEqual([await mails.pause(), await mails.promote(2)], [true, true]);
    const taking = recipes.queue('shop/mails').take();
    assert.equal(await mails.tryTake(), undefined);
    await mails.resume();
    assert.equal((await taking).value, 'later');
    assert.deepEqual(
      (await node.explain()).findings
        .map(({ cause }) => cause)
        .filter((cause) => /job|queue/.test(cause)),
      ['jobs-failed'],
    );
    await until('the metrics have the queue', async () =>
      /^kommander_queue_jobs\{.*machine="background",queue="shop\/mails",state="failed"\} 1$/m.test(
        await call('GET metrics', tokens.monitor),
      ),
    );
  });
}

test('a token for a prefix lists only that, and a read-only one sees counts but no text of the application', async (t) => {
  expectWarnings(t, 'http-callers-refused');
  await using stage = await opened(t, false);
  const { recipes, monitor, shop, call } = stage;
  const failing = recipes.schedule(
    'shop/report',
    '* * * * * *',
    () => Promise.reject(new Error('a secret cause')),
    { onError() {} },
  );
  await until('it has failed', async () => (await failing.status())?.last !== undefined);
  await failing.stop();
  for (const list of ['listQueues', 'listLocks', 'listSchedules'] as const) {
    await assert.rejects(shop[list](), { code: 'PERMISSION_DENIED' });
    assert.equal((await shop[list]({ prefix: 'shop/' })).length, 1);
    assert.match(JSON.stringify(await monitor[list]()), /shop/);
    await assert.rejects(monitor[list]({ prefix: 'x'.repeat(257) }), { code: 'INVALID_ARGUMENT' });
  }
  assert.equal(await call('GET v1/recipes', tokens.shop), '403');
  assert.match(await call('GET v1/recipes'), /secret cause.*secret address/);
  for (const path of [
    'v1/recipes',
    'v1/queues',
    'v1/locks',
    'v1/schedules',
    'v1/cluster',
    'metrics',
  ]) {
    const answer = await call(`GET ${path}`, tokens.monitor);
    assert.match(answer, /shop\//, path);
    assert.doesNotMatch(answer, /secret/, path);
  }
  for (const line of [
    'GET jobs?state=failed',
    'GET job?id=1',
    'POST cancel?id=1',
    'POST promote?id=2',
    'POST pause',
    'POST resume',
    'POST drain',
  ]) {
    assert.equal(
      await call(line.replace(' ', ' v1/queues/shop/mails/'), tokens.monitor),
      '403',
      line,
    );
    assert.equal(await call(line.replace(' ', ' v1/queues/other/'), tokens.shop), '403', line);
  }
  await assert.rejects(monitor.queue('shop/mails').find(1), { code: 'PERMISSION_DENIED' });
});

test('plain HTTP and the command line look after a queue, and its texts stay text', async (t) => {
  await using stage = await opened(t, false);
  const { recipes, url, call } = stage;
  const run = async (line: string): Promise<string> => {
    const variables = { KOMMANDER_URL: url, KOMMANDER_HTTP_TOKEN: tokens.full };
    const { code, stdout, stderr } = await runCommand(line.split(' '), variables);
    assert.ok(!stdout.includes('\u001b'), line);
    return `${code} ${stdout}${stderr}`;
  };
  assert.match(
    await run('queue list'),
    /^0 name .*\nother\\n\\u001b\[31m +1 +0 +0 +0 .* open\nshop\/mails +0 +0 +1 +1 +- +open\n$/,
  );
  assert.match(
    await run('queue jobs shop/mails'),
    /\n2 +delayed +0 +due .*"later"\n1 +failed +1 +a secret error.*\n$/,
  );
  assert.match(await run('queue find shop/mails --unique-id u'), /^0 id +2\n/);
  assert.match(await run('queue promote shop/mails 1'), /^1 no delayed job has the id 1/);
  assert.match(await run('lock --list shop/'), /\nshop\/relay +a secret address +\d+ +0\n$/);
  assert.match(await run('explain'), /the queue "shop\/mails" has jobs that have failed/);
  const path = 'v1/queues/shop/mails';
  assert.match(await call(`GET ${path}/job?unique-id=u`), /^\{"job":\{"id":2,/);
  assert.match(await call(`GET ${path}/jobs?state=failed`), /^\{"jobs":\[\{"id":1,/);
  for (const wrong of [
    'job',
    'job?id=1&unique-id=u',
    'jobs',
    'jobs?state=done',
    'jobs?state=ready&limit=1001',
  ])
    assert.equal(await call(`GET ${path}/${wrong}`), '400', wrong);
  assert.equal(await call(`POST ${path}/pause`), '{"changed":true}');
  assert.equal(await call(`POST ${path}/cancel?id=1`), '{"found":true}');
  const drain = () => call(`POST ${path}/drain`, tokens.full, { 'idempotency-key': 'k' });
  assert.equal(await drain(), '{"count":1}');
  await recipes.queue('shop/mails').push('after the drain');
  assert.equal(await drain(), '{"count":1}');
  assert.equal(await run('queue drain shop/mails'), '0 removed 1 job\n');
});
