// etcd as a registry, with a real etcd: the rules of all registries, and what only etcd has.

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { after, test } from 'node:test';
import {
  announced,
  complaintAbout,
  endpointOf,
  type RegistryBackend,
  registryRules,
  withStandIn,
} from '../../test/support/registry-rules.ts';
import {
  etcdCommand,
  type RegistryServer,
  skipWithout,
  startServer,
} from '../../test/support/registry-servers.ts';
import { shortTimers } from '../../test/support/short-timers.ts';
import { until } from '../../test/support/until.ts';
import { isKommanderError } from '../base/errors.ts';
import { type EtcdDiscoveryOptions, etcdDiscovery } from './etcd.ts';
import { fieldOf, listOf } from './registry/http-caller.ts';
import { entriesMax } from './registry/known-nodes.ts';

const skip = skipWithout('etcd');
const prefix = 'kommander/kommander/';
const base64 = (text: string): string => Buffer.from(text).toString('base64');
const textFrom = (field: unknown): string => Buffer.from(String(field), 'base64').toString();

interface EtcdBackend extends RegistryBackend {
  readonly url: string;
  /** Calls the gateway, as an operator would. */
  call(path: string, body: unknown): Promise<unknown>;
}

/**
 * A server that a test has left empty, for the next one: its start is most of what a test would
 * take.
 */
let idle: RegistryServer | undefined;
after(async () => await idle?.[Symbol.asyncDispose]());

async function startEtcd(): Promise<EtcdBackend> {
  const server = idle ?? (await startServer(etcdCommand));
  idle = undefined;
  const url = `http://127.0.0.1:${server.port}`;
  const call = async (path: string, body: unknown): Promise<unknown> => {
    const answer = await fetch(url + path, { method: 'POST', body: JSON.stringify(body) });
    const text = await answer.text();
    assert.equal(answer.status, 200, `${path}: ${text}`);
    return JSON.parse(text);
  };
  const entry = async (nodeId: string): Promise<unknown> => {
    const found = await call('/v3/kv/range', { key: base64(prefix + nodeId) });
    return listOf(fieldOf(found, 'kvs'))[0];
  };
  return {
    url,
    call,
    stop: () => server.stop(),
    start: () => server.start(),
    discovery: (options) => etcdDiscovery({ url, ...options }),
    async entries() {
      const range = { key: base64(prefix), range_end: base64('kommander/kommander0') };
      const found = listOf(fieldOf(await call('/v3/kv/range', range), 'kvs'));
      return Object.fromEntries(
        found.map((each) => [
          textFrom(fieldOf(each, 'key')).slice(prefix.length),
          textFrom(fieldOf(each, 'value')),
        ]),
      );
    },
    async write(nodeId, endpoint) {
      await call('/v3/kv/put', { key: base64(prefix + nodeId), value: base64(endpoint) });
    },
    async remove(nodeId) {
      await call('/v3/kv/deleterange', { key: base64(prefix + nodeId) });
    },
    async remainingMs(nodeId) {
      const ID = fieldOf(await entry(nodeId), 'lease');
      return 1_000 * Number(fieldOf(await call('/v3/lease/timetolive', { ID }), 'TTL'));
    },
    async [Symbol.asyncDispose]() {
      // What a test has stopped, or closed to strangers, is of no use to the next one.
      const everything = { key: base64('\0'), range_end: base64('\0') };
      const isEmptied = await call('/v3/kv/deleterange', everything).then(
        () => true,
        () => false,
      );
      if (isEmptied && idle === undefined) idle = server;
      else await server[Symbol.asyncDispose]();
    },
  };
}

registryRules('etcd (slow)', skip, startEtcd);

test('etcd: a lease that was revoked is replaced by another one (slow)', { skip }, async () => {
  await using etcd = await startEtcd();
  await using a = await announced(etcd, 'a', { ttlMs: 3_000 });
  await until(async () => (await etcd.entries()).a !== undefined);
  const leases = async (): Promise<string[]> =>
    listOf(fieldOf(await etcd.call('/v3/lease/leases', {}), 'leases')).map((each) =>
      String(fieldOf(each, 'ID')),
    );
  const [first] = await leases();
  await etcd.call('/v3/lease/revoke', { ID: first });
  await until(async () => (await etcd.entries()).a === endpointOf('a'));
  assert.notDeepEqual(await leases(), [first]);
  await a.discovery.close();
  assert.deepEqual(await leases(), []);
});

