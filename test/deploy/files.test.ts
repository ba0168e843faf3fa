// The quick checks of deploy/: `serve` takes the settings of every recipe, and the health check
// tells ready from unready. `npm run test:deploy` runs the recipes.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { totalmem } from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { parse } from 'yaml';
import { deployedOptions } from '../../examples/blog/settings.ts';
import { readServeOptions } from '../../src/server/options/serve.ts';
import { httpSecurityOf, nodeSecurityOf } from '../../src/server/serve/security.ts';
import { fakeService, openFakeApi } from '../server/fake-node.ts';
import { lacks } from '../support/needs.ts';
import type { Environment } from './container.ts';
import { checkHeap, heapLimitCode } from './heap.ts';
import { imageEnvironment } from './image.ts';
import { type Pod, podEnvironment } from './pod.ts';
import { projectRoot, run } from './programs.ts';

function fileOf(name: string): string {
  return path.join(projectRoot, 'deploy', name);
}

function yamlOf(name: string): unknown {
  return parse(readFileSync(fileOf(name), 'utf8'), { merge: true });
}

/** The node, how it knows its peers, and how it protects its clients. */
function protection(environment: Environment): string {
  const options = readServeOptions({ flags: {}, environment });
  const { tls, tokens, insecure } = httpSecurityOf(options);
  assert.ok(tokens !== undefined && !insecure, 'clients need a token');
  return `${options.nodeId} ${nodeSecurityOf(options)?.mode} ${tls?.mode ?? 'cleartext'}`;
}

test('the settings of the systemd unit are valid and secure', () => {
  assert.equal(protection({ KOMMANDER_CONFIG: fileOf('systemd/kommander.json') }), 'a mtls tls');
});

test('the variables of a pod are valid and secure', () => {
  const { spec } = yamlOf('kubernetes/stateful-set.yaml') as { spec: { template: Pod } };
  const environment = podEnvironment(spec.template.spec, 'kommander-1');
  assert.equal(protection({ ...imageEnvironment(), ...environment }), 'kommander-1 mtls tls');
});

test('the services of Compose are valid, and their cleartext stays on the machine', () => {
  const { services } = yamlOf('compose/compose.yaml') as {
    services: Record<string, { environment: Environment; ports: string[] }>;
  };
  assert.deepEqual(Object.keys(services), ['a', 'b', 'c']);
  for (const [name, { environment, ports }] of Object.entries(services)) {
    assert.equal(
      protection({ ...imageEnvironment(), ...environment }),
      `${name} shared-secret cleartext`,
    );
    for (const port of ports) assert.match(port, /^127\.0\.0\.1:/);
  }
});

test('the blog takes the settings of every recipe as serve does, and refuses others', () => {
  const { spec } = yamlOf('kubernetes/stateful-set.yaml') as { spec: { template: Pod } };
  const { services } = yamlOf('compose/compose.yaml') as {
    services: { a: { environment: Environment } };
  };
  const compose = { ...imageEnvironment(), ...services.a.environment };
  for (const given of [
    { KOMMANDER_CONFIG: fileOf('systemd/kommander.json') },
    { ...imageEnvironment(), ...podEnvironment(spec.template.spec, 'kommander-1') },
    compose,
  ]) {
    const environment = { ...given, KOMMANDER_BACKUP_TO: 's3://backups/blog' };
    const served = readServeOptions({ flags: {}, environment });
    const own = deployedOptions(environment);
    for (const name of ['nodeId', 'data', 'listen', 'members', 'join', 'balance'] as const)
      assert.deepEqual(own[name], served[name], name);
    assert.equal(own.security?.mode ?? (own.secret && 'shared-secret'), served.security);
    assert.equal(own.http?.tls && 'tls', served.httpSecurity);
    assert.ok(own.http?.tokens);
    assert.equal(own.backup?.to, served.backupTo);
  }
  // A restore or recovery prints this option.
  assert.equal(deployedOptions({ ...compose, KOMMANDER_PARTITIONS: '3' }).partitions, 3);
  assert.throws(() => deployedOptions({ ...compose, KOMMANDER_BACKUP_KEEP: '1d' }), /backupKeep$/);
  assert.throws(() => deployedOptions({ ...compose, KOMMANDER_TLS_CA: 'ca.pem' }), /security$/);
});

test('every recipe has a memory limit, and leaves the heap to the same option of Node.js', () => {
  const { NODE_OPTIONS } = imageEnvironment();
  const unit = readFileSync(fileOf('systemd/kommander.service'), 'utf8');
  assert.match(unit, /^MemoryMax=\d+%$/m);
  assert.ok(unit.includes(`\nEnvironment=NODE_OPTIONS=${NODE_OPTIONS}\n`));

  const { spec } = yamlOf('kubernetes/stateful-set.yaml') as { spec: { template: Pod } };
  assert.match(spec.template.spec.containers[0].resources.limits.memory, /^\d+Gi$/);
  assert.equal(podEnvironment(spec.template.spec, 'kommander-1').NODE_OPTIONS, undefined);

  const { services } = yamlOf('compose/compose.yaml') as {
    services: Record<string, { environment: Environment; mem_limit: string }>;
  };
  for (const { environment, mem_limit: limit } of Object.values(services)) {
    assert.match(limit, /^\$\{MEMORY_LIMIT:-\d+g\}$/);
    assert.equal(environment.NODE_OPTIONS, undefined);
  }
});

test('no recipe runs a node as process 1, which could not end beside a volume that hangs', () => {
  const textOf = (name: string): string => readFileSync(fileOf(name), 'utf8');
  assert.match(textOf('container/Dockerfile'), /^ENTRYPOINT \["tini", /m);
  assert.match(textOf('kubernetes/program/kustomization.yaml'), / command: \[tini, /);
  const { services } = yamlOf('compose/compose.yaml') as { services: Record<string, object> };
  for (const service of Object.values(services))
    assert.partialDeepStrictEqual(service, { init: true });
});

test('the option of the image gives the heap three quarters of the memory', {
  skip: lacks('Linux'),
}, () => {
  const env = { ...process.env, NODE_OPTIONS: imageEnvironment().NODE_OPTIONS };
  const heapBytes = Number(execFileSync(process.execPath, ['-p', heapLimitCode], { env }));
  checkHeap(heapBytes, Math.min(process.constrainedMemory() || totalmem(), totalmem()));
});

test('the health check of the image passes only while the node is ready (slow)', async (t) => {
  const api = await openFakeApi({ listen: '127.0.0.1:0' });
  t.after(() => api.close());
  const check = (): Promise<string> =>
    run('env', `KOMMANDER_HTTP=${api.endpoint}`, process.execPath, fileOf('container/health.mjs'));
  await assert.rejects(check(), { code: 1, stdout: /SERVER_STARTING/ });
  api.attach(fakeService());
  assert.match(await check(), /"ready":true/);
});
