// Options that are inherited, or are getters of a class, count like any other.

import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { createClient } from '../../../src/client/with-recipes.ts';
import { defineMachine, type KommanderNode, openNode, sharedNode } from '../../../src/index.ts';
import { openRecipes, recipeMachine } from '../../../src/recipes/index.ts';
import { testCluster } from '../../../src/testing/cluster/test-cluster.ts';
import { socketTransport } from '../../../src/transport/socket.ts';
import { segmentWal } from '../../../src/wal/segment.ts';
import { defineWorkflow } from '../../../src/workflows/index.ts';
import { testCertificates } from '../../support/certificates.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { until } from '../../support/until.ts';

const secret = 'a-secret-of-at-least-32-characters';
const token = 'a-token-of-the-administrators';
const listen = '127.0.0.1:0';
const logger = (): void => {};
const counter = defineMachine({
  initial: () => ({ n: 0 }),
  commands: { add: (state) => ++state.n },
});

/** As an instance of a class that has a getter for each option. */
function inherited<const Options extends object>(options: Options): Options {
  const prototype = {};
  for (const [name, value] of Object.entries(options as Record<string, unknown>))
    Object.defineProperty(prototype, name, { get: () => value });
  return Object.create(prototype) as Options;
}

async function unsignedStatus(node: KommanderNode): Promise<number> {
  return (await fetch(`http://${node.status().endpoint}/v1/raft/members`)).status;
}

for (const worker of [false, true]) {
  const where = worker ? 'in a worker thread (slow)' : 'in this thread';

  test(`inherited options count at every depth, ${where}`, async (t) => {
    const directory = temporaryDirectory(t);
    const [data, to] = [join(directory, 'data'), join(directory, 'backup')];
    let entryCount = 0;
    const node = await openNode(
      inherited({
        data,
        listen,
        logger,
        worker,
        security: inherited({ mode: 'shared-secret', secrets: [secret] }),
        http: inherited({ listen, tokens: [token] }),
        machines: inherited({ counter }),
        listeners: inherited({
          entryReplicated: () => {
            entryCount += 1;
          },
        }),
        backup: inherited({ to }),
      }),
    );
    try {
      assert.equal(await unsignedStatus(node), 401);
      assert.equal((await fetch(`${node.http?.url}/v1/status`)).status, 401);
      assert.equal(await node.service(counter).add(), 1);
      await until(() => entryCount > 0 && readdirSync(directory).includes('backup'));
    } finally {
      await node.close();
    }
  });

  test(`adapters keep their inherited options, ${where}`, async (t) => {
    await using node = await openNode({
      nodeId: 'a',
      members: ['a'],
      listen,
      logger,
      worker,
      wal: segmentWal(inherited({ path: temporaryDirectory(t) })),
      transport: socketTransport(
        inherited({ security: { mode: 'shared-secret', secrets: [secret] } }),
      ),
    });
    assert.equal(await unsignedStatus(node), 401);
  });
}

test('sharedNode keeps an inherited secret', async (t) => {
  const shared = sharedNode(inherited({ data: temporaryDirectory(t), listen, logger, secret }));
  await using node = await shared.open();
  assert.equal(await unsignedStatus(node), 401);
});

test('inherited files of TLS encrypt both ports', async (t) => {
  const files = (await testCertificates(t, ['local']))('local');
  await using node = await openNode({
    data: temporaryDirectory(t),
    listen,
    logger,
    security: inherited({ mode: 'shared-secret', secrets: [secret], tls: inherited(files) }),
    http: { listen, tls: inherited({ mode: 'mtls', ...files }) },
  });
  await assert.rejects(unsignedStatus(node), TypeError);
  assert.match(node.http?.url ?? '', /^https:/);
});

test('a test cluster keeps inherited options, also at a restart', async () => {
  await using cluster = await testCluster(inherited({ nodes: 1, machines: { counter } }));
  assert.equal(await cluster.node().service(counter).add(), 1);
  await assert.rejects(cluster.restart('a', inherited({ tickMs: -1 })), /tickMs/);
});

test('definitions keep their inherited fields', () => {
  const authorize = (): boolean => false;
  const [initial, commands] = [() => ({ n: 0 }), counter.commands];
  const { definition } = defineMachine(inherited({ initial, commands, authorize }) as never);
  assert.equal(Object.getOwnPropertyDescriptor(definition, 'authorize')?.value, authorize);
  const workflow = defineWorkflow(inherited({ name: 'mail', concurrency: 2 }), async () => {});
  assert.deepEqual([workflow.name, workflow.concurrency], ['mail', 2]);
});

test('a client sends an inherited token', async (t) => {
  await using node = await openNode({
    data: temporaryDirectory(t),
    logger,
    http: { listen, tokens: [token] },
  });
  const client = createClient(inherited({ urls: [node.http?.url ?? ''], token }));
  assert.equal((await client.status()).node, 'local');
  await client.close();
});

test('the writes of recipes keep an inherited idempotency key', async () => {
  await using cluster = await testCluster({ nodes: 1, machines: { recipes: recipeMachine } });
  await using recipes = openRecipes(cluster.node());
  const once = (idempotencyKey: string) => inherited({ idempotencyKey });
  const writeAll = async () => [
    await recipes.queue('mails').push('hello', once('push')),
    await recipes.sequence('invoices').next(once('next')),
    await recipes.map('names').set('a', 'Ada', once('set')),
    await recipes.map('names').delete('a', once('delete')),
  ];
  assert.deepEqual(await writeAll(), await writeAll());
});
