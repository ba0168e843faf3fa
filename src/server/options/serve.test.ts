// The options of `serve`: precedence, defaults, and a clear refusal of everything bad or unknown.

import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { inspect } from 'node:util';
import { KommanderError } from '../../base/errors.ts';
import { isOfService } from '../input/variables.ts';
import { readServeOptions } from './serve.ts';
import { type ServeOptionName, serveOptionTable } from './serve-table.ts';
import { variableOf } from './table.ts';

const members = 'a=127.0.0.1:8001,b=127.0.0.1:8002,c=127.0.0.1:8003';
const names = Object.keys(serveOptionTable) as ServeOptionName[];
const complete = { nodeId: 'a', members, data: '/tmp/a' };

function refusal(sources: Parameters<typeof readServeOptions>[0]): KommanderError {
  try {
    readServeOptions(sources);
  } catch (error) {
    assert.ok(error instanceof KommanderError, String(error));
    assert.equal(error.code, 'INVALID_OPTION');
    return error;
  }
  throw new Error('bad options were taken');
}

test('three options are enough, the others have stated defaults', () => {
  assert.deepEqual(readServeOptions({ flags: complete, environment: {} }), {
    nodeId: 'a',
    members: { a: '127.0.0.1:8001', b: '127.0.0.1:8002', c: '127.0.0.1:8003' },
    listen: '127.0.0.1:8001',
    advertise: '127.0.0.1:8001',
    discovery: 'static',
    transport: 'socket',
    insecure: false,
    http: '127.0.0.1:7101',
    httpKeepAliveMs: 60_000,
    data: '/tmp/a',
    tickMs: 50,
    electionTicks: 20,
    checkpointBytes: 67_108_864,
    sessionsMax: 1_000_000,
    watchesMax: 1_024,
    watchHistoryBytes: 33_554_432,
    snapshotsFrom: 'leader',
    protocolVersionMax: 2,
    logLevel: 'info',
    stopWithParent: false,
  });
});

test('a flag wins over a variable, and a variable over the file', () => {
  const file = JSON.stringify({
    nodeId: 'a',
    members: { a: '127.0.0.1:8001' },
    data: '/file',
    partitions: 3,
    tickMs: 30,
    electionTicks: ' 10 ',
    stopWithParent: true,
  });
  const options = readServeOptions({
    flags: { config: 'k.json', partitions: '5' },
    environment: { KOMMANDER_PARTITIONS: '4', KOMMANDER_TICK_MS: '40', PATH: '/bin' },
    readText: (path) => (path === 'k.json' ? file : ''),
  });
  assert.equal(options.partitions, 5);
  assert.equal(options.tickMs, 40);
  assert.equal(options.electionTicks, 10);
  assert.equal(options.data, '/file');
  assert.equal(options.stopWithParent, true);
});

test('every option can be given as a variable, the config file too', () => {
  const values: Record<string, string> = {
    nodeId: 'b',
    members,
    listen: '127.0.0.1:9002',
    advertise: 'node-b.example:9002',
    discovery: 'multicast://239.1.2.3:1901?cluster=x',
    transport: 'rest',
    security: 'mtls',
    insecure: 'true',
    tlsCertificate: 'b.pem',
    tlsKey: 'b.key',
    tlsCa: 'ca.pem',
    tlsPins: 'pins.json',
    secretFile: 'secrets',
    secret: 'a secret',
    http: '[::1]:0',
    httpSecurity: 'tls',
    httpTokenFile: 'tokens',
    httpToken: 'a token',
    httpKeepAliveMs: '900000',
    data: 'd',
    wal: 'memory',
    partitions: '1',
    tickMs: '5',
    electionTicks: '3',
    checkpointBytes: '65536',
    httpOrigins: 'https://app.example',
    sessionMs: '20000',
    sessionsMax: '1',
    watchesMax: '8',
    watchHistoryBytes: '65536',
    snapshotsFrom: 'followers',
    protocolVersionMax: '2',
    logLevel: 'silent',
    stopWithParent: 'true',
  };
  const environment = Object.fromEntries(names.map((name) => [variableOf(name), values[name]]));
  const options = readServeOptions({ flags: {}, environment });
  for (const name of names) {
    if (name === 'members') continue;
    assert.equal(String(options[name]), String(values[name]), name);
  }
  const fromFile = readServeOptions({
    flags: {},
    environment: { KOMMANDER_CONFIG: 'x' },
    readText: () => JSON.stringify(complete),
  });
  assert.equal(fromFile.nodeId, 'a');
});

