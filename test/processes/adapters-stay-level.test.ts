// Nothing grows with time alone. Every adapter does N rounds of ten polls, requests or writes, and
// then retains as much as after 10 N. It does so once undisturbed, because a new connection frees
// what the old one has gathered, and once with connections being cut or files reopened.
// Slow: thousands of operations for each adapter, with real servers.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { type TestContext, test } from 'node:test';
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises';
import { type Opening, openStore } from '../../src/backup/stores/open.ts';
import { consulDiscovery } from '../../src/discovery/consul.ts';
import { dnsDiscovery } from '../../src/discovery/dns.ts';
import { dynamicDiscovery } from '../../src/discovery/dynamic.ts';
import { etcdDiscovery } from '../../src/discovery/etcd.ts';
import { multicastDiscovery } from '../../src/discovery/multicast.ts';
import { redisDiscovery } from '../../src/discovery/redis.ts';
import type { Clock } from '../../src/ports/clock.ts';
import type { Discovery, DiscoveryContext } from '../../src/ports/discovery.ts';
import { Lane, type Transport } from '../../src/ports/transport.ts';
import { partitionWrite, type Wal } from '../../src/ports/wal.ts';
import { transportBench } from '../../src/testing/contracts/transport/bench.ts';
import { numberedFrame } from '../../src/testing/contracts/transport/sample-frames.ts';
import { baseAt, batchOf, entriesFrom } from '../../src/testing/contracts/wal/bench.ts';
import { bytesOfSnapshot } from '../../src/testing/snapshot-bytes.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { grpcTransport } from '../../src/transport/grpc.ts';
import { memoryNetwork } from '../../src/transport/memory.ts';
import { restTransport } from '../../src/transport/rest.ts';
import { socketTransport } from '../../src/transport/socket.ts';
import { durableEngines } from '../../src/wal/durable.ts';
import { memoryWal } from '../../src/wal/memory.ts';
import { segmentWal } from '../../src/wal/segment.ts';
import { testCertificates } from '../support/certificates.ts';
import { consulServer } from '../support/consul-server.ts';
import { freePorts } from '../support/ports.ts';
import {
  etcdCommand,
  redisCommand,
  redisPassword,
  type ServerCommand,
  skipWithout,
  startServer,
} from '../support/registry-servers.ts';
import { type Retained, retained } from '../support/retained.ts';
import { s3Bucket, s3Keys, s3Region, simpleS3 } from '../support/s3-servers.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { sized } from '../support/test-size.ts';
import { until } from '../support/until.ts';

interface Driven {
  /** One poll, request or write. */
  step(count: number): Promise<void>;
  /** Cuts the connections, or reopens the files. */
  interrupt?(this: void): unknown;
  /** Items that it frees only from time to time. */
  readonly lazyItems?: number;
  close(): Promise<void>;
}

const roundCount = sized(20, 300);
/** For what is under way during a count. One of anything left by each round exceeds it. */
const slack: Retained = { objects: 170, items: 170, listeners: 60, timers: 8, descriptors: 8 };

function staysLevel(name: string, open: (t: TestContext) => Promise<Driven>, program?: string) {
  const skip = program !== undefined && skipWithout(program);
  test(`${name} retains no more after 10 N rounds than after N`, { skip }, async (t) => {
    const driven = await open(t);
    let stepCount = 0;
    const run = async (count: number, interrupt: Driven['interrupt']): Promise<void> => {
      for (let round = 0; round < count; round++) {
        await interrupt?.();
        for (let at = 0; at < 10; at++) await driven.step(++stepCount);
      }
    };
    try {
      for (const interrupt of new Set([undefined, driven.interrupt])) {
        await run(roundCount, interrupt);
        const before = await retained();
        await run(9 * roundCount, interrupt);
        const grown = await growthSince({
          ...before,
          items: before.items + (driven.lazyItems ?? 0),
        });
        assert.equal(grown, '', `${interrupt ? 'interrupted' : 'undisturbed'}: ${grown}`);
      }
    } finally {
      await driven.close();
    }
  });
}

