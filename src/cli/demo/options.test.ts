// The options of the demo: defaults, and refusals before anything is started.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { readDemoOptions } from './options.ts';

test('without flags the demo runs until it is stopped, with a durable log and without killing nodes', () => {
  assert.deepEqual(readDemoOptions({}), {
    grow: false,
    split: false,
    json: false,
    partitions: 8,
    data: '.kommander',
    clients: 512,
    discovery: 'static',
    transport: 'socket',
    wal: 'segment',
  });
  const given = { seconds: '30', killLeaderEvery: '5', json: true, partitions: '16' };
  const options = readDemoOptions(given);
  assert.deepEqual(
    [options.seconds, options.killLeaderEvery, options.json, options.partitions],
    [30, 5, true, 16],
  );
});

test('bad values are refused with their name, the value and the valid options', () => {
  const cases: [Record<string, unknown>, RegExp][] = [
    [{ seconds: '0' }, /--seconds: "0" is not valid: expected whole seconds from 1 to 86400/],
    [{ seconds: 'ten' }, /--seconds: "ten"/],
    [{ seconds: '1.5' }, /--seconds: "1.5"/],
    [{ killLeaderEvery: '0' }, /--kill-leader-every: "0"/],
    [
      { partitions: '2000' },
      /--partitions: "2000" is not valid: expected an integer from 1 to 1024/,
    ],
    [
      { wal: 'paper' },
      /--wal: "paper" is not valid: expected one of rocksdb, segment, sqlite, memory/,
    ],
    [{ grow: true, seconds: '5' }, /--seconds cannot be used with --grow/],
    [{ grow: true, killLeaderEvery: '5' }, /--kill-leader-every cannot be used with --grow/],
    [{ split: true, grow: true }, /--grow cannot be used with --split/],
    [{ split: true, partitions: '1' }, /give 2 or more/],
    [{ data: '' }, /--data: ""/],
    [{ clients: '-1' }, /--clients: "-1"/],
    [{ discovery: 'x' }, /--discovery: "x" is not valid: expected one of static, multicast/],
    [{ transport: 'x' }, /--transport: "x" is not valid: expected one of socket, grpc, rest/],
    [{ security: 'tls' }, /--security: "tls" is not valid: expected one of mtls, shared-secret/],
    [{ rotateSecretEvery: '0', security: 'shared-secret' }, /--rotate-secret-every: "0"/],
    [{ rotateSecretEvery: '5', security: 'mtls' }, /--rotate-secret-every needs --security shared/],
  ];
  for (const [flags, message] of cases) {
    assert.throws(() => readDemoOptions(flags), { code: 'INVALID_OPTION', message });
  }
  assert.throws(() => readDemoOptions({ wal: 'x' }), {
    message: /\nsee: kommander demo --help$/,
  });
});

test('killing nodes that keep their log in memory is refused, with the reason', () => {
  assert.throws(() => readDemoOptions({ killLeaderEvery: '5', wal: 'memory' }), {
    code: 'INVALID_OPTION',
    message: /a killed node forgets everything that it\nacknowledged/,
  });
  assert.equal(readDemoOptions({ wal: 'memory' }).wal, 'memory');
});
