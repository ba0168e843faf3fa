// Calls of a service through failures, deployments and other kinds of nodes.
// Slow: the nodes run in real time.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { writeFile } from 'node:fs/promises';
import path from 'node:path';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { z } from 'zod';
import { installedCommand } from '../../../scripts/installed-command.ts';
import { createClient } from '../../../src/client/with-recipes.ts';
import { command, defineMachine, openNode } from '../../../src/index.ts';
import { openProcesses } from '../../support/node-process.ts';
import { complaintsOfCompiler, inDirectory, root, runProgram } from '../../support/pages.ts';
import { until } from '../../support/until.ts';
import { shop } from './shop.ts';
import { fullToken, openPorts } from './support.ts';

const run = promisify(execFile);
const patient = { timeoutMs: 50_000 };

/** Loses every fifth answer, after the node has given it. */
function losingFetch(bodies: string[]): (url: string, init: RequestInit) => Promise<Response> {
  return async (url, init) => {
    const count = bodies.push(Buffer.from(init.body as Uint8Array).toString());
    const response = await fetch(url, init);
    if (count % 5 !== 0) return response;
    await response.arrayBuffer();
    throw new Error('the answer is lost');
  };
}

/** A program with the types that `openapi-typescript` has generated, which precede it. */
const generatedClient = `
import createClient from 'openapi-fetch';

const client = createClient<paths>({ baseUrl: 'URL' });
const params = { header: { 'Idempotency-Key': 'generated' } };
const body = { show: 'generated', seats: 3 };
for (const _ of [1, 2]) await client.POST('/v1/services/shop/offer', { body, params });
const booked = await client.POST('/v1/services/shop/book', { body: { ...body, seats: 2 } });
const { error } = await client.POST('/v1/services/shop/book', { body });
const free = await client.POST('/v1/services/shop/free', { body: body.show });
const left = error && 'cause' in error ? error.cause?.free : undefined;
console.log([booked.data?.free, left, free.data] satisfies (number | undefined)[]);
// @ts-expect-error The seats are missing.
await client.POST('/v1/services/shop/book', { body: { show: 'a' } });
`;

test('three processes that serve a file', async (t) => {
  const flags = [path.join(import.meta.dirname, 'shop.ts')];
  const nodes = await openProcesses(t, ['a', 'b', 'c'], { flags });
  const urls = nodes.map(({ url }) => url);

  await t.test('pass the linter of OpenAPI, and serve a generated client', async () => {
    await inDirectory(async (directory) => {
      const document = await (await fetch(`${urls[0]}/v1/openapi.json`)).text();
      await writeFile(path.join(directory, 'api.json'), document);
      const quiet = { REDOCLY_TELEMETRY: 'off', REDOCLY_SUPPRESS_UPDATE_NOTICE: 'true' };
      const options = { cwd: directory, env: { ...process.env, ...quiet } };
      const redocly = path.join(root, 'node_modules/.bin/redocly');
      await run(process.execPath, [redocly, 'lint', 'api.json'], options);
      const generator = installedCommand('openapi-typescript', '7.13.0', 'typescript@5.9.3');
      const { stdout: types } = await run(process.execPath, [generator, 'api.json'], options);
      await writeFile(
        path.join(directory, 'main.ts'),
        types + generatedClient.replace('URL', urls[1] ?? ''),
      );
      const strict = '--ignoreConfig --noEmit --strict --skipLibCheck --module nodenext main.ts';
      assert.equal(complaintsOfCompiler(directory, strict.split(' ')), '');
      assert.equal(await runProgram(directory, 'main.ts'), '[ 1, 1, 1 ]\n');
    });
  });

  await t.test(
    'apply each command once through lost answers, a split, a merge and a kill',
    async () => {
      const bodies: string[] = [];
      const losing = createClient({ urls, batch: true, fetch: losingFetch(bodies), ...patient });
      const service = losing.service<typeof shop>('shop');
      const counts = Array<number>(24).fill(0);
      async function during(change: () => Promise<unknown>): Promise<void> {
        let restCount = Infinity;
        const writers = counts.map(async (_, at) => {
          const show = `show${at}`;
          while (restCount-- > 0) {
            const expected = (counts[at] ?? 0) + 1;
            // Among the calls are some that a group leaves out, and some with keys of their own.
            if (at === 0)
              await assert.rejects(
                service.book({ show, seats: 13 }),
                ({ code }: { code: string }) =>
                  ['PERMISSION_DENIED', 'OUTCOME_UNKNOWN'].includes(code),
              );
            const options = at === 1 ? { idempotencyKey: `order${expected}` } : {};
            assert.equal(await service.offer({ show, seats: 1 }, options), expected);
            counts[at] = expected;
          }
        });
        const changing = change().finally(() => {
          restCount = 200;
        });
        await Promise.all([changing, ...writers]);
      }
      const post = (action: string, fields: object) => async () => {
        const init = { method: 'POST', body: JSON.stringify(fields) };
        return (await fetch(`${urls[0]}/v1/partitions/${action}`, init)).ok;
      };
      const rangesOf = async (): Promise<number[]> => {
        const { partitions } = (await (await fetch(`${urls[0]}/v1/partitions`)).json()) as {
          partitions: { partition: number; machine?: string }[];
        };
        return partitions.filter(({ machine }) => machine === 'shop').map((each) => each.partition);
      };
      await during(async () => {});
      const before = await rangesOf();
      await during(() => until(post(`${before[0]}/split`, {}), 50));
      const added = (await rangesOf()).find((id) => !before.includes(id));
      await during(() => until(post(`${before[0]}/merge`, { source: added }), 50));
      await during(async () => await nodes[0]?.end('SIGKILL'));
      const plain = createClient({ urls, ...patient }).service<typeof shop>('shop');
      assert.deepEqual(await Promise.all(counts.map((_, at) => plain.free(`show${at}`))), counts);
      assert.ok(bodies.some((body) => /"op":"commands".*"ageMs"/.test(body)));
    },
  );
});