test('etcd: closing after the lease has ended is no failure (slow)', { skip }, async () => {
  await using etcd = await startEtcd();
  await using a = await announced(etcd, 'a', { ttlMs: 3_600_000 });
  await until(async () => (await etcd.entries()).a !== undefined);
  for (const lease of listOf(fieldOf(await etcd.call('/v3/lease/leases', {}), 'leases')))
    await etcd.call('/v3/lease/revoke', { ID: fieldOf(lease, 'ID') });
  await a.discovery.close();
  assert.deepEqual(
    a.events.filter(({ level }) => level === 'warn'),
    [],
  );
});

test('etcd: a lease that is not found is not blamed on the gateway', async () => {
  const text = '{"error":"etcdserver: requested lease not found","code":5}';
  const said = await complaintAbout({ status: 404, text }, (host) =>
    etcdDiscovery({ url: `http://${host}` }),
  );
  assert.match(said, /the lease has expired/);
});

test('etcd: renewing a lease writes nothing that wakes the others (slow)', { skip }, async () => {
  await using etcd = await startEtcd();
  await using a = await announced(etcd, 'a', { ttlMs: 1_000 });
  await a.knows({});
  const revision = async (): Promise<unknown> =>
    fieldOf(await etcd.call('/v3/kv/range', { key: base64(prefix) }), 'header', 'revision');
  await until(async () => (await etcd.entries()).a !== undefined);
  const before = await revision();
  // Three lives of it: it would be gone.
  const endMs = performance.now() + 3_000;
  await until(() => performance.now() > endMs);
  assert.equal(await revision(), before);
  assert.deepEqual(await etcd.entries(), { a: endpointOf('a') });
});

test('etcd: a change is heard of by the watch, without asking again (slow)', { skip }, async () => {
  await using etcd = await startEtcd();
  // The renewals are 20 minutes apart, and the 30 s after which it would ask again never end.
  await using a = await announced(etcd, 'a', { ttlMs: 3_600_000, clock: shortTimers });
  await a.knows({});
  for (const nodeId of ['b', 'c', 'd']) {
    await etcd.write(nodeId, endpointOf(nodeId));
    await until(() => a.reports.at(-1)?.some((node) => node.nodeId === nodeId) === true);
  }
});

test('etcd: no more entries are read than are believed (slow)', { skip }, async () => {
  await using etcd = await startEtcd();
  for (let at = 0; at <= entriesMax; at += 100) {
    const success = Array.from({ length: 100 }, (_, offset) => ({
      request_put: {
        key: base64(`${prefix}n${at + offset}`),
        value: base64(`node.example:${at + offset + 1}`),
      },
    }));
    await etcd.call('/v3/kv/txn', { success });
  }
  await using a = await announced(etcd, 'a');
  await until(() => a.events.length > 0);
  assert.match(String(a.events[0]?.fields.error), /more than 4096 entries/);
  assert.deepEqual(a.reports, []);
});

test('etcd: of several members the next one is asked when one fails', { skip }, async () => {
  await using etcd = await startEtcd();
  const url = ['http://127.0.0.1:1', etcd.url];
  await using a = await announced({ ...etcd, discovery: () => etcdDiscovery({ url }) }, 'a');
  await a.knows({});
  await until(async () => (await etcd.entries()).a === endpointOf('a'));
});

test('etcd: a user named in the URL is authenticated, again when the token is refused (slow)', {
  skip,
}, async () => {
  await using etcd = await startEtcd();
  await etcd.call('/v3/auth/user/add', { name: 'root', password: 'correct horse' });
  await etcd.call('/v3/auth/role/add', { name: 'root' });
  await etcd.call('/v3/auth/user/grant', { user: 'root', role: 'root' });
  await etcd.call('/v3/auth/enable', {});
  const as = (userInfo: string) => ({
    ...etcd,
    discovery: () => etcdDiscovery({ url: etcd.url.replace('//', `//${userInfo}@`), ttlMs: 3_000 }),
  });
  await using wrong = await announced(as('root:secret'), 'b');
  await using a = await announced(as('root:correct%20horse'), 'a');
  await a.knows({});
  await until(() => wrong.events.length === 2);
  for (const { name, fields } of wrong.events) {
    assert.equal(name, 'registry-failing');
    assert.match(String(fields.error), /authenticate with 400.*password of the URL is wrong/);
    assert.doesNotMatch(JSON.stringify(fields) + String(fields.error), /secret/);
  }
  // etcd forgets its tokens when authentication is switched off.
  const granted = await etcd.call('/v3/auth/authenticate', {
    name: 'root',
    password: 'correct horse',
  });
  const headers = { authorization: String(fieldOf(granted, 'token')) };
  await fetch(`${etcd.url}/v3/auth/disable`, { method: 'POST', body: '{}', headers });
  await using b = await announced(as('root:correct%20horse'), 'b');
  await a.knows({ b: endpointOf('b') });
  await etcd.call('/v3/auth/enable', {});
  await using _c = await announced(as('root:correct%20horse'), 'c');
  await a.knows({ b: endpointOf('b'), c: endpointOf('c') });
  await b.knows({ a: endpointOf('a'), c: endpointOf('c') });
  assert.ok(a.events.every(({ name }) => name !== 'registry-failing'));
});

