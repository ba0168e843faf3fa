// Redis as a registry, with a real redis-server: the rules of all registries, and what only Redis
// has.

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import { test } from 'node:test';
import { createServer as createTlsServer } from 'node:tls';
import { createClient } from 'redis';
import { isKommanderError } from '../../src/base/errors.ts';
import { importRedis } from '../../src/discovery/redis/client.ts';
import { type RedisDiscoveryOptions, redisDiscovery } from '../../src/discovery/redis.ts';
import { entriesMax } from '../../src/discovery/registry/known-nodes.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { freePorts } from '../support/ports.ts';
import {
  announced,
  endpointOf,
  type RegistryBackend,
  registryRules,
} from '../support/registry-rules.ts';
import {
  redisCommand,
  redisPassword,
  type ServerCommand,
  skipWithout,
  startServer,
} from '../support/registry-servers.ts';
import { until } from '../support/until.ts';

const skip = skipWithout('redis-server');
const nodeKey = (nodeId: string): string => `kommander:{kommander}:node:${nodeId}`;
const indexKey = 'kommander:{kommander}:nodes';

interface RedisBackend extends RegistryBackend {
  readonly url: string;
  readonly ports: readonly number[];
  /** Sends one command, as an operator would. */
  command(...parts: readonly string[]): Promise<unknown>;
}

async function startRedis(how = redisCommand): Promise<RedisBackend> {
  const server = await startServer(how);
  const url = `redis://:${encodeURIComponent(redisPassword)}@127.0.0.1:${server.port}`;
  const command = async (...parts: readonly string[]): Promise<unknown> => {
    const client = createClient({ url, socket: { reconnectStrategy: false } });
    client.on('error', () => {});
    await client.connect();
    try {
      return await client.sendCommand([...parts]);
    } finally {
      client.destroy();
    }
  };
  return {
    url,
    ports: server.ports,
    command,
    stop: () => server.stop(),
    start: () => server.start(),
    discovery: (options) => redisDiscovery({ url, pollMs: 100, ...options }),
    async entries() {
      const keys = ((await command('KEYS', nodeKey('*'))) as string[]).sort();
      const values = await Promise.all(keys.map((key) => command('GET', key)));
      return Object.fromEntries(
        keys.map((key, at) => [key.slice(nodeKey('').length), String(values[at])]),
      );
    },
    async write(nodeId, endpoint) {
      await command('SET', nodeKey(nodeId), endpoint);
      await command('SADD', indexKey, nodeId);
    },
    async remove(nodeId) {
      await command('DEL', nodeKey(nodeId));
    },
    remainingMs: async (nodeId) => Number(await command('PTTL', nodeKey(nodeId))),
    [Symbol.asyncDispose]: () => server[Symbol.asyncDispose](),
  };
}

registryRules('redis (slow)', skip, () => startRedis());

test('redis: keys of other types, and what is no text, are left out (slow)', { skip }, async () => {
  await using redis = await startRedis();
  await redis.command('LPUSH', nodeKey('list'), 'a list');
  await redis.command('SADD', indexKey, 'list', 'no node id', 'x'.repeat(10_000));
  await redis.write('long', 'y'.repeat(1_000_000));
  await redis.write('no node id', 'node.example:8101');
  await redis.write('x'.repeat(10_000), 'node.example:8101');
  await using a = await announced(redis, 'a');
  await a.knows({});
  await until(() => a.events.length > 0);
  assert.deepEqual(
    a.events.map(({ name, fields }) => [name, fields.count]),
    [['registry-entries-refused', 4]],
  );
});

test('redis: ids whose entries have expired leave the index (slow)', { skip }, async () => {
  await using redis = await startRedis();
  await redis.command('SADD', indexKey, 'gone');
  await using a = await announced(redis, 'a');
  await a.knows({});
  await until(async () => String(await redis.command('SMEMBERS', indexKey)) === 'a');
});

test('redis: an index that is no set is a failure that says so (slow)', { skip }, async () => {
  await using redis = await startRedis();
  await redis.command('SET', indexKey, 'a text');
  await using a = await announced(redis, 'a');
  await until(() => a.events.length === 2);
  for (const { name, fields } of a.events) {
    assert.equal(name, 'registry-failing');
    assert.match(String(fields.error), /WRONGTYPE/);
  }
  await redis.command('DEL', indexKey);
  await a.knows({});
});

