// `kommander upgrade status` against servers, and beside one that lacks its route.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { type TestContext, test } from 'node:test';
import { oldestGeneration } from '../../src/base/release.ts';
import { type Outcome, runCommand } from '../support/command-line.ts';
import { singleServer } from '../support/real-nodes.ts';
import { testFeature } from '../support/test-feature.ts';

function status(url: string, ...flags: string[]): Promise<Outcome> {
  return runCommand(['upgrade', 'status', '--url', url, ...flags]);
}

/** Gives these answers in turn, and the last one from then on. */
async function scripted(t: TestContext, answers: [number, object][]): Promise<string> {
  const server = createServer((request, response) => {
    if (request.url === '/healthz') return void response.end('{}');
    const [code = 500, body] = (answers.length > 1 ? answers.shift() : answers[0]) ?? [];
    response.writeHead(code, { connection: 'close' }).end(JSON.stringify(body));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close());
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

function refusal(code: string): object {
  return { code, message: code };
}

test('the status says how far back a server can go, and what holds a feature off (slow)', async (t) => {
  testFeature(t);
  const [free, held] = await Promise.all([
    singleServer(t),
    singleServer(t, { holdGeneration: oldestGeneration }),
  ]);
  assert.match(
    (await status(free)).stdout,
    new RegExp(
      `to generation ${oldestGeneration}\n.*--hold-generation ${oldestGeneration} prevents`,
    ),
  );
  assert.match(
    (await status(held)).stdout,
    /^the feature of a test.* held back by a \(--hold-generation\)$/m,
  );
});

test('a node without the route is named, and an unsafe restart is exit code 1 (slow)', async (t) => {
  const [url, earlier] = await Promise.all([
    singleServer(t),
    scripted(t, [[404, refusal('ROUTE_NOT_FOUND')]]),
  ]);
  assert.match((await status(earlier)).stderr, /runs an earlier version/);
  const { code, stdout } = await status(url, '--restart', 'a', '--wait', '1');
  assert.match(stdout, /^a restart of a is not safe: .*fewer than three voters/);
  assert.equal(code, 1);
  assert.match((await status(url, '--restart', 'x', '--wait', '600')).stderr, /the members are a/);
  assert.match((await status(url, '--wait', '1')).stderr, /needs --restart/);
});

test('--wait outlasts a node that starts and one that lags', async (t) => {
  const verdict = (isSafe: boolean): object => ({
    nodes: [{ node: 'b', restart: { isSafe } }],
  });
  const url = await scripted(t, [
    [503, refusal('SERVER_STARTING')],
    [200, verdict(false)],
    [200, verdict(true)],
  ]);
  const { code, stdout } = await status(url, '--restart', 'b', '--wait', '600');
  assert.deepEqual([code, stdout], [0, 'a restart of b is safe\n']);
});