test('etcd: without its gateway it says which setting is missing', { skip }, async () => {
  await using server = await startServer({
    ...etcdCommand,
    // etcd 3.4 has the gateway off when it has a configuration file.
    arguments(place) {
      const settings = etcdCommand.arguments(place);
      const lines = settings.flatMap((name, at) =>
        at % 2 === 0 ? [`${name.slice(2)}: ${settings[at + 1]}`] : [],
      );
      writeFileSync(`${place.directory}/etcd.yml`, lines.join('\n'));
      return ['--config-file', `${place.directory}/etcd.yml`];
    },
  });
  const url = `http://127.0.0.1:${server.port}`;
  const backend = { discovery: () => etcdDiscovery({ url }) } as unknown as RegistryBackend;
  await using a = await announced(backend, 'a');
  await until(() => a.events.length > 0);
  assert.match(String(a.events[0]?.fields.error), /with 404.*enable-grpc-gateway: true/);
});

test('etcd: a refusal says what is missing, and no password', async () => {
  const refusal = (message: string): string => JSON.stringify({ error: message, message });
  for (const [status, text, message] of [
    [503, refusal('etcdserver: rpc not supported for learner'), /name members that vote/],
    [503, refusal('etcdserver: no leader'), /more than half of its members/],
    [400, refusal('etcdserver: user name is empty'), /USER:PASSWORD@/],
    [403, refusal('etcdserver: permission denied'), /role with readwrite/],
    [429, refusal('etcdserver: mvcc: database space exceeded'), /it is full: compact/],
    [502, '<html>\r\n<title>502 Bad Gateway</title>', /with 502: <html> <title>502 Bad/],
    [200, '<html>login</html>', /with JSON: <html>login<\/html>: a proxy/],
    [400, 'what is {"name":"root","password":"p\\"w"}?', /what is .*"password":"…"/],
  ] as const) {
    const said = await complaintAbout({ status, text }, (host) =>
      etcdDiscovery({ url: `http://root:p%22w@${host}` }),
    );
    assert.match(said, message);
    assert.doesNotMatch(said, /p\\?"w/);
  }
});

test('etcd: a failure that says nothing of the token does not ask for another one', async () => {
  const asked = { tokens: 0, others: 0 };
  const answerTo = (path: string) => {
    if (path !== '/v3/auth/authenticate') {
      asked.others += 1;
      return { status: 503, text: '{"error":"etcdserver: no leader"}' };
    }
    asked.tokens += 1;
    return { status: 200, text: '{"token":"t"}' };
  };
  await withStandIn(
    answerTo,
    (host) => etcdDiscovery({ url: `http://root:secret@${host}` }),
    () => until(() => asked.others >= 6),
  );
  // Announcing and listing begin at the same time.
  assert.ok(asked.tokens <= 2, `${asked.tokens} tokens`);
});

test('etcd: bad options are refused', () => {
  const refused: [EtcdDiscoveryOptions, string, RegExp][] = [
    [{ url: 'redis://h' }, 'url', /http:\/\/host:port or https:\/\/host:port/],
    [{ url: [] }, 'url', /at least one/],
    [{ url: ['http://h', 'h'] }, 'url', /write it as/],
    [{ url: 'http://root:%zz@h' }, 'url', /percent-encoded/],
    [{ url: Array<string>(17).fill('http://h') }, 'url', /17 URLs.*at most 16/],
    [{ url: 'http://h', ttlMs: Number.NaN }, 'ttlMs', /from 1000 to 3600000/],
  ];
  for (const [options, option, message] of refused) {
    assert.throws(
      () => etcdDiscovery(options),
      (error) => {
        assert.ok(isKommanderError(error, 'INVALID_OPTION'));
        assert.equal(error.details.option, option);
        assert.match(error.message, message);
        return true;
      },
    );
  }
});