test('redis: no more entries are read than are believed (slow)', { skip }, async () => {
  await using redis = await startRedis();
  const fill = `for at = 1, ${2 * entriesMax} do
    redis.call('sadd', KEYS[1], 'n' .. at)
    redis.call('set', ARGV[1] .. 'n' .. at, 'node.example:' .. at)
  end`;
  await redis.command('EVAL', fill, '1', indexKey, nodeKey(''));
  await using a = await announced(redis, 'a');
  await until(() => a.events.length > 0);
  assert.match(String(a.events[0]?.fields.error), /more than 4096 entries/);
  assert.deepEqual(a.reports, []);
});

test('redis: a wrong password is a failure that says so, without the password (slow)', {
  skip,
}, async () => {
  await using redis = await startRedis();
  const wrong = {
    ...redis,
    discovery: () => redisDiscovery({ url: redis.url.replace('correct', 'secret') }),
  };
  await using a = await announced(wrong, 'a');
  await until(() => a.events.length === 2);
  for (const { fields } of a.events) {
    assert.match(String(fields.error), /WRONGPASS/);
    assert.doesNotMatch(JSON.stringify(fields) + String(fields.error), /secret/);
  }
});

test('redis: the rights in the documentation are those that are needed, and no more (slow)', {
  skip,
}, async () => {
  const guide = readFileSync(new URL('../../docs/operate/discovery.md', import.meta.url), 'utf8');
  const rule = /ACL SETUSER orders on >PASSWORD (.*)/.exec(guide)?.[1] ?? '';
  await using redis = await startRedis();
  await redis.command('ACL', 'SETUSER', 'orders', 'on', '>p@ss/w%rd', ...rule.split(' '));
  await redis.command('SADD', 'kommander:{orders}:nodes', 'gone');
  await redis.command('CONFIG', 'RESETSTAT');
  const url = redis.url.replace(/:[^:]*@/, `orders:${encodeURIComponent('p@ss/w%rd')}@`);
  const limited = {
    ...redis,
    discovery: () => redisDiscovery({ url, pollMs: 100, cluster: 'orders' }),
  };
  await using a = await announced(limited, 'a');
  await using b = await announced(limited, 'b');
  await a.knows({ b: endpointOf('b') });
  await b.discovery.close();
  const statistics = String(await redis.command('INFO', 'commandstats'));
  const called = [...statistics.matchAll(/cmdstat_([^:]+)/g)].map(([, name]) => `+${name}`);
  // Everybody may say who he is; the others are this test's.
  const free = new Set(['+auth', '+hello', '+info', '+config|resetstat', '+client|setinfo']);
  const needed = called.filter((name) => !free.has(name));
  assert.deepEqual(
    needed.sort(),
    rule
      .split(' ')
      .filter((each) => each[0] === '+')
      .sort(),
  );
  assert.deepEqual([...a.events, ...b.events], []);
});

test('redis: a refusal says what is missing (slow)', { skip }, async () => {
  await using redis = await startRedis();
  await redis.command('ACL', 'SETUSER', 'weak', 'on', '>weak', '+eval', '~*');
  const said = async (url: string): Promise<string> => {
    const node = { ...redis, discovery: () => redisDiscovery({ url, pollMs: 100 }) };
    await using a = await announced(node, 'a');
    await until(() => a.events.length > 0);
    return String(a.events[0]?.fields.error);
  };
  const host = new URL(redis.url).host;
  assert.match(await said(`redis://${host}`), /NOAUTH.*USER:PASSWORD@/);
  assert.match(await said(`redis://weak:weak@${host}`), /ACL SETUSER … \+eval \+get .*kommander:/);
  assert.match(await said(`${redis.url}/99`), /number behind the host/);
  await redis.command('CONFIG', 'SET', 'maxmemory', '1');
  assert.match(await said(redis.url), /OOM.*raise maxmemory/);
  await redis.command('CONFIG', 'SET', 'maxmemory', '0');
  await redis.command('REPLICAOF', '127.0.0.1', '1');
  await redis.command('CONFIG', 'SET', 'replica-serve-stale-data', 'no');
  assert.match(await said(redis.url), /MASTERDOWN.*name the master/);
  await redis.command('CONFIG', 'SET', 'replica-serve-stale-data', 'yes');
  // It may become the master: what was refused is tried again.
  await using a = await announced(redis, 'a', { ttlMs: 1_000 });
  await until(() => a.events.length > 0);
  assert.match(String(a.events[0]?.fields.error), /READONLY.*name the master/);
  assert.deepEqual(a.reports, [[]], 'a replica can be read');
  await redis.command('REPLICAOF', 'NO', 'ONE');
  await until(async () => (await redis.entries()).a === endpointOf('a'));
});

