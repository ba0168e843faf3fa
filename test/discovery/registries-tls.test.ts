// Registries behind TLS, as `rediss://`, `etcds://` and `consuls://` name them: nodes find each
// other in one whose CA they know from NODE_EXTRA_CA_CERTS, and say nothing to one that they
// do not know. Redis and etcd are real servers, Consul is a stand-in.
// Slow: it starts real registries.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import type { RegistryNodeReport } from '../fixtures/registry-node.ts';
import { testCertificates } from '../support/certificates.ts';
import { consulServer } from '../support/consul-server.ts';
import { NodeProcess } from '../support/node-process.ts';
import { freePorts } from '../support/ports.ts';
import {
  etcdTlsCommand,
  redisPassword,
  redisTlsCommand,
  skipWithout,
  startServer,
  type TlsServerFiles,
} from '../support/registry-servers.ts';
import { until } from '../support/until.ts';

const fixture = fileURLToPath(new URL('../fixtures/registry-node.ts', import.meta.url));

interface TlsRegistry {
  readonly skip: string | false;
  /** Starts it for the time of the test; returns what `--discovery` says. */
  readonly start: (t: TestContext, files: TlsServerFiles) => Promise<string>;
}

const registries: Readonly<Record<string, TlsRegistry>> = {
  'rediss://': {
    skip: skipWithout('redis-server'),
    async start(t, files) {
      const server = await startServer(redisTlsCommand(files));
      t.after(() => server[Symbol.asyncDispose]());
      return `rediss://:${encodeURIComponent(redisPassword)}@127.0.0.1:${server.port}`;
    },
  },
  'etcds://': {
    skip: skipWithout('etcd'),
    async start(t, files) {
      const server = await startServer(etcdTlsCommand(files));
      t.after(() => server[Symbol.asyncDispose]());
      return `etcds://127.0.0.1:${server.port}`;
    },
  },
  'consuls://': {
    skip: false,
    async start(t, { certificateFile, keyFile }) {
      const [cert, key] = [readFileSync(certificateFile), readFileSync(keyFile)];
      const server = consulServer(undefined, { cert, key });
      const [port = 0] = await freePorts(1);
      await server.listen(port);
      t.after(() => server.close());
      return `consuls://127.0.0.1:${port}`;
    },
  },
};

/** Announces a node, and returns what it reports. */
function announce(
  t: TestContext,
  nodeId: string,
  { option, caFile }: { readonly option: string; readonly caFile: string | undefined },
): readonly RegistryNodeReport[] {
  const reports: RegistryNodeReport[] = [];
  const env = { NODE_EXTRA_CA_CERTS: caFile };
  const { child } = new NodeProcess([fixture, nodeId, option], { t, env, ipc: true });
  child.on('message', (said: RegistryNodeReport) => reports.push(said));
  return reports;
}

function foundBy(reports: readonly RegistryNodeReport[]): string {
  const last = reports.findLast((said) => said.kind === 'found');
  return last?.kind === 'found' ? last.nodes.map(({ nodeId }) => nodeId).join() : '';
}

for (const [scheme, { skip, start }] of Object.entries(registries)) {
  test(`${scheme} nodes find each other over TLS, and talk to nobody whom they cannot check`, {
    skip,
  }, async (t) => {
    const files = (await testCertificates(t, ['registry'], ['127.0.0.1']))('registry');
    const option = await start(t, files);
    const { caFile } = files;
    const a = announce(t, 'a', { option, caFile });
    const b = announce(t, 'b', { option, caFile });
    const stranger = announce(t, 'c', { option, caFile: undefined });
    await until('a finds b', () => foundBy(a) === 'b');
    await until('b finds a', () => foundBy(b) === 'a');
    await until('c is told why it finds nobody', () => stranger.length > 0);
    const [said] = stranger;
    assert.ok(said?.kind === 'event' && said.name === 'registry-failing');
    assert.match(said.error, /certificate/);
  });
}