test('a bad value is refused with its name, the value, where it came from and what would be right', () => {
  const cases: [Record<string, unknown>, RegExp][] = [
    [
      { partitions: 'zero' },
      /--partitions: "zero" is not valid: expected an integer from 1 to 65535/,
    ],
    [{ partitions: '0' }, /--partitions: "0"/],
    [{ partitions: '1.5' }, /--partitions: "1.5"/],
    [{ partitions: '65536' }, /--partitions: "65536"/],
    [
      { wal: 'disk' },
      /--wal: "disk" is not valid: expected one of rocksdb, segment, sqlite, memory/,
    ],
    [{ http: '7101' }, /--http: "7101" is not valid: expected host:port/],
    [{ http: '::1:7101' }, /--http: .* write it as host:port or \[IPv6 address\]:port/],
    [{ advertise: 'a.example.:1' }, /--advertise: .* remove the dot at the end of the name/],
    [{ checkpointBytes: '64ms' }, /--checkpoint-bytes: "64ms" .* or with a unit: kB, MB/],
    [{ tickMs: '1e3' }, /--tick-ms: "1e3" .* or with a unit: ms, s/],
    [{ httpKeepAliveMs: '999' }, /--http-keep-alive-ms: "999" .* from 1000 to 86400000/],
    [{ listen: '127.0.0.1:0' }, /--listen: "127.0.0.1:0" is not valid: .* port above 0/],
    [{ nodeId: 'a b' }, /--node-id: "a b" is not valid: expected 1 to 64 characters/],
    [{ nodeId: 'z' }, /--node-id: "z" is not among the members \(a, b, c\)/],
    [{ members: 'a=127.0.0.1:8001,a=127.0.0.1:8002' }, /--members: .* different ids and endpoints/],
    [{ members: 'a=127.0.0.1:8001,b=127.0.0.1:8001' }, /--members/],
    [{ members: 'a,b,a' }, /--members: .* a node is there twice/],
    [{ members: 'a=h:1,b=H:1' }, /--members: .* H:1 is there twice/],
    [{ members: 'a=h:1,b=h:2=c' }, /--members: .* of b, write it as host:port/],
    [{ members: 'a=h:1,=h:2' }, /--members: .* "" is not a node id/],
    [{ advertise: 'a:0' }, /--advertise: "a:0" is not valid: .* port above 0/],
    [
      { discovery: 'pigeon' },
      /--discovery: "pigeon" is not valid: expected one of static, multicast/,
    ],
    [{ discovery: 'redis://:secret@h:x' }, /--discovery: "redis:\/\/…@h:x" is not valid/],
    [{ members: '' }, /--members/],
    [{ tickMs: '4' }, /--tick-ms: "4" is not valid: expected whole milliseconds from 5 to 10000/],
    [{ electionTicks: '2' }, /--election-ticks: "2"/],
    [{ checkpointBytes: '1' }, /--checkpoint-bytes: "1"/],
    [{ snapshotsFrom: 'b' }, /--snapshots-from: "b" .* expected one of leader, followers/],
    [{ logLevel: 'loud' }, /--log-level: "loud" .* debug, info, warn, error, silent/],
    [{ data: '' }, /--data: "" is not valid/],
    [{ transport: 'pigeon' }, /--transport: "pigeon" .* expected one of socket, grpc, rest/],
    [{ security: 'none' }, /--security: "none" .* expected one of mtls, shared-secret, tls/],
    [{ httpSecurity: 'x' }, /--http-security: "x" .* expected one of tls, mtls/],
    [{ insecure: 'maybe' }, /--insecure: "maybe" .* expected true or false/],
    [{ tlsKey: '' }, /--tls-key: "" is not valid: expected the path of a file/],
  ];
  for (const [bad, expected] of cases) {
    const error = refusal({ flags: { ...complete, ...bad }, environment: {} });
    assert.match(error.message, expected);
    assert.match(error.message, /\nsee: kommander serve --help$/);
    assert.equal(error.details.option, Object.keys(bad)[0]);
  }
});