test('redis: what answers and is no Redis is said to be none, without the password (slow)', async () => {
  const said: string[] = [];
  for (const text of [
    'HTTP/1.1 400 Bad Request\r\n\r\n',
    "-ERR unknown command 'AUTH' s3cret\r\n",
  ]) {
    const server = createServer((socket) => void socket.on('error', () => {}).end(text));
    await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
    const { port } = server.address() as AddressInfo;
    const url = `redis://:s3cret@127.0.0.1:${port}`;
    const backend = { discovery: () => redisDiscovery({ url }) } as unknown as RegistryBackend;
    await using a = await announced(backend, 'a');
    await until(() => a.events.length > 0);
    said.push(String(a.events[0]?.fields.error));
    server.close();
  }
  assert.match(said[0] ?? '', /no Redis answers there/);
  assert.match(said[1] ?? '', /unknown command 'AUTH' …: /);
});

/**
 * Introduces `other` until `server` knows it: Redis gives up an introduction that takes too long.
 */
async function meet(server: RedisBackend, other: RedisBackend): Promise<void> {
  const id = String(await other.command('CLUSTER', 'MYID'));
  await until(async () => {
    if (String(await server.command('CLUSTER', 'NODES')).includes(id)) return true;
    await server.command('CLUSTER', 'MEET', '127.0.0.1', ...other.ports.map(String));
    return false;
  });
}

test('redis: in a cluster the keys are written where they belong, also when they move (slow)', {
  skip,
}, async () => {
  const clustered = {
    ...redisCommand,
    arguments: (place: Parameters<ServerCommand['arguments']>[0]) => [
      ...redisCommand.arguments(place),
      ...['--cluster-enabled', 'yes', '--cluster-port', String(place.ports[1])],
      // As long as a new server waits before it takes part.
      ...['--cluster-node-timeout', '2000'],
    ],
  };
  await using one = await startRedis(clustered);
  await using two = await startRedis(clustered);
  // The higher epoch wins a slot that both claim. Left to chance, the second server may lose, and
  // become a replica.
  await one.command('CLUSTER', 'SET-CONFIG-EPOCH', '1');
  await two.command('CLUSTER', 'SET-CONFIG-EPOCH', '2');
  await one.command('CLUSTER', 'ADDSLOTSRANGE', '0', '16383');
  await using a = await announced(one, 'a', { ttlMs: 2_000 });
  await a.knows({});
  await until(async () => (await one.entries()).a === endpointOf('a'));

  // The second server takes the keys over: the first one sends everybody on.
  await meet(one, two);
  await meet(two, one);
  await until(async () =>
    String(await two.command('CLUSTER', 'INFO')).includes('cluster_state:ok'),
  );
  const slot = String(await one.command('CLUSTER', 'KEYSLOT', indexKey));
  const id = String(await two.command('CLUSTER', 'MYID'));
  // When the first server hears of it, it gives up the slot and removes its keys in one step.
  await two.command('CLUSTER', 'SETSLOT', slot, 'NODE', id);
  await until(async () => (await one.command('DBSIZE')) === 0);
  await using b = await announced(one, 'b');
  await a.knows({ b: endpointOf('b') });
  await b.knows({ a: endpointOf('a') });
  assert.deepEqual(await two.entries(), { a: endpointOf('a'), b: endpointOf('b') });
});

