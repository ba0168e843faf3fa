// A machine with `apply` whose log release 0.2.0 has written becomes version 1 of a service. The
// upgraded nodes have a thread of their own, so this is also the switch with the option `worker`.
// Slow: it loads a second release.

import assert from 'node:assert/strict';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import type * as discoveries from '../../src/discovery/static.ts';
import type * as library from '../../src/index.ts';
import { defineMachine, type KommanderNode } from '../../src/index.ts';
import type * as transports from '../../src/transport/grpc.ts';
import type * as stores from '../../src/wal/segment.ts';
import { root } from '../support/pages.ts';
import { freePorts } from '../support/ports.ts';
import { linkPackages, unpackCommit } from '../support/release-files.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { sized } from '../support/test-size.ts';
import { until } from '../support/until.ts';

type Exports = typeof library & typeof stores & typeof transports & typeof discoveries;

/** The commit of release 0.2.0. */
const lastWithoutVersions = 'e37f017';

const plain = {
  initial: () => ({ total: 0 }),
  apply: (state: { total: number }, step: number) => (state.total += step),
};

const first = defineMachine(plain);
const next = defineMachine({
  ...plain,
  version: 2,
  previous: first,
  migrate: ({ total }) => ({ total: 100 * total }),
  commands: { total: ({ total }) => total },
});

test(
  'a node of release 0.2.0 is cut off, and its machine switches to its second version once all are upgraded',
  sized({ skip: 'it loads a second release: npm run soak' }, {}),
  async (t) => {
    const nodes = new Map<string, KommanderNode>();
    t.after(() => Promise.all([...nodes.values()].map((node) => node.close())));
    const directory = temporaryDirectory(t);
    const released = join(directory, 'released');
    mkdirSync(released);
    unpackCommit(lastWithoutVersions, released);
    linkPackages(lastWithoutVersions, released);
    const [portA, portB] = await freePorts(2);
    const members: Record<string, string> = { a: `127.0.0.1:${portA}`, b: `127.0.0.1:${portB}` };
    const wait = { timeoutMs: 60_000 };

    async function start(nodeId: string, from: string) {
      await nodes.get(nodeId)?.close();
      const load = (file: string) =>
        import(pathToFileURL(join(from, 'src', file)).href) as Promise<Exports>;
      const { defineMachine: define, openNode } = await load('index.ts');
      const stateMachine = (from === root ? next : define(plain)) as typeof next;
      const node = await openNode({
        ...{ nodeId, listen: members[nodeId] ?? '', stateMachine, worker: from === root },
        wal: (await load('wal/segment.ts')).segmentWal({ path: join(directory, nodeId) }),
        transport: (await load('transport/grpc.ts')).grpcTransport(),
        discovery: (await load('discovery/static.ts')).staticDiscovery(members),
      });
      nodes.set(nodeId, node);
      return { node, add: (step: number) => node.partition(1, stateMachine).replicate(step, wait) };
    }

    const [, oldB] = await Promise.all([start('a', released), start('b', released)]);
    assert.equal(await oldB.add(1), 1);
    const a = await start('a', root);
    await until('a names b', async () =>
      (await a.node.explain()).findings.some(({ cause }) => cause === 'upgrade-needed'),
    );
    const b = await start('b', root);
    assert.equal(await b.node.service(next).total(undefined, wait), 100);
    assert.equal(await a.add(1), 101);
    assert.equal((await a.node.verify(1, wait)).outcome, 'equal');
  },
);