/** Counts again while closed sockets and finalizers may still free something. */
async function growthSince(before: Retained): Promise<string> {
  for (let attempt = 1; ; attempt++) {
    const after = await retained();
    const kinds = Object.keys(slack) as (keyof Retained)[];
    const grown = kinds.filter((kind) => after[kind] - before[kind] > slack[kind]);
    if (grown.length === 0 || attempt === 6)
      return grown.map((kind) => `${after[kind] - before[kind]} more ${kind}`).join(', ');
    await sleep(50 * 2 ** attempt);
  }
}

/** Passes connections on to a port of loopback, until they are cut. */
async function relayTo(t: TestContext, port: number) {
  const sockets = new Set<Socket>();
  const server = createServer({ noDelay: true }, (caller) => {
    const called = connect({ host: '127.0.0.1', port, noDelay: true });
    const close = (): void => {
      for (const end of [caller, called]) sockets.delete(end.destroy());
    };
    for (const end of [caller, called]) sockets.add(end.on('error', close).on('close', close));
    caller.pipe(called).pipe(caller);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const cut = (): void => {
    for (const socket of sockets) socket.destroy();
  };
  t.after(() => {
    server.close();
    cut();
  });
  return { endpoint: `127.0.0.1:${(server.address() as AddressInfo).port}`, cut };
}

async function portOf(t: TestContext, command: ServerCommand): Promise<number> {
  const server = await startServer(command);
  t.after(() => server[Symbol.asyncDispose]());
  return server.port;
}

/** With these options, the timeouts of requests are the only timers of 30 s or more. */
const patient = { timeoutMs: 60_000, ttlMs: 14_000 };

/** A step ends all pauses of the discovery, and waits for the requests that follow. */
async function polled(discovery: Discovery, interrupt?: () => unknown): Promise<Driven> {
  const pauses = new Set<() => void>();
  const timeouts = new Set<() => void>();
  let onCancel = (): void => {};
  const clock: Clock = {
    ...systemClock,
    setTimer(delayMs, callback) {
      const timers = delayMs < 30_000 ? pauses : timeouts;
      const fire = (): void => {
        if (timers.delete(fire)) callback();
      };
      timers.add(fire);
      return {
        cancel: () => {
          timers.delete(fire);
          onCancel();
        },
      };
    },
  };
  let hasReported = false;
  await discovery.open(() => (hasReported = true), contextOf('a', clock));
  return {
    async step() {
      for (const fire of [...pauses]) fire();
      await nextTurn();
      while (timeouts.size > 0) await new Promise<void>((resolve) => (onCancel = resolve));
      await nextTurn();
    },
    ...(interrupt && { interrupt }),
    async close() {
      await discovery.close();
      assert.ok(hasReported, 'the discovery has worked');
    },
  };
}

function contextOf(nodeId: string, clock: Clock): DiscoveryContext {
  const self = { nodeId, endpoint: `127.0.0.1:${nodeId.charCodeAt(0)}`, startId: nodeId };
  return { self, clock, observer() {} };
}

staysLevel(
  'Redis discovery',
  async (t) => {
    const { endpoint, cut } = await relayTo(t, await portOf(t, redisCommand));
    const url = `redis://:${encodeURIComponent(redisPassword)}@${endpoint}`;
    return polled(redisDiscovery({ url, ...patient }), cut);
  },
  'redis-server',
);

staysLevel(
  'etcd discovery',
  async (t) => {
    const { endpoint, cut } = await relayTo(t, await portOf(t, etcdCommand));
    return polled(etcdDiscovery({ url: `http://${endpoint}`, ...patient }), cut);
  },
  'etcd',
);

staysLevel('Consul discovery', async (t) => {
  const [port = 0] = await freePorts(1);
  const agent = consulServer();
  await agent.listen(port);
  t.after(() => agent.close());
  const { endpoint, cut } = await relayTo(t, port);
  const driven = await polled(consulDiscovery({ url: `http://${endpoint}`, ...patient }), cut);
  // A change ends the blocking queries, which the agent in this process would otherwise retain.
  return { ...driven, step: (count) => driven.step(count).then(() => agent.deregister('other')) };
});

staysLevel(
  'DNS discovery',
  async (t) => {
    const port = await portOf(t, {
      command: 'dnsmasq',
      arguments: ({ ports, directory }) => [
        ...['--keep-in-foreground', '--conf-file=/dev/null', `--pid-file=${directory}/pid`],
        ...['--user=', `--port=${ports[0]}`, '--listen-address=127.0.0.1', '--bind-interfaces'],
        ...['--no-resolv', '--no-hosts', '--local=/test/', '--host-record=raft.test,127.0.0.2'],
      ],
    });
    const servers = [`127.0.0.1:${port}`];
    return polled(dnsDiscovery({ name: 'raft.test', port: 1, servers, timeoutMs: 60_000 }));
  },
  'dnsmasq',
);

staysLevel('multicast discovery', async () => {
  const [port = 0] = await freePorts(1);
  const options = { port, interfaces: ['127.0.0.1'] };
  return polled(multicastDiscovery(options), async () => {
    const visitor = multicastDiscovery(options);
    await visitor.open(() => {}, contextOf('b', systemClock));
    await visitor.close();
  });
});

staysLevel('dynamic discovery', async () => {
  const discovery = dynamicDiscovery();
  return {
    ...(await polled(discovery)),
    async step(count) {
      discovery.add({ nodeId: `n${count}`, endpoint: `n${count}.test:1` });
      discovery.remove(`n${count - 1}`);
    },
  };
});

/** A step sends a frame until one arrives; every tenth also makes a direct request. */
async function sending(
  make: (nodeId: string) => Transport,
  relay?: (port: number) => ReturnType<typeof relayTo>,
): Promise<Driven> {
  const ids = ['a', 'b'];
  const subject = { listen: '127.0.0.1:0', clock: systemClock, outboxBytesMax: 0 };
  const bench = transportBench({ ...subject, make: () => make(ids.shift() ?? '') });
  const a = await bench.node({ nodeId: 'a' });
  const b = await bench.node({ nodeId: 'b', answer: async (_, bytes) => bytes });
  const link = await relay?.(Number(b.endpoint.split(':')[1]));
  a.transport.setPeer('b', link?.endpoint ?? b.endpoint);
  b.transport.setPeer('a', a.endpoint);
  const lanes = Object.values(Lane);
  return {
    async step(count) {
      const lane = lanes[count % lanes.length] ?? Lane.control;
      await until(async () => {
        a.transport.send('b', lane, numberedFrame(count));
        for (let turn = 0; turn < 8 && b.received.length === 0; turn++) await nextTurn();
        return b.frames('a', lane).length > 0;
      });
      if (count % 10 === 0) await a.ask(b.endpoint, Uint8Array.of(1));
      for (const { received, reachability, events } of [a, b])
        for (const list of [received, reachability, events]) list.length = 0;
    },
    interrupt:
      link?.cut ??
      (() => {
        for (const endpoint of [undefined, b.endpoint]) a.transport.setPeer('b', endpoint);
      }),
    close: () => bench.close(),
  };
}

for (const make of [socketTransport, grpcTransport, restTransport])
  for (const mode of ['shared-secret', 'mtls'] as const)
    staysLevel(`${make.name} with ${mode}`, async (t) => {
      const filesOf = await testCertificates(t, ['a', 'b']);
      const secrets = ['a secret that is good enough for a test'];
      const timing = { backoffMsMin: 1, backoffMsMax: 1, connectTimeoutMs: 60_000 };
      const securityOf = (nodeId: string) =>
        mode === 'mtls' ? { mode, ...filesOf(nodeId) } : { mode, secrets };
      return sending(
        (nodeId) => make({ ...timing, security: securityOf(nodeId) }),
        (port) => relayTo(t, port),
      );
    });

staysLevel('the network in memory', () => {
  const network = memoryNetwork();
  return sending(() => network.transport());
});

/** A step writes and reads an entry; every tenth also takes a snapshot and compacts the log. */
async function writing(make: () => Wal): Promise<Driven> {
  let wal = make();
  await wal.open();
  return {
    async step(index) {
      await wal.write(
        batchOf(partitionWrite(1, { entries: entriesFrom(index, 1, ['x'.repeat(1_000)]) })),
      );
      await wal.read({ partitionId: 1, fromIndex: index, endIndex: index + 1, bytesMax: 1 });
      if (index % 10 !== 0) return;
      const writer = await wal.snapshots.create(`at-${index}`);
      await writer.append(Uint8Array.of(1));
      const reader = await wal.snapshots.open(`at-${index}`, await writer.finish());
      await reader.read(0, 1);
      await reader.close();
      const compaction = { base: baseAt(index, 1), compactThroughIndex: index };
      await wal.write({ ...batchOf(partitionWrite(1, compaction)), sync: true });
      await wal.snapshots.remove(`at-${index - 10}`);
    },
    async interrupt() {
      await wal.close();
      wal = make();
      await wal.open();
    },
    close: () => wal.close(),
  };
}

for (const [name, engine] of Object.entries(durableEngines))
  staysLevel(`the log store ${name}`, async (t) => {
    const path = temporaryDirectory(t);
    // The summary of the open segment grows until that is full.
    const make = () =>
      name === 'segment' ? segmentWal({ path, segmentBytes: 65_536 }) : engine.wal(path);
    const { interrupt, ...driven } = await writing(make);
    let count = 0;
    // Each column of the index keeps up to 1,024 compacted runs (`run-index.ts`).
    const lazyItems = 1_024 * ({ segment: 4, sqlite: 2 }[name] ?? 1);
    // Each opening starts a thread, which is too slow for every round.
    return { ...driven, lazyItems, interrupt: () => ++count % 20 === 0 && interrupt?.() };
  });

staysLevel('the log store in memory', () => {
  const wal = memoryWal();
  return writing(() => wal);
});

/** All calls have one signal, which lives as long as the store. */
async function storing(location: string, access: Opening['access']): Promise<Driven> {
  const clock: Clock = {
    ...systemClock,
    setTimer: (delayMs, callback) => systemClock.setTimer(delayMs < 1_000 ? 1 : delayMs, callback),
  };
  const { store } = await openStore({ location, access, option: 'to', clock });
  const call = { signal: new AbortController().signal };
  return {
    async step(count) {
      const name = `folder/${Math.ceil(count / 5)}`;
      if (count % 5 === 1) await store.putIfAbsent(name, Uint8Array.of(1), call);
      else if (count % 5 === 2)
        await bytesOfSnapshot((await store.get(name, call)) ?? assert.fail(`${name} is missing`));
      else if (count % 5 === 3) await store.list('', { ...call, after: undefined, limit: 10 });
      else if (count % 5 === 4) await store.delete(name, call);
      else assert.equal(await store.get(name, call), undefined);
    },
    async close() {},
  };
}

staysLevel('an encrypted backup in a directory', (t) =>
  storing(temporaryDirectory(t), { key: '5f'.repeat(32) }),
);

staysLevel('a backup in S3', async (t) => {
  const server = await simpleS3();
  t.after(() => server[Symbol.asyncDispose]());
  const { endpoint, cut } = await relayTo(t, Number(new URL(server.endpoint).port));
  const access = { endpoint: `http://${endpoint}`, region: s3Region, credentials: () => s3Keys };
  return { ...(await storing(`s3://${s3Bucket}/path`, access)), interrupt: cut };
});
