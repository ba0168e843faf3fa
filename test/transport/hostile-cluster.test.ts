// A cluster goes on committing while a process attacks the ports of all its nodes in every way that
// it knows, throws out every attacker, and holds no more memory afterwards. `HOSTILE_ROUNDS=100`
// makes it long.
// Slow: it puts load on a cluster of processes.

import assert from 'node:assert/strict';
import { fork } from 'node:child_process';
import path from 'node:path';
import { test } from 'node:test';
import { setTimeout as pause } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { must } from '../../src/base/assert.ts';
import { isKommanderError } from '../../src/base/errors.ts';
import { writeCertificates } from '../../src/cli/certificates/certificates.ts';
import { staticDiscovery } from '../../src/discovery/static.ts';
import type { KommanderNode } from '../../src/node/shared/api/node.ts';
import type { SecurityOptions } from '../../src/transport/security/security-options.ts';
import { socketTransport } from '../../src/transport/socket.ts';
import { memoryWal } from '../../src/wal/memory.ts';
import { openNode } from '../../src/whole-node/node.ts';
import type { HostileOptions, HostileReport } from '../fixtures/hostile-callers.ts';
import { freePorts } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { sized, testSeed } from '../support/test-size.ts';

/** How often every attacker is thrown out before it is enough. */
const rounds = Number(process.env.HOSTILE_ROUNDS ?? sized(1, 20));
const fixture = fileURLToPath(new URL('../fixtures/hostile-callers.ts', import.meta.url));
const nodeIds = ['a', 'b', 'c'];
/** Memory that three nodes may hold more after an attack than before it. */
const grownBytesMax = 67_108_864;
/** Between two writes during an attack: the machine has other tests to run. */
const writerPauseMs = sized(10, 2);
const secrets = ['the secret of this cluster, long'];

setFlagsFromString('--expose-gc');
const collectGarbage = runInNewContext('gc') as () => void;

function heldBytes(): number {
  collectGarbage();
  const { heapUsed, external } = process.memoryUsage();
  return heapUsed + external;
}

/** Writes again what was not written: on a busy machine leaders change. */
async function write(node: KommanderNode, text: string): Promise<void> {
  for (;;) {
    try {
      await node.replicate(1, 'text', Buffer.from(text));
      return;
    } catch (error) {
      if (!isKommanderError(error) || !error.retryable) throw error;
    }
  }
}

for (const isEncrypted of sized([true], [false, true])) {
  const how = isEncrypted ? 'with TLS' : 'in cleartext';
  test(`a cluster ${how} commits while all its nodes are attacked, and throws the attackers out`, {
    timeout: 300_000 + 20_000 * rounds,
  }, async (t) => {
    t.diagnostic(`KOMMANDER_SEED=${testSeed}`);
    const directory = temporaryDirectory(t);
    if (isEncrypted) await writeCertificates({ directory, nodes: nodeIds, hosts: [] });
    const securityOf = (nodeId: string): SecurityOptions => ({
      ...{ mode: 'shared-secret', secrets },
      ...(isEncrypted && {
        tls: {
          certificateFile: path.join(directory, `${nodeId}.pem`),
          keyFile: path.join(directory, `${nodeId}.key`),
          caFile: path.join(directory, 'ca.pem'),
        },
      }),
    });
    const endpoints = (await freePorts(nodeIds.length)).map((port) => `127.0.0.1:${port}`);
    const members = Object.fromEntries(nodeIds.map((nodeId, at) => [nodeId, endpoints[at] ?? '']));
    const transports = nodeIds.map((nodeId) => socketTransport({ security: securityOf(nodeId) }));
    const nodes = await Promise.all(
      nodeIds.map((nodeId, at) =>
        openNode({
          ...{ nodeId, listen: endpoints[at] ?? '', wal: memoryWal() },
          transport: must(transports[at], 'every node has its transport'),
          discovery: staticDiscovery(members),
        }),
      ),
    );
    t.after(() => Promise.all(nodes.map((node) => node.close())));
    const [writer] = nodes;
    assert.ok(writer !== undefined);
    for (let number = 0; number < 100; number++) await write(writer, `before ${number}`);
    const before = heldBytes();

    const options: HostileOptions = {
      endpoints,
      isEncrypted,
      seed: testSeed,
      attackersEach: 3,
      rounds,
    };
    const attackers = fork(fixture, [JSON.stringify(options)]);
    t.after(() => attackers.kill());
    let report: HostileReport | undefined;
    attackers.once('message', (said) => {
      report = said as HostileReport;
    });
    let written = 0;
    for (; report === undefined; written++) {
      await write(writer, `during ${written}`);
      await pause(writerPauseMs);
    }
    t.diagnostic(`${written} writes; thrown out: ${JSON.stringify(report)}`);
    assert.ok(written > 100);

    assert.equal(Object.keys(report).length, 11, 'every attacker was thrown out');
    for (const transport of transports) {
      const { connectionsDropped, peersRefused, peersMalformed } = transport.stats();
      assert.ok(connectionsDropped > 0 && peersRefused > 0 && peersMalformed > 0);
    }
    const grown = heldBytes() - before;
    t.diagnostic(`${grown} bytes more than before`);
    assert.ok(grown < grownBytesMax, `${grown} bytes more than before`);
    await write(writer, 'after');
  });
}