test('members may be named by id alone where discovery finds them', () => {
  const { data } = complete;
  const found = { nodeId: 'b', members: 'a, b,c', data, discovery: 'multicast' };
  const options = readServeOptions({ flags: found, environment: {} });
  assert.deepEqual(options.members, ['a', 'b', 'c']);
  assert.equal(options.listen, '127.0.0.1:8001');
  const file = JSON.stringify({ ...found, members: ['a', 'b'], listen: '0.0.0.0:9000' });
  const sources = { flags: { config: 'k' }, environment: {}, readText: () => file };
  assert.deepEqual(readServeOptions(sources).members, ['a', 'b']);
  assert.equal(readServeOptions(sources).advertise, '0.0.0.0:9000');
  // A list of ids alone has no addresses.
  const { message } = refusal({ flags: { ...found, discovery: 'static' }, environment: {} });
  assert.match(
    message,
    /^--discovery: "static" is not valid: it cannot find nodes, and --members has no endpoints/,
  );
  const { message: unknown } = refusal({ flags: { ...found, nodeId: 'd' }, environment: {} });
  assert.match(unknown, /--node-id: "d" is not among the members \(a, b, c\)/);
});

test('all problems are reported at once, each with its origin', () => {
  const error = refusal({
    flags: { config: 'k.json', wal: 'x' },
    environment: { KOMMANDER_TICK_MS: 'fast' },
    readText: () => '{"partitions": -1, "node": "a"}',
  });
  assert.match(error.message, /^--wal: "x" is not valid/m);
  assert.match(error.message, /^KOMMANDER_TICK_MS: "fast" is not valid/m);
  assert.match(error.message, /^"partitions" in k\.json: -1 is not valid/m);
  assert.match(
    error.message,
    /^"node" in k\.json: there is no such option\nvalid options: nodeId, .*$/m,
  );
  assert.match(error.message, /^--node-id is required$/m);
});

test('a durable log needs a directory, one in memory does not', () => {
  const { data: _, ...rest } = complete;
  for (const wal of ['rocksdb', 'segment', 'sqlite']) {
    const { message } = refusal({ flags: { ...rest, wal }, environment: {} });
    assert.match(message, new RegExp(`--data is required with --wal ${wal}`));
  }
  assert.equal(
    readServeOptions({ flags: { ...rest, wal: 'memory' }, environment: {} }).data,
    undefined,
  );
});

test('an unknown KOMMANDER_ variable is refused with the valid ones', () => {
  const error = refusal({ flags: complete, environment: { KOMMANDER_PARTITION: '4' } });
  assert.match(error.message, /unknown environment variable KOMMANDER_PARTITION\n/);
  assert.match(error.message, /valid variables: KOMMANDER_NODE_ID, .*KOMMANDER_CONFIG/);
});

test('a variable with the quotes and blanks of a file of variables is taken without them; a secret or a path is not touched', () => {
  const environment = {
    KOMMANDER_NODE_ID: '"a"',
    KOMMANDER_PARTITIONS: " '4' ",
    KOMMANDER_LOG_LEVEL: 'warn\r',
    KOMMANDER_TLS_CA: '"ca.pem"',
    KOMMANDER_SECRET: '"a secret" ',
  };
  const { nodeId: _, ...flags } = complete;
  const options = readServeOptions({ flags, environment });
  const { nodeId, partitions, logLevel, tlsCa, secret } = options;
  assert.deepEqual([nodeId, partitions, logLevel], ['a', 4, 'warn']);
  assert.deepEqual([tlsCa, secret], ['"ca.pem"', '"a secret" ']);
  const { message } = refusal({ flags: complete, environment: { KOMMANDER_TICK_MS: '' } });
  assert.match(
    message,
    /^KOMMANDER_TICK_MS: it is empty: give it a value, or remove the variable$/m,
  );
});

test('a data directory that only a shell would have understood is not made; one that is there is used', (t) => {
  for (const [data, expected] of [
    ['~/a', /--data: there is no "~\/a", and only a shell knows what ~ is/],
    ['"/tmp/a"', /--data: .* the quotes are a part of it/],
    ['/tmp/none/a\r', /--data: .* it begins or ends with a blank or a line end/],
  ] as const) {
    assert.match(refusal({ flags: { ...complete, data }, environment: {} }).message, expected);
  }
  const data = mkdtempSync(join(tmpdir(), 'kommander-data-')).concat(' ');
  mkdirSync(data);
  t.after(() => {
    for (const path of [data, data.trimEnd()]) rmSync(path, { recursive: true });
  });
  assert.equal(readServeOptions({ flags: { ...complete, data }, environment: {} }).data, data);
});