test('a node without a replica passes calls on, alone and in groups', async (t) => {
  const options = { machines: { shop }, partitions: 2, replicationFactor: 1 };
  const ports = await openPorts(options, options);
  t.after(() => ports.close());
  const [node] = ports.nodes;
  const service = ports
    .client({ urls: ports.urls.slice(0, 1), ...patient })
    .service<typeof shop>('shop');
  const shows = Array.from({ length: 20 }, (_, at) => `show${at}`);
  await service.total();
  await until(() =>
    Boolean(node?.status().partitions.some((each) => each.machine && !each.hasReplica)),
  );
  for (const note of [new Date(1), 2n]) {
    const results = await Promise.all(shows.map((show) => service.note({ show, note })));
    assert.deepEqual(results, Array(20).fill(note));
  }
  assert.deepEqual(
    await Promise.all(shows.map((show) => service.noteOf(show))),
    Array(20).fill(2n),
  );
});

const first = defineMachine({
  initial: () => ({}),
  commands: { who: command({ public: true }, (_, __, { caller }) => caller) },
});

test('a client finds the node with the newer code', async (t) => {
  const previous = defineMachine({ initial: () => ({}), commands: { who: () => 'earlier' } });
  const input = z.undefined();
  const commands = { who: command({ input, public: true }, () => 'later') };
  const second = defineMachine({ initial: () => ({}), commands, version: 2, previous });
  const ports = await openPorts(
    { machines: { guests: previous } },
    { machines: { guests: second } },
  );
  t.after(() => ports.close());
  const service = ports.client(patient).service<typeof second>('guests');
  for (const _ of [1, 2])
    assert.deepEqual(await Promise.all([service.who(), service.who()]), ['earlier', 'earlier']);
});

test('a node in a worker thread serves its services', async () => {
  await inDirectory(async (data) => {
    const http = { listen: '127.0.0.1:0', tokens: [`${fullToken} id=ann`] };
    await using node = await openNode({ data, worker: true, machines: { first, shop }, http });
    const client = createClient({ urls: [node.http?.url ?? ''], token: fullToken, ...patient });
    const service = client.service<typeof first>('first');
    for (const _ of [1, 2])
      assert.deepEqual(await Promise.all([service.who(), service.who()]), ['ann', 'ann']);
    assert.equal(await client.service<typeof shop>('shop').free('hamlet'), 0);
  });
});
