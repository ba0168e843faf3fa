// No request ends a server with a small heap, however many wrong items it has.
// Slow: a real process parses many megabytes.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { globSync } from 'node:fs';
import { test } from 'node:test';
import { packValue, unpackValue } from '../../src/client/protocol/values.ts';
import { NodeProcess } from '../support/node-process.ts';
import { read, root } from '../support/pages.ts';
import { freePorts } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { untilPasses } from '../support/until.ts';

const many = <Item>(length: number, make: (at: number) => Item): Item[] =>
  Array.from({ length }, (_, at) => make(at));
const listOf = (item: string, bytes: number): string =>
  `[${`${item},`.repeat(bytes / (item.length + 1))}${item}]`;
/** These are stopped before it is known whether the input is wrong. */
const undecided = ['valibotAsync', 'zodCaught'];
const ofLists = [
  ...undecided,
  ...[
    'valibot',
    'valibotUnion',
    'valibotLazy',
    'zod',
    'zodAsync',
    'zodLate',
    'zod3',
    'zod3Async',
    'zod3Lazy',
  ],
  ...['arktype', 'arktype2', 'arktypePiped'],
];

/** An input of about `count` items for each command. */
function inputsOf(count: number, item: () => object): [name: string, input: unknown][] {
  const side = Math.floor(count ** 0.25);
  const pairs = many(count / 4, (at) => [at, item()] as const);
  return [
    ...ofLists.map((name): [string, unknown] => [name, many(count, item)]),
    ['zodFiltered', many(count, item)],
    ['zodPiped', many(count, item)],
    ['zodCloned', { list: many(count / 4, item) }],
    ['nested', many(side, () => many(side, () => many(side, () => many(side, item))))],
    ['record', Object.fromEntries(pairs)],
    ['set', new Set(many(count / 4, item))],
    ['map', new Map(pairs.slice(0, count / 8))],
  ];
}

test('a server with a heap of 128 MiB', async (t) => {
  const [port, peerPort] = await freePorts(2);
  const flags = [
    '--data',
    temporaryDirectory(t),
    '--http',
    `127.0.0.1:${port}`,
    '--listen',
    `127.0.0.1:${peerPort}`,
  ];
  const serve = ['dist/server/main.js', 'serve', '--machines', 'test/fixtures/wide-services.ts'];
  await using server = new NodeProcess(serve, {
    // As `kommander doctor` advises. Otherwise V8 sizes the young generation by the host's memory.
    command: [process.execPath, '--max-old-space-size=128', '--max-semi-space-size=4'],
    t,
    flags,
    cwd: root,
  });
  async function send(path: string, body: string, method = 'POST'): Promise<string> {
    const headers = { 'content-type': 'application/json' };
    const answer = await fetch(`http://127.0.0.1:${port}${path}`, { method, headers, body }).catch(
      (cause: unknown) =>
        assert.fail(
          new Error(`${path} ${body.slice(0, 80)}\n${server.stderr.slice(-3_000)}`, { cause }),
        ),
    );
    return `${answer.status} ${await answer.text()}`;
  }
  const callOf = (name: string, input: unknown) => ({
    op: 'service',
    service: 'shop',
    name,
    input: packValue(input),
    idempotencyKey: randomUUID(),
  });
  const call = (name: string, input: unknown) =>
    send('/v1/services', JSON.stringify(callOf(name, input)));
  await untilPasses(
    async () => server.child.exitCode ?? assert.match(await call('valibot', []), /^200/),
  );

  await t.test('gives wide valid inputs to their commands unchanged', async () => {
    const line = () => Object.fromEntries(Array.from('abcdefghij', (name, at) => [name, at]));
    for (const [name, input] of [
      ...inputsOf(1_000, line),
      ['anything', many(9_000, line)] as const,
    ]) {
      const answer = await call(name, input);
      assert.match(answer, /^200/, `${name}: ${answer}`);
      const { result } = JSON.parse(answer.slice(4)) as { result: string };
      assert.deepEqual(unpackValue(result), input, name);
    }
    const dates = JSON.stringify(many(2_000, (at) => new Date(at)));
    assert.equal(await send('/v1/services/shop/dates', dates), `200 ${dates}\n`);
  });

  await t.test('names the one wrong item of a wide input', async () => {
    assert.match(await call('dates', [...many(2_000, () => new Date(0)), 1]), /^400 .* 2000: /);
  });

  await t.test('refuses a wide input of wrong items, with every library', async () => {
    for (const [name, input] of inputsOf(300_000, () => ({})))
      assert.match(
        await call(name, input),
        undecided.includes(name) ? /^429 .*"retryable":true/ : /^400 .*(Invalid|Required|must be)/,
      );
    for (const name of ['zod', 'zodPiped', 'zod3', 'dates'])
      assert.match(await send(`/v1/services/shop/${name}`, listOf('0', 1e6)), /^400/, name);
    const ofOperator = { service: 'shop', name: 'valibot', input: listOf('{}', 1e6) };
    assert.match(await send('/v1/call', JSON.stringify(ofOperator)), /^400/);
  });

  await t.test('refuses wrong lists that are near the limit', async () => {
    for (const name of ofLists.filter((each) => each !== 'zodCaught'))
      for (const count of [3_000, 8_000])
        assert.match(
          await call(
            name,
            many(count, () => ({})),
          ),
          /^4/,
          name,
        );
  });

  await t.test('refuses a batch of narrow wrong inputs', async () => {
    for (const name of ['valibot', 'valibotAsync']) {
      const batch = many(256, () =>
        callOf(
          name,
          many(500, () => ({})),
        ),
      );
      const answer = await send('/v1/batch', JSON.stringify(batch));
      assert.equal(answer.match(/INVALID_ARGUMENT|QUEUE_FULL/g)?.length, 256);
    }
  });

  await t.test('refuses an input that repeats one long text', async () => {
    const input = `d[${listOf('1', 900)},"${'x'.repeat(900_000)}"]`;
    const body = JSON.stringify({ ...callOf('anything', 0), input });
    assert.match(await send('/v1/services', body), /^400 .*the same parts too many times/);
  });

  await t.test('answers wide bodies at every route', async () => {
    const sources = globSync('src/{http,server,recipe-routes}/**/{routes,group}.ts', { cwd: root });
    const routes = [
      ...sources
        .map(read)
        .join()
        .matchAll(/'(POST|PUT) (\/v1\/\S+)':/g),
    ];
    assert.ok(routes.length > 50, 'the routes are found');
    const lists = ['migrations', 'keys', 'members', 'partitions', 'parts', 'rows', 'add', 'then'];
    for (const [, method, pattern = ''] of routes) {
      const path = pattern.replaceAll(/\{.*?\}/g, '7');
      // Every size up to the limit of the route.
      for (const bytes of [4e3, 1e6, 4e6, 8e6]) {
        const list = listOf('{}', bytes);
        const answer = await send(path, `{"wide":${list}}`, method);
        if (/is larger than/.test(answer)) break;
        if (!answer.startsWith('400')) continue;
        for (const body of [list, ...lists.map((name) => `{"${name}":${list}}`)])
          assert.doesNotMatch(await send(path, body, method), /^500/, path);
      }
    }
    assert.match(await call('valibot', []), /^200/);
  });
});
