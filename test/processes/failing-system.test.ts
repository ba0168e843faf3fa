// No work in the background ends the application's process, whichever call of the operating system
// fails. Afterwards the node works, or has stopped with a typed error.
// Slow: each fault lasts for seconds, in a process of its own.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { isKommanderError, openNode } from '../../src/index.ts';
import { processGauge } from '../../src/node/shared/memory/process-gauge.ts';
import type { FailingSystem } from '../fixtures/failing-system.ts';
import { testCertificates } from '../support/certificates.ts';
import { lacks } from '../support/needs.ts';
import { multicastOf } from '../support/network-namespaces.ts';
import { NodeProcess } from '../support/node-process.ts';
import { freeMembers, freePorts } from '../support/ports.ts';
import { quickStart } from '../support/quick-start.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';

const fixture = join(import.meta.dirname, '../fixtures/failing-system.ts');
const command = ['sh', '-c', 'ulimit -n 512; exec "$@"', 'sh', process.execPath, quickStart];

/** Nothing listens at the port, so a registry's client keeps opening connections. */
const discoveries = {
  multicast: (port: number) => ({ port, interfaces: ['127.0.0.1'], intervalMs: 100 }),
  dns: (port: number) => ({ name: 'raft.test', port, servers: [`127.0.0.1:${port}`], pollMs: 100 }),
  redis: (port: number) => ({ url: `redis://127.0.0.1:${port}` }),
  etcd: (port: number) => ({ url: `http://127.0.0.1:${port}` }),
  consul: (port: number) => ({ url: `http://127.0.0.1:${port}` }),
};

const setups = [
  { wal: 'segment', transport: 'socket', discovery: 'multicast', hasTls: false, worker: false },
  { wal: 'sqlite', transport: 'grpc', discovery: 'dns', hasTls: true, worker: false },
  { wal: 'rocksdb', transport: 'rest', discovery: 'redis', hasTls: false, worker: false },
  { wal: 'memory', transport: 'socket', discovery: 'etcd', hasTls: true, worker: false },
  { wal: 'segment', transport: 'grpc', discovery: 'consul', hasTls: false, worker: true },
] as const;

const faults = [
  { name: 'no descriptor is free', fault: 'descriptors', isBusy: false, ends: /^works/ },
  {
    name: 'no descriptor is free for writes',
    fault: 'descriptors',
    isBusy: true,
    ends: /^(works|stopped)/,
  },
  { name: 'nothing can be measured', fault: 'rss|[mM]em|network', isBusy: true, ends: /^works/ },
  { name: 'every call fails', fault: '.', isBusy: false, ends: /^(works|stopped)/ },
  {
    name: 'every call fails under writes',
    fault: '.',
    isBusy: true,
    ends: /^(works|stopped|damaged)/,
  },
];

async function securityOf(
  t: TestContext,
  hasTls: boolean,
): Promise<FailingSystem['securityByNode']> {
  if (hasTls) {
    const filesOf = await testCertificates(t, ['a', 'b']);
    return { a: { mode: 'mtls', ...filesOf('a') }, b: { mode: 'mtls', ...filesOf('b') } };
  }
  const secretFile = join(temporaryDirectory(t), 'secret');
  writeFileSync(secretFile, randomUUID(), { mode: 0o600 });
  return { a: { mode: 'shared-secret', secretFile }, b: { mode: 'shared-secret', secretFile } };
}

describe('the process lives on', { concurrency: 2 }, () => {
  for (const { name, ends, ...fault } of faults)
    for (const { discovery, hasTls, ...setup } of setups) {
      const skip = lacks('POSIX', setup.wal === 'rocksdb' && 'RocksDB');
      test(`${name}: ${setup.wal}, ${setup.transport}, ${discovery}`, { skip }, async (t) => {
        if (discovery === 'multicast' && (await multicastOf(t)) === undefined) return;
        const [port = 0] = await freePorts(1);
        const plan: FailingSystem = {
          ...setup,
          ...fault,
          directory: temporaryDirectory(t),
          members: await freeMembers(['a', 'b']),
          securityByNode: await securityOf(t, hasTls),
          discovery: [discovery, discoveries[discovery](port)],
        };
        const program = new NodeProcess([fixture, JSON.stringify(plan)], { t, command });
        assert.equal(await program.exited, 0);
        assert.match(program.stdout, ends);
        t.diagnostic(program.output.split('\n', 2).join(' '));
      });
    }
});

test('a failed call that nothing in a tick expects stops the node with a typed error', async (t) => {
  const read = t.mock.fn(() => processGauge().read(undefined));
  await using node = await openNode({
    data: temporaryDirectory(t),
    memoryGauge: { read },
    logger() {},
  });
  await node.waitForReady();
  const errors: Error[] = [];
  node.on('replicationError', ({ error }) => errors.push(error));
  read.mock.mockImplementationOnce(() => {
    throw Object.assign(new Error('EMFILE'), { syscall: 'open' });
  });
  await until(() => errors.length > 0);
  assert.ok(isKommanderError(errors[0], 'INTERNAL_ERROR'));
});
