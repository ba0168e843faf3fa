// Backups over HTTP and by command: a cluster that is written to is copied, and the copy becomes
// another cluster.

import assert from 'node:assert/strict';
import { mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { must } from '../../src/base/assert.ts';
import type { HttpLimits } from '../../src/http/limits.ts';
import { saveBackup } from '../../src/offline/backup/directory.ts';
import type { ServerApi } from '../../src/server/api.ts';
import type { WalName } from '../../src/server/options/serve-table.ts';
import { openServer, type Server } from '../../src/server/serve/serve.ts';
import { runCommand, startCommand } from '../support/command-line.ts';
import { freePorts } from '../support/ports.ts';
import { allReady, isReady } from '../support/ready.ts';
import { sized } from '../support/test-size.ts';
import { until } from '../support/until.ts';
import { type FakeService, fakeError, fakeService, openFakeApi } from './fake-node.ts';
import { serveOptions } from './support.ts';

async function openFake(
  t: TestContext,
  limits: Partial<HttpLimits> = {},
): Promise<{ readonly url: string; readonly api: ServerApi; readonly service: FakeService }> {
  const api = await openFakeApi({ listen: '127.0.0.1:0', limits });
  t.after(() => api.close());
  const service = fakeService();
  api.attach(service);
  return { url: `http://${api.endpoint}`, api, service };
}

/** Servers that a test has open. */
const open = new Set<Server>();

/** For the time of a test, whose servers are closed before it goes. */
async function folder(t: TestContext): Promise<string> {
  const path = await mkdtemp(join(tmpdir(), 'kommander-backup-'));
  t.after(async () => {
    await stop([...open]);
    await rm(path, { recursive: true, force: true });
  });
  return path;
}

test('what fails before the first piece of a backup is an answer; afterwards it is told in the stream', async (t) => {
  const { url, service } = await openFake(t);
  service.fail(fakeError('NO_LEADER'));
  const refused = await fetch(`${url}/v1/backup`, { method: 'POST' });
  assert.equal(refused.status, 503);
  assert.equal(((await refused.json()) as { code: string }).code, 'NO_LEADER');
  service.heal();
  service.backupPieces = (async function* () {
    yield Uint8Array.of(1);
    throw fakeError('DISK_FULL');
  })();
  const begun = await fetch(`${url}/v1/backup`, { method: 'POST' });
  assert.equal(begun.status, 200);
  assert.equal(begun.headers.get('content-type'), 'application/octet-stream');
  const text = Buffer.from(await begun.arrayBuffer()).toString();
  assert.match(text, /"code":"DISK_FULL"/);
  const wrongQuery = await fetch(`${url}/v1/backup?x=1`, { method: 'POST' });
  assert.equal(wrongQuery.status, 400);
});

test('a client that goes away ends the backup, and one that is slow does not fill the memory (slow)', async (t) => {
  const { url, service } = await openFake(t);
  const ended = Promise.withResolvers<void>();
  let pieces = 0;
  service.backupPieces = (async function* () {
    try {
      for (;;) {
        pieces += 1;
        yield new Uint8Array(65_536);
      }
    } finally {
      ended.resolve();
    }
  })();
  const abort = new AbortController();
  const response = await fetch(`${url}/v1/backup`, { method: 'POST', signal: abort.signal });
  assert.equal(response.status, 200);
  // What the sockets take is bounded: the source comes to a stop.
  let before = -1;
  await until('the source waits for the client', async () => {
    const isSame = before === pieces;
    before = pieces;
    await new Promise((resolve) => setTimeout(resolve, 200));
    return isSame;
  });
  abort.abort();
  await ended.promise;
});

test('a client that takes nothing any more does not hold a backup for ever; a source that is slow is waited for (slow)', async (t) => {
  const { url, service } = await openFake(t, { stalledAnswerMs: 100 });
  service.backupPieces = (async function* () {
    yield Uint8Array.of(1);
    await new Promise((resolve) => setTimeout(resolve, 500));
    yield Uint8Array.of(2);
  })();
  const slow = await fetch(`${url}/v1/backup`, { method: 'POST' });
  assert.deepEqual([...new Uint8Array(await slow.arrayBuffer())], [1, 2]);

  const ended = Promise.withResolvers<void>();
  service.backupPieces = (async function* () {
    try {
      for (;;) yield new Uint8Array(65_536);
    } finally {
      ended.resolve();
    }
  })();
  const abort = new AbortController();
  t.after(() => abort.abort());
  const stalled = await fetch(`${url}/v1/backup`, { method: 'POST', signal: abort.signal });
  assert.equal(stalled.status, 200);
  await ended.promise;
});

test('a connection that is lost leaves no backup behind, and the command says so', async (t) => {
  const { url, api, service } = await openFake(t);
  service.backupPieces = (async function* () {
    yield Uint8Array.of(1, 3, 0);
    for (let turn = 0; turn < 10; turn++) await new Promise((resolve) => setImmediate(resolve));
    await api.close();
    yield Uint8Array.of(0, 0);
  })();
  const path = await folder(t);
  const outcome = await runCommand(['backup', '--url', url, '--out', join(path, 'backup')]);
  assert.equal(outcome.code, 1);
  // Before or behind the head of the answer: nobody can say when what was sent arrives.
  assert.match(outcome.stderr, /TRANSPORT_FAILED|OUTCOME_UNKNOWN/);
  assert.deepEqual(await readdir(path), []);
});

test('a backup that has no place to go to ends at once, here and on the node (slow)', async (t) => {
  const { url, service } = await openFake(t);
  const ended = Promise.withResolvers<void>();
  service.backupPieces = (async function* () {
    try {
      for (;;) {
        yield Uint8Array.of(1, 3, 0);
        await new Promise((resolve) => setTimeout(resolve, 10));
      }
    } finally {
      ended.resolve();
    }
  })();
  const outcome = await startCommand(['backup', '--url', url, '--out', await folder(t)]);
  assert.equal(outcome.code, 1);
  assert.match(outcome.stderr, /already exists/);
  await ended.promise;
});

/** Where a node of a cluster will be. */
interface Place {
  readonly nodeId: string;
  readonly url: string;
  readonly members: Readonly<Record<string, string>>;
  readonly wal: WalName;
  readonly data: string;
}

async function placesOf(
  path: string,
  nodeIds: readonly string[],
  wal: WalName = 'rocksdb',
): Promise<readonly Place[]> {
  const ports = await freePorts(nodeIds.length * 2);
  const members = Object.fromEntries(nodeIds.map((id, at) => [id, `127.0.0.1:${ports[at]}`]));
  return nodeIds.map((nodeId, at) => {
    const url = `http://127.0.0.1:${ports[nodeIds.length + at]}`;
    return { nodeId, url, members, wal, data: join(path, nodeId) };
  });
}

async function start(places: readonly Place[]): Promise<readonly Server[]> {
  const opening = places.map(({ nodeId, url, members, wal, data }) => {
    const http = new URL(url).host;
    return openServer(serveOptions(nodeId, members, { http, wal, data, partitions: 3 }), () => {});
  });
  const servers = await Promise.all(opening);
  for (const server of servers) open.add(server);
  await allReady(servers);
  return servers;
}

async function stop(servers: readonly Server[]): Promise<void> {
  for (const server of servers) open.delete(server);
  await Promise.all(servers.map((server) => server.close()));
}

/** The command that fills the directory of a place. */
function restoreTo({ nodeId, members, wal, data }: Place, from: string): readonly string[] {
  const list = Object.entries(members).map(([id, endpoint]) => `${id}=${endpoint}`);
  return [
    ...['restore', '--from', from, '--node-id', nodeId, '--members', list.join()],
    ...['--data', data, '--wal', wal],
  ];
}

async function clusterId(url: string): Promise<string> {
  const status = (await (await fetch(`${url}/v1/status`)).json()) as { clusterId: string };
  return status.clusterId;
}

test('a cluster of three that is written to is copied; the copy becomes one of three, and one of one (slow)', async (t) => {
  const path = await folder(t);
  const old = await placesOf(join(path, 'old'), ['a', 'b', 'c']);
  let running = await start(old);
  const acknowledged = new Map<string, string>();
  const writing = { isOver: false };
  const clients = old.map(async ({ url, nodeId }) => {
    for (let i = 0; !writing.isOver; i++) {
      const [key, body] = [`${nodeId}-${i % 200}`, `${i}`];
      const response = await fetch(`${url}/v1/kv/${key}`, { method: 'PUT', body });
      assert.equal(response.status, 200, await response.text());
      acknowledged.set(key, body);
    }
  });
  await until('many keys are written', () => acknowledged.size > sized(45, 300));

  const before = new Map(acknowledged);
  const directory = join(path, 'backup');
  const taken = await runCommand(['backup', '--url', old[1]?.url ?? '', '--out', directory]);
  assert.equal(taken.code, 0, taken.stderr);
  assert.match(taken.stdout, /backup of node b, .*4 partitions/s);
  writing.isOver = true;
  await Promise.all(clients);
  const oldId = await clusterId(old[0]?.url ?? '');
  await stop(running);

  for (const [nodeIds, wal] of [
    [['a', 'b', 'c'], 'rocksdb'],
    [['n'], 'segment'],
    [['n'], 'sqlite'],
  ] as const) {
    const fresh = await placesOf(join(path, `new-${wal}`), nodeIds, wal);
    for (const place of fresh) {
      const restored = await runCommand(restoreTo(place, directory));
      assert.equal(restored.code, 0, restored.stderr);
      assert.match(restored.stdout, /--partitions 3/);
    }
    running = await start(fresh);
    for (const { url } of fresh) {
      assert.notEqual(await clusterId(url), oldId);
      for (const [key, value] of before) {
        const found = Number(await (await fetch(`${url}/v1/kv/${key}`)).text());
        // A later write of the same key may be in the copy too.
        assert.ok(found >= Number(value), `${key} has ${found}, acknowledged was ${value}`);
      }
    }
    const { url } = fresh[0] ?? assert.fail('there is a node');
    const written = await fetch(`${url}/v1/kv/new`, { method: 'PUT', body: 'x' });
    assert.equal(written.status, 200, await written.text());
    await stop(running);
    running = await start(fresh);
    assert.equal(await (await fetch(`${url}/v1/kv/new`)).text(), 'x');
    await stop(running);
  }
});

test('a node of the old cluster is refused by the restored one (slow)', async (t) => {
  const path = await folder(t);
  const places = await placesOf(join(path, 'old'), ['a', 'b', 'c']);
  let running = await start(places);
  const directory = join(path, 'backup');
  await saveBackup(
    bodyOf(await fetch(`${places[0]?.url}/v1/backup`, { method: 'POST' })),
    directory,
  );
  await stop(running);
  // The same members at the same places; c still has its old directory.
  const moved = places.map((place) => ({ ...place, data: `${place.data}-new` }));
  for (const place of moved) {
    const restored = await runCommand(restoreTo(place, directory));
    assert.equal(restored.code, 0, restored.stderr);
  }
  running = await start(moved);
  await stop(running.slice(2));
  const stranger = must(places[2], 'there are three');
  const told: unknown[] = [];
  const { nodeId, members, data } = stranger;
  const http = new URL(stranger.url).host;
  const options = serveOptions(nodeId, members, { http, wal: 'rocksdb', data, partitions: 3 });
  const opened = await openServer(options, ({ fields }) => told.push(fields.code));
  open.add(opened);
  await until('the old node is told', () => told.includes('WRONG_CLUSTER'));
  assert.equal(await isReady(stranger.url), false);
});

async function* bodyOf(response: Response): AsyncGenerator<Uint8Array, undefined> {
  assert.equal(response.status, 200);
  if (response.body !== null) yield* response.body;
}

test('restore refuses damage, a directory in use, and an engine that forgets (slow)', async (t) => {
  const path = await folder(t);
  const places = await placesOf(join(path, 'old'), ['a']);
  const [place] = places;
  assert.ok(place !== undefined);
  const running = await start(places);
  const directory = join(path, 'backup');
  const taken = await runCommand(['backup', '--url', place.url, '--out', directory]);
  assert.equal(taken.code, 0, taken.stderr);
  await stop(running);
  const used = await runCommand(restoreTo(place, directory));
  assert.equal(used.code, 2);
  assert.match(used.stderr, /is not empty/);
  const [fresh] = await placesOf(join(path, 'new'), ['a']);
  assert.ok(fresh !== undefined);
  const memory = await runCommand(restoreTo({ ...fresh, wal: 'memory' }, directory));
  assert.equal(memory.code, 2);
  assert.match(memory.stderr, /durable/);
  const file = join(directory, 'partition-1.state');
  const bytes = await readFile(file);
  await writeFile(file, bytes.with(bytes.byteLength - 1, 0x58 ^ (bytes.at(-1) ?? 0)));
  const damaged = await runCommand(restoreTo(fresh, directory));
  assert.equal(damaged.code, 1);
  assert.match(damaged.stderr, /partition-1\.state.*BACKUP_CORRUPT/);
  assert.deepEqual(await readdir(fresh.data), []);
  const nothing = await runCommand(restoreTo(fresh, path));
  assert.match(nothing.stderr, /manifest\.json does not exist/);
});