test('variables that Kubernetes and Docker set for a service called kommander are passed over', () => {
  const environment = {
    KOMMANDER_SERVICE_HOST: '10.96.12.34',
    KOMMANDER_SERVICE_PORT_HTTP: '7101',
    KOMMANDER_HTTP_PORT: 'tcp://10.96.12.34:7101',
    KOMMANDER_PORT_7101_TCP_ADDR: '10.96.12.34',
    KOMMANDER_NAME: '/web/kommander',
    KOMMANDER_ENV_NODE_VERSION: '24',
  };
  readServeOptions({ flags: complete, environment });
  // The same names, as an operator would write them for this program.
  const written = { ...environment, KOMMANDER_HTTP_PORT: '7101', KOMMANDER_NAME: 'a' };
  const { message } = refusal({ flags: complete, environment: written });
  assert.match(message, /^unknown environment variable KOMMANDER_HTTP_PORT, KOMMANDER_NAME\n/);
  for (const name of [...names, 'config'])
    assert.ok(!isOfService(variableOf(name), 'tcp://10.96.12.34:7101'), name);
});

test('common mistakes in the JSON of a config file are reported with their line, and so is a repeated name', () => {
  for (const [text, expected] of [
    ['{ // fast\n  "wal": "memory"\n  "zone": "a"\n}', /is not JSON: .*line 3/],
    ['wal: memory\nlisten: [::1]:8001', /is not YAML: line 2: .* in quotes$/m],
    ['members:\n\ta: h:1', /is not YAML: line 2: indent with spaces/],
    ['wal: memory\n---\nzone: a', /is not YAML: line 2: a second document/],
    ['wal: *none', /an alias \(\*name\) is unknown/],
    ['wal: memory\n"wal": sqlite', /names "wal" twice/],
    ['tickMs: 40\ntick-ms: 50', /"tick-ms" in k\.json: it is the same option as "tickMs"/],
    ['node-id: ~\njoin: h:1', /--node-id is required/],
    ['http-token-file:', /"" is not valid: expected the path of a file/],
    ['http-token: hunter2', /a secret does not belong there/],
    ["{'wal': 'memory'}", /; line 1: JSON has only straight double quotes$/m],
    ['{"tickMs": 40, "tickMs": 50}', /k\.json names "tickMs" twice in one object/],
    ['{"members": {"a": "h:1", "\\u0061": "h:2"}}', /names "a" twice/],
    ['{\0"\0', /looks like UTF-16 without a byte order mark: save it as UTF-8/],
  ] as const) {
    const readText = (): string => text;
    const sources = { flags: { config: 'k.json' }, environment: {}, readText };
    assert.match(refusal(sources).message, expected);
  }
  const number = JSON.stringify({ ...complete, nodeId: 1 });
  const sources = { flags: { config: 'k' }, environment: {}, readText: () => number };
  assert.match(
    refusal(sources).message,
    /"nodeId" in k: 1 is not valid: expected 1 to 64 .*, in quotes/,
  );
});

test('no content of an invalid config file is shown: it may be a secret', () => {
  const readText = (): string => 'hunter2-hunter2-hunter2\n';
  const error = refusal({ flags: { config: 'tokens' }, environment: {}, readText });
  assert.match(error.message, /tokens must contain one JSON object, or lines of YAML/);
  assert.doesNotMatch(inspect(error), /hunter/);
});

test('a config file that is missing, no JSON or no object is refused by its path', () => {
  const sources = { flags: { config: '/none/k.json' }, environment: {} };
  assert.match(refusal(sources).message, /--config: \/none\/k\.json cannot be read: ENOENT/);
  for (const text of ['{', '[]', '"a"', 'null']) {
    assert.match(
      refusal({ ...sources, readText: () => text }).message,
      /^--config: \/none\/k\.json /,
    );
  }
});

test('a secret comes from a variable alone: no flag, no file of options, no message has it', () => {
  const environment = { KOMMANDER_SECRET: 'the-secret', KOMMANDER_HTTP_TOKEN: 'the-token' };
  const options = readServeOptions({ flags: { ...complete, secret: 'ignored' }, environment });
  assert.deepEqual([options.secret, options.httpToken], ['the-secret', 'the-token']);
  for (const [name, other] of [
    ['secret', /--secret-file.*KOMMANDER_SECRET/],
    ['httpToken', /--http-token-file.*KOMMANDER_HTTP_TOKEN/],
  ] as const) {
    const readText = (): string => JSON.stringify({ ...complete, [name]: 'the-secret' });
    const { message } = refusal({ flags: { config: 'k.json' }, environment: {}, readText });
    assert.match(message, other);
    assert.doesNotMatch(message, /the-secret|--secret,|--http-token,/);
  }
  const empty = refusal({ flags: complete, environment: { KOMMANDER_SECRET: '' } });
  assert.match(empty.message, /^KOMMANDER_SECRET: it is empty$/m);
});
