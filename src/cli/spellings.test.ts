// Values as people type them mean what they say: in flags, in variables, and in files of JSON or
// YAML.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nodeUrls } from '../server/input/urls.ts';
import { readServeOptions, type ServeOptions } from '../server/options/serve.ts';
import type { ServeOptionName } from '../server/options/serve-table.ts';
import { variableOf } from '../server/options/table.ts';
import { timeoutMsIn } from './arguments.ts';
import { readDemoOptions } from './demo/options.ts';
import { buildProgram } from './program.ts';
import { parseProfiles } from './remote/profiles.ts';

const usual = { nodeId: 'a', wal: 'memory', members: 'a=h:1' };

function fromFlags(flags: Readonly<Record<string, string | undefined>>): ServeOptions {
  return readServeOptions({ flags: { ...usual, ...flags }, environment: {} });
}

function fromFile(config: string, text: string): ServeOptions {
  return readServeOptions({ flags: { config }, environment: {}, readText: () => text });
}

test('a value means the same in a flag, a variable, JSON and YAML', () => {
  const cases: [ServeOptionName, string, unknown][] = [
    ['tickMs', '50ms', 50],
    ['tickMs', '1.1s', 1_100],
    ['sessionMs', '1h30m', 5_400_000],
    ['httpKeepAliveMs', '2 Minutes', 120_000],
    ['sessionsMax', '100_000', 100_000],
    ['quotaBytes', '10MB', 10_000_000],
    ['quotaBytes', '10MiB', 10_485_760],
    ['quotaBytes', '1.5 gi', 1_610_612_736],
    ['quotaBytes', '2048B', 2_048],
    ['logLevel', 'INFO', 'info'],
    ['logLevel', 'Warning', 'warn'],
    ['security', 'mTLS', 'mtls'],
    ['security', 'SHARED_SECRET', 'shared-secret'],
    ['discovery', 'Multicast?cluster=Ab', 'multicast?cluster=Ab'],
    ['insecure', 'TRUE', true],
    ['insecure', 'yes', true],
    ['balance', '1', true],
    ['memoryGuard', 'Off', false],
    ['join', 'no', undefined],
    ['zone', '01', '01'],
    ['http', 'http://localhost:7101/', 'localhost:7101'],
    ['http', ':7101', '0.0.0.0:7101'],
    ['listen', 'HTTP://[::1]:8001,', '[::1]:8001'],
    ['labels', 'ssd, eu,', ['ssd', 'eu']],
    ['httpOrigins', 'https://App.example:443/,', ['https://app.example']],
    ['members', 'a = :1, b=http://h:2/,', { a: '127.0.0.1:1', b: 'h:2' }],
  ];
  for (const [name, text, value] of cases) {
    const environment = { [variableOf(name)]: text };
    const lines = Object.entries({ ...usual, [name]: text }).map((pair) => pair.join(': '));
    for (const options of [
      fromFlags({ [name]: text }),
      readServeOptions({ flags: { ...usual, [name]: undefined }, environment }),
      fromFile('k.json', JSON.stringify({ ...usual, [name]: text })),
      fromFile('k.yaml', lines.join('\n')),
    ]) {
      assert.deepEqual(options[name], value, `${name}: ${text}`);
    }
  }
  assert.deepEqual(fromFlags({ members: undefined, join: 'http://h:1/, :2,' }).join, [
    'h:1',
    '127.0.0.1:2',
  ]);
});

test('a value that could mean two things, or promises what is not so, is refused', () => {
  for (const [flags, message] of [
    [{ tickMs: '1.000' }, /expected whole milliseconds/],
    [{ tickMs: '1,5s' }, /expected whole milliseconds/],
    [{ tickMs: '5.5ms' }, /expected whole milliseconds/],
    [{ tickMs: '1s 5' }, /expected whole milliseconds/],
    [{ tickMs: `${'0'.repeat(64)}1s` }, /expected whole milliseconds/],
    [{ electionTicks: '5s' }, /expected an integer/],
    [{ splitBytes: '64kB' }, /expected bytes from 65536/],
    [{ labels: ',' }, /expected up to 16 labels/],
    [{ http: 'http://h:1/v1' }, /write it as host:port/],
    [{ http: 'https://h:1' }, /^--http: https:\/\/ does not turn encryption on/],
    [{ members: 'a=https://h:1', security: 'shared-secret' }, /does not turn encryption on/],
    [{ listen: ':1', advertise: ':1' }, /^--advertise: other hosts cannot reach/],
    [{ listen: ':1', members: 'a=:1' }, /^--members: other hosts cannot reach/],
  ] as const) {
    assert.throws(() => fromFlags(flags), { code: 'INVALID_OPTION', message });
  }
  assert.equal(fromFlags({ http: 'https://h:1', httpSecurity: 'tls' }).http, 'h:1');
  assert.equal(fromFlags({ members: 'a=[::1]:1', listen: ':1' }).advertise, '[::1]:1');
});

test('a file may have comments, trailing commas or YAML, and keys that are spelt as flags or variables', () => {
  const expected = fromFlags({ wal: undefined, data: '/a//b #c' });
  for (const [path, text] of [
    ['k.json', '// a\n{"node-id": "a", /* " */ "members": ["a=h:1",], "data": "/a//b #c",}'],
    ['k.json', '{\r"--node-id": "a", # a\r"members": {"a": "h:1"}, "data": "/a//b #c"}'],
    ['/dev/fd/63', '---\nKOMMANDER_NODE_ID: a # a\nmembers:\n  a: h:1\ndata: "/a//b #c"\nzone: ~'],
    ['k.yml', "{node_id: a, members: [a=h:1], data: '/a//b #c'}"],
  ] as const) {
    assert.deepEqual(fromFile(path, text), expected, text);
  }
});

test('profiles may be YAML, with keys that are spelt as flags', () => {
  const text = 'a: &a\n  URL: :7101/\n  token-file: /t\nb:\n  <<: *a\n';
  const [a, b] = parseProfiles(text, '/profiles.yaml');
  assert.deepEqual(a, { name: 'a', urls: ['http://127.0.0.1:7101'], tokenFile: '/t' });
  assert.deepEqual(b, { ...a, name: 'b' });
  const twice = 'a: {url: h, tokenFile: /t, token-file: /u}';
  assert.throws(() => parseProfiles(twice, '/p.yaml'), /"tokenFile" is there in two spellings/);
});

test('other commands take the same spellings', () => {
  assert.deepEqual(['600', '10m', '1.1s'].map(timeoutMsIn), [600_000, 600_000, 1_100]);
  for (const bad of ['0', '', '1.000', '0.5ms', '12d']) assert.throws(() => timeoutMsIn(bad));
  assert.deepEqual(nodeUrls(':7101,', '--url'), ['http://127.0.0.1:7101']);
  const demo = readDemoOptions({ seconds: '2m', fillMib: '1GiB', wal: 'SQLite' });
  assert.deepEqual([demo.seconds, demo.fillMib, demo.wal], [120, 1_024, 'sqlite']);
  const program = buildProgram('');
  program.parseOptions(['--output', 'JSON']);
  assert.equal(program.opts().output, 'json');
  const serve = program.commands.find((command) => command.name() === 'serve');
  serve?.parseOptions(['--stop-with-parent', '--insecure=No']);
  assert.deepEqual(serve?.opts(), { stopWithParent: true, insecure: false });
});
