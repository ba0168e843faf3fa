// Servers that know each other's ids and a registry: they find each other in it, go on while it is
// down, and find a member that comes back elsewhere.
// Slow: it starts real registries and servers.

import { join } from 'node:path';
import { test } from 'node:test';
import { serveProcess } from '../support/node-process.ts';
import { freePorts } from '../support/ports.ts';
import { allReady } from '../support/ready.ts';
import { RealNodes } from '../support/real-nodes.ts';
import {
  etcdCommand,
  redisCommand,
  redisPassword,
  skipWithout,
  startServer,
} from '../support/registry-servers.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { expectWarnings } from '../support/warnings.ts';
import { assertKeys, writeKeys } from './support.ts';

for (const [command, discoveryAt] of [
  [
    redisCommand,
    (port: number) =>
      `redis://:${encodeURIComponent(redisPassword)}@127.0.0.1:${port}?cluster=orders`,
  ],
  [etcdCommand, (port: number) => `etcd://127.0.0.1:${port}?cluster=orders`],
] as const) {
  const limits = { skip: skipWithout(command.command) };
  test(
    `servers form a cluster through ${command.command}, and go on without it`,
    limits,
    async (t) => {
      expectWarnings(t, 'registry-failing', 'registry-entry-lost');
      const directory = temporaryDirectory(t);
      await using registry = await startServer(command);
      await using servers = new RealNodes();
      const ports = await freePorts(8);
      const optionsOf = (nodeId: string, [raft, http]: readonly [number, number]) => ({
        ...{ members: 'a,b,c', listen: `127.0.0.1:${ports[raft]}`, partitions: '2' },
        ...{ data: join(directory, nodeId), discovery: discoveryAt(registry.port) },
        http: `127.0.0.1:${ports[http]}`,
      });

      // The one that is killed is a process.
      const { http, ...options } = optionsOf('c', [4, 5]);
      const flags = Object.entries(options).flatMap(([name, value]) => [`--${name}`, value]);
      const c = serveProcess('c', http, [...flags, '--stop-with-parent'], { t });
      const a = await servers.serveFlags('a', optionsOf('a', [0, 1]));
      const b = await servers.serveFlags('b', optionsOf('b', [2, 3]));
      await allReady([c]);
      await allReady([a, b]);
      await writeKeys(a, 'first', 10);

      await registry.stop();
      await writeKeys(b, 'without', 10);
      await c.end('SIGKILL');
      await writeKeys(a, 'two', 10);

      await registry.start();
      const back = await servers.serveFlags('c', optionsOf('c', [6, 7]));
      await allReady([back]);
      await writeKeys(back, 'three', 10);
      for (const prefix of ['first', 'without', 'two', 'three']) await assertKeys(back, prefix, 10);
    },
  );
}
