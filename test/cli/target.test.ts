// Which node a command asks and what it sends there: flags, variables, profiles, and several
// addresses.

import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import { homedir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { parseProfiles } from '../../src/cli/remote/profiles.ts';
import { staticDiscovery } from '../../src/discovery/static.ts';
import { openNode } from '../../src/index.ts';
import { nodeUrls } from '../../src/server/input/urls.ts';
import { readServeOptions } from '../../src/server/options/serve.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { grpcTransport } from '../../src/transport/grpc.ts';
import { memoryWal } from '../../src/wal/memory.ts';
import { runCommand } from '../support/command-line.ts';
import { freePorts } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { jsonLines, scriptedNode } from './support.ts';

/** It answers with its name and the token that it got. */
function echoingNode(t: TestContext, name: string): Promise<string> {
  return scriptedNode(t, ({ headers }, response) =>
    response.end(
      `"${name} ${headers.authorization?.replace('Bearer the-token-of-the-', '') ?? '-'}"`,
    ),
  );
}

test('a flag wins over a variable and the default profile, and no token goes to another cluster (slow)', async (t) => {
  const [a, b, c] = [
    await echoingNode(t, 'a'),
    await echoingNode(t, 'b'),
    await echoingNode(t, 'c'),
  ];
  const home = temporaryDirectory(t);
  mkdirSync(join(home, 'kommander'));
  const profiles = { default: { url: [a, b], tokenFile: 'token' }, other: { url: c } };
  writeFileSync(join(home, 'kommander/profiles.json'), JSON.stringify(profiles));
  writeFileSync(join(home, 'kommander/token'), 'the-token-of-the-profile\r\n');
  writeFileSync(join(home, 'token'), 'the-token-of-the-flag');
  const token = { KOMMANDER_HTTP_TOKEN: 'the-token-of-the-variable' };
  const chosen = { KOMMANDER_PROFILE: 'default' };
  const cases: [string, Record<string, string>, string | RegExp][] = [
    ['get k', token, 'a profile'],
    [`get k --token-file ${home}/token`, {}, 'a flag'],
    [`get k --url ${c}`, { KOMMANDER_URL: b }, 'c -'],
    [`get k --url ${c}`, chosen, 'c -'],
    [`get k --url ${b}/`, chosen, 'b profile'],
    ['get k', { KOMMANDER_URL: `"${c}, ${b}"\r`, ...token }, 'c variable'],
    ['--profile other get -- -k', { KOMMANDER_URL: a, ...token, ...chosen }, 'c -'],
    [`--url=${c} members readmit x`, {}, 'c -'],
    [`get k --profile default --url ${a},${c}`, {}, /is not an address of profile "default"/],
    ['get k', { KOMMANDER_URL: c, ...chosen }, /only one of KOMMANDER_PROFILE and KOMMANDER_URL/],
    [`wal repair ${home}`, { KOMMANDER_URL: c }, /a repair uses no default/],
    ['get k --profile prod', {}, /no profile "prod" in .*; it has default, other/],
    ['get k', { KOMMANDER_PROFILE: '' }, /no profile ""/],
    ['get k', { KOMMANDER_URL: '' }, /KOMMANDER_URL: it is empty/],
    ['profiles', { KOMMANDER_PROFILE_FILE: join(home, 'none') }, /cannot be read/],
    [`get k --http ${c}`, {}, /unknown option '--http'; did you mean --url\?\n/],
    ['status --json', {}, /unknown option '--json'; did you mean --output json\?\n/],
  ];
  for (const [line, env, expected] of cases) {
    const { code, stdout, stderr } = await runCommand(line.split(' '), {
      XDG_CONFIG_HOME: home,
      ...env,
    });
    if (typeof expected === 'string') assert.equal(stdout.trim(), `"${expected}"`, line + stderr);
    else assert.deepEqual([code, stdout, expected.test(stderr)], [2, '', true], line + stderr);
  }
});

test('a profile file may come from any editor', async (t) => {
  const file = join(temporaryDirectory(t), 'my profiles.json');
  const env = { KOMMANDER_PROFILE_FILE: file };
  const text = '\uFEFF{\r\n\t"büro": { "url": "A:1, https://b:2/,", "ca": "~/ca.pem" }\r\n}';
  for (const encoding of ['utf8', 'utf16le'] as const) {
    writeFileSync(file, text, encoding);
    const { stdout } = await runCommand(['profiles', '--output', 'json'], env);
    assert.deepEqual(jsonLines(stdout)[0]?.profiles, [
      { name: 'büro', urls: ['http://a:1', 'https://b:2'], ca: join(homedir(), 'ca.pem') },
    ]);
  }
  assert.equal((await runCommand(['profiles', '--names'], env)).stdout, 'büro\n');
  assert.deepEqual(parseProfiles('\n', file), []);
});

test('a mistake in a profile is named, and no secret is shown', () => {
  for (const [text, message] of [
    ['{"url":"a"}', /expected an object, as in/],
    ['{"p":{}}', /"url" must be the address/],
    ['{"p":{"url":[]}}', /it is empty/],
    ['{"p":{"url":"a","tokens":"t"}}', /no key "tokens"; valid keys: url, tokenFile/],
    ['{"p":{"url":"a","token":"SECRET"}}', /name its file in "tokenFile"/],
    ['{"p":{"url":"a","key":"-----BEGIN SECRET"}}', /must be the path of a file/],
    ['{"p":{"url":"http://me:SECRET,1@a"}}', /no name or password/],
    ['p: SECRET\n  url: a', /is not YAML: line 1/],
  ] as const) {
    assert.throws(
      () => parseProfiles(text, '/p.json'),
      (error: Error) => message.test(error.message) && !error.message.includes('SECRET'),
    );
  }
  assert.throws(() => nodeUrls('a:7101,7102', '--url'), /"7102" is not a URL/);
});

test('the variables of commands change nothing for a server', () => {
  const flags = { nodeId: 'a', members: 'a=127.0.0.1:8001', wal: 'memory' };
  const environment = {
    KOMMANDER_URL: '',
    KOMMANDER_PROFILE: 'p',
    KOMMANDER_PROFILE_FILE: '/none',
  };
  assert.deepEqual(
    readServeOptions({ flags, environment }),
    readServeOptions({ flags, environment: {} }),
  );
});

test('nodes that are down, frozen or starting are passed over', async (t) => {
  const down = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
  let timeout = new AbortController();
  t.mock.method(AbortSignal, 'timeout', () => {
    timeout = new AbortController();
    return timeout.signal;
  });
  const frozen = await scriptedNode(t, () => timeout.abort());
  const starting = await scriptedNode(t, (_, response) =>
    response.writeHead(503).end('{"code":"SERVER_STARTING","message":"not yet"}'),
  );
  const urls = [...down, frozen, starting, await echoingNode(t, 'e')];
  const run = (line: string, count: number) =>
    runCommand([...line.split(' '), '--url', urls.slice(0, count).join()]);
  for (const line of ['put k v', 'transfer 1 b'])
    assert.equal((await run(line, 5)).stdout, '"e -"\n');
  assert.match((await run('put k v', 4)).stderr, /not yet \(SERVER_STARTING\)/);
  assert.match(
    (await run('put k v', 3)).stderr,
    /no node answers:\n(.*no server listens.*\n){2}.*within 3000 ms/,
  );
});

test('a read leaves a node that freezes after its probe', async (t) => {
  const timers = t.mock.method(systemClock, 'setTimer');
  let timeout = new AbortController();
  t.mock.method(AbortSignal, 'timeout', () => {
    timeout = new AbortController();
    return timeout.signal;
  });
  let isFrozen = false;
  const freezing = await scriptedNode(t, ({ url }, response) => {
    if (url === '/healthz') return isFrozen ? timeout.abort() : response.end();
    isFrozen = true;
    return timers.mock.calls.at(-1)?.arguments[1]();
  });
  const env = { KOMMANDER_URL: `${freezing},${await echoingNode(t, 'b')}` };
  assert.equal((await runCommand(['get', 'k'], env)).stdout, '"b -"');
});

test('a node that takes no part in the cluster is asked last', async (t) => {
  const nodeWith = (health: object): Promise<string> =>
    scriptedNode(t, ({ url }, response) =>
      response.end(url === '/healthz' ? JSON.stringify(health) : JSON.stringify([health])),
    );
  const idle = [
    ...['refused', 'forming', 'starting', 'removed'].map((status) => nodeWith({ status })),
    nodeWith({ status: 'running', phase: 'joining' }),
  ];
  const urls = await Promise.all(idle);
  const ask = async (...last: string[]): Promise<string> =>
    (await runCommand(['members', '--output', 'json', '--url', [...urls, ...last].join()])).stdout;
  assert.equal(await ask(await nodeWith({ status: 'running' })), '[{"status":"running"}]\n');
  assert.equal(await ask(), '[{"status":"refused"}]\n');
});

test("a change goes on after a refusal that is the node's own, but not after that of the cluster", async (t) => {
  const next = await echoingNode(t, 'b');
  for (const [code, exitCode] of [
    ['NODE_WIPED', 0],
    ['NO_REPLICA', 0],
    ['NO_LEADER', 0],
    ['MEMBERSHIP_REFUSED', 1],
  ] as const) {
    const first = await scriptedNode(t, (_, response) =>
      response.writeHead(503).end(JSON.stringify({ code, message: '', mayHaveCommitted: false })),
    );
    const ended = await runCommand(['members', 'readmit', 'a', '--url', `${first},${next}`]);
    assert.equal(ended.code, exitCode, code);
  }
});

test('the port for nodes is named as such, and passed over (slow)', async (t) => {
  await using node = await openNode({
    nodeId: 'a',
    listen: '127.0.0.1:0',
    wal: memoryWal(),
    transport: grpcTransport(),
    discovery: staticDiscovery({ a: '127.0.0.1:1' }),
    logger: () => {},
  });
  const { endpoint } = node.status();
  const advice = /listens for other nodes \(--listen\).*--http/;
  assert.match((await runCommand(['partitions', '--url', endpoint])).stderr, advice);
  assert.match(await (await fetch(`http://${endpoint}/v1/kv/k`)).text(), advice);
  const urls = `${endpoint},${await echoingNode(t, 'b')}`;
  assert.equal((await runCommand(['put', 'k', 'v', '--url', urls])).stdout, '"b -"\n');
});

test('a read without an answer goes to the next node, and a write never does', async (t) => {
  const dying = await scriptedNode(t, ({ url }, response) =>
    url === '/healthz' ? response.end() : response.destroy(),
  );
  const env = { KOMMANDER_URL: `${dying},${await echoingNode(t, 'b')}` };
  assert.equal((await runCommand(['get', 'k'], env)).stdout, '"b -"');
  for (const line of ['put k v', 'partitions split 1']) {
    const [error] = jsonLines(
      (await runCommand([...line.split(' '), '--output=json'], env)).stderr,
    );
    assert.partialDeepStrictEqual(error, { code: 'OUTCOME_UNKNOWN', mayHaveCommitted: true });
  }
});
