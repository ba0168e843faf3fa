// No included log store, transport or discovery ignores an option silently. Those whose releases
// have ignored unknown options give a warning, and the others refuse them.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { consulDiscovery } from '../../src/discovery/consul.ts';
import { dnsDiscovery } from '../../src/discovery/dns.ts';
import { etcdDiscovery } from '../../src/discovery/etcd.ts';
import { multicastDiscovery } from '../../src/discovery/multicast.ts';
import { redisDiscovery } from '../../src/discovery/redis.ts';
import { blueprintOf } from '../../src/ports/portable.ts';
import { grpcTransport } from '../../src/transport/grpc.ts';
import { memoryNetwork } from '../../src/transport/memory.ts';
import { restTransport } from '../../src/transport/rest.ts';
import { socketTransport } from '../../src/transport/socket.ts';
import { durableWal } from '../../src/wal/durable.ts';
import { memoryWal } from '../../src/wal/memory.ts';
import { rocksdbWal } from '../../src/wal/rocksdb.ts';
import { segmentWal } from '../../src/wal/segment.ts';
import { sqliteWal } from '../../src/wal/sqlite.ts';

const path = 'never opened';

for (const [make, known] of [
  [sqliteWal, { path }],
  [segmentWal, { path, segmentBytes: 65_536 }],
  [rocksdbWal, { path, reserveBytes: 0 }],
  [durableWal, { path, logger: () => {} }],
  [memoryWal, {}],
  [memoryNetwork, { encode: false, outboxFramesMax: 1, outboxBytesMax: 1, frameBytesMax: 1 }],
  [memoryNetwork().transport, {}],
] as const) {
  test(`${make.name} warns of an option that it does not have, and of no other`, (t) => {
    const warnings = warningsIn(t);
    make({ ...known, absent: undefined } as never);
    assert.deepEqual(warnings, []);
    make({ ...known, revision: 'v1' } as never);
    assert.equal(warnings.length, 1);
    assert.match(String(warnings[0]), new RegExp(`${make.name} has no option revision`));
  });
}

test('the warning lists the options, and names the one that was misspelt', (t) => {
  const warnings = warningsIn(t);
  segmentWal({ path, segment_bytes: 1 } as never);
  memoryWal(...([{ path }] as unknown as []));
  assert.deepEqual(warnings, [
    'segmentWal has no option segment_bytes, and ignores it; its options are path, segmentBytes, files, snapshotFiles. Did you mean segmentBytes?',
    'memoryWal has no option path, and ignores it; it takes no options',
  ]);
});

test('a factory that is used as a callback does not take its argument for options', (t) => {
  const warnings = warningsIn(t);
  assert.equal(['a', null].map(memoryWal).length, 2);
  assert.deepEqual(warnings, []);
});

test('a worker thread, which makes the store again, has nothing to warn of', (t) => {
  warningsIn(t);
  for (const make of [sqliteWal, segmentWal, rocksdbWal, durableWal])
    assert.deepEqual(blueprintOf(make({ path, revision: 'v1' } as never))?.options, { path });
});

test('the other transports and discoveries refuse an option that they do not have', () => {
  const transports = [socketTransport, grpcTransport, restTransport];
  const registries = [redisDiscovery, etcdDiscovery, consulDiscovery];
  for (const make of [...transports, ...registries, multicastDiscovery, dnsDiscovery]) {
    assert.throws(() => make({ revision: 'v1' } as never), {
      code: 'INVALID_OPTION',
      details: { option: 'revision' },
    });
  }
});

function warningsIn(t: TestContext): readonly unknown[] {
  const warnings: unknown[] = [];
  t.mock.method(process, 'emitWarning', (warning: unknown) => void warnings.push(warning));
  return warnings;
}