test('redis: over TLS the server is told which name is meant, unless that is an address (slow)', async () => {
  const names: string[] = [];
  let refusedCount = 0;
  const server = createTlsServer({
    SNICallback(name, done) {
      names.push(name);
      done(new Error('no certificate'));
    },
  }).on('tlsClientError', () => {
    refusedCount += 1;
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const { port } = server.address() as AddressInfo;
  for (const host of ['127.0.0.1', 'localhost']) {
    const before = refusedCount;
    const backend = {
      discovery: () => redisDiscovery({ url: `rediss://${host}:${port}` }),
    } as unknown as RegistryBackend;
    await using _a = await announced(backend, 'a');
    await until(() => refusedCount > before);
  }
  server.close();
  assert.deepEqual([...new Set(names)], ['localhost']);
});

test('redis: of several servers the next one is asked when one fails (slow)', {
  skip,
}, async () => {
  await using redis = await startRedis();
  const url = ['redis://127.0.0.1:1', redis.url];
  await using a = await announced({ ...redis, discovery: () => redisDiscovery({ url }) }, 'a');
  await a.knows({});
  await until(async () => (await redis.entries()).a === endpointOf('a'));
});

test('redis: a connection that hangs is left, and another one is made (slow)', {
  skip,
}, async () => {
  await using redis = await startRedis();
  await using a = await announced(
    { ...redis, discovery: () => redisDiscovery({ url: redis.url, pollMs: 100, timeoutMs: 200 }) },
    'a',
  );
  await a.knows({});
  await redis.command('CLIENT', 'PAUSE', '1000', 'ALL');
  await until(() => a.events.some(({ name }) => name === 'registry-recovered'));
  await using _b = await announced(redis, 'b');
  await a.knows({ b: endpointOf('b') });
});

test('redis: a server that takes connections and says nothing is left, and tried again', async () => {
  let connectionCount = 0;
  const open = new Set<Socket>();
  const silent = createServer((socket) => {
    connectionCount += 1;
    open.add(
      socket
        .resume()
        .on('error', () => {})
        .on('close', () => open.delete(socket)),
    );
  });
  const [port = 0] = await freePorts(1);
  await new Promise<void>((resolve) => silent.listen(port, '127.0.0.1', resolve));
  try {
    const url = `redis://127.0.0.1:${port}`;
    const discovery = redisDiscovery({ url, timeoutMs: 50 });
    const self = { nodeId: 'a', endpoint: endpointOf('a'), startId: 'one' };
    await discovery.open(() => {}, { self, clock: systemClock, observer: () => {} });
    await until(() => connectionCount > 3);
    await discovery.close();
    await until(() => open.size === 0);
  } finally {
    silent.close();
  }
});

test('redis: without the package, open says how to install it', async () => {
  await assert.rejects(
    importRedis(() => Promise.reject(new Error('not found'))),
    (error) => {
      assert.ok(isKommanderError(error, 'MISSING_DEPENDENCY'));
      assert.match(error.message, /npm install redis/);
      return true;
    },
  );
});

test('redis: bad options are refused, and a refused URL is not shown', () => {
  const refused: [RedisDiscoveryOptions, string, RegExp][] = [
    [{ url: 'http://:secret@host:1' }, 'url', /redis:\/\/host:port or rediss:\/\/host:port/],
    [{ url: 'secret' }, 'url', /write it as/],
    [{ url: 'redis://h/secret' }, 'url', /number of a database/],
    [{ url: 'redis://:se%cret@h' }, 'url', /percent-encoded/],
    [{ url: [] }, 'url', /at least one/],
    [{ url: 'redis://h', pollMs: 99 }, 'pollMs', /from 100 to 600000/],
    [{ url: 'redis://h', ttlMs: 999 }, 'ttlMs', /from 1000 to 3600000/],
    [{ url: 'redis://h', timeoutMs: 1.5 }, 'timeoutMs', /from 10 to 60000/],
    [{ url: 'redis://h', cluster: '' }, 'cluster', /1 to 64/],
    [{ url: 'redis://h', cluster: '*' }, 'cluster', /1 to 64/],
    [{ url: 'redis://h', ttl: 1 } as RedisDiscoveryOptions, 'ttl', /is not known/],
  ];
  for (const [options, option, message] of refused) {
    assert.throws(
      () => redisDiscovery(options),
      (error) => {
        assert.ok(isKommanderError(error, 'INVALID_OPTION'));
        assert.equal(error.details.option, option);
        assert.match(error.message, message);
        assert.doesNotMatch(error.message, /secret/);
        return true;
      },
      JSON.stringify(options),
    );
  }
});

test('redis: a node that listens everywhere must say where others find it', async () => {
  const discovery = redisDiscovery({ url: 'redis://127.0.0.1:1' });
  const self = { nodeId: 'a', endpoint: '0.0.0.0:8101', startId: 'one' };
  await assert.rejects(
    discovery.open(() => {}, { self, clock: systemClock, observer: () => {} }),
    (error) => isKommanderError(error, 'INVALID_OPTION') && error.details.option === 'advertise',
  );
  await discovery.close();
});

test('redis: the error at a Sentinel says that it is one (slow)', { skip }, async () => {
  await using redis = await startRedis({
    command: 'redis-server',
    arguments({ ports: [port], directory }) {
      const file = `${directory}/sentinel.conf`;
      writeFileSync(file, `bind 127.0.0.1\nport ${port}\nrequirepass "${redisPassword}"\n`);
      return [file, '--sentinel'];
    },
  });
  for (const url of [redis.url, `${redis.url}/1`]) {
    const discovery = () => redisDiscovery({ url, timeoutMs: 60_000 });
    await using a = await announced({ ...redis, discovery }, 'a');
    await until(() => a.events.length > 0);
    assert.match(String(a.events[0]?.fields.error), /a Sentinel.* the master/);
  }
});
