// Locks, elections, sequences and queues of one real server: by plain HTTP, and from the client.
// What depends on time is in `http/recipe-waits.test.ts`.
// Slow: it starts a node with a port, in a process of its own.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { after, afterEach, before, test } from 'node:test';
import { type Client, createClient } from '../../src/client/with-recipes.ts';
import { waitingRequestsMax } from '../../src/http/limits.ts';
import { whileWaiting } from '../../src/http/waits.ts';
import { servedOperations } from '../../src/recipes/node/all-operations.ts';
import { keyMapOf } from '../../src/server/keys/store/key-partitions.ts';
import { openServer, type Server } from '../../src/server/serve/serve.ts';
import { runCommand } from '../support/command-line.ts';
import { freePorts } from '../support/ports.ts';
import { readyServer } from '../support/real-nodes.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { serveOptions } from './support.ts';

type Json = Readonly<Record<string, unknown>> & { readonly token: number; readonly id?: number };

let server: Server;
let url: string;
const clients: Client[] = [];

const open = (changes = {}) => readyServer({ partitions: 2, ...changes });

before(async () => {
  server = await open();
  url = `http://${server.http}`;
});
// A client outlasts its server, so one that a failed test has left waiting would wait for ever.
afterEach(() => Promise.allSettled(clients.splice(0).map((client) => client.close())));
after(() => server.close());

function newClient(options = {}): Client {
  const client = createClient({ urls: [url], ...options });
  clients.push(client);
  return client;
}

/**
 * The JSON of the answer, with its status unless that is 200. A failure of the server is thrown,
 * because the test might go on to wait for the effect of the request.
 */
async function call(line: string, init: RequestInit = {}): Promise<Json> {
  const [method = '', path] = line.split(' ');
  const response = await fetch(`${url}/v1/${path}`, { method, ...init });
  const json = (await response.json()) as Json;
  assert.ok(response.status < 500, `${line}: ${JSON.stringify(json)}`);
  return response.ok ? json : ({ status: response.status, code: json.code } as object as Json);
}

const keyed = (key: string): RequestInit => ({ headers: { 'idempotency-key': key } });
const busy = { status: 423, code: 'WAIT_TIMEOUT' };
const lost = { status: 409, code: 'LEASE_LOST' };

test('queries and waits leave the map as it is, and the first write makes the partition', async () => {
  const client = newClient();
  const taking = client.queue<string>('first').take();
  assert.equal(await client.lock('l').holder(), undefined);
  assert.deepEqual(await call('GET sequences/s/last'), { number: 0 });
  assert.equal(server.node.partitionMap().version, 0);
  // A plain request would give up if the new partition had no leader within its few seconds.
  await client.queue('first').push('job');
  const job = await taking;
  await job.done();
  assert.equal(job.value, 'job');
  assert.equal(server.node.partitionMap().partitions.at(-1)?.machine, 'recipes');
});

test('keys, watches and the commands of operators take no notice of the partition of the recipes (slow)', async () => {
  const client = newClient();
  await Promise.all(['k/1', 'k/2', 'k/3'].map((key) => client.put(key, 'v')));
  const listed: string[] = [];
  for await (const { key } of client.list({ prefix: 'k/' })) listed.push(key);
  assert.equal(listed.length, 3);
  const watch = client.watch({ prefix: 'k/', list: true });
  for (let count = 0; count < 3;) count += (await watch.next()).value?.type === 'put' ? 1 : 0;
  await watch.return();
  const run = (line: string) => runCommand(line.split(' '), { KOMMANDER_URL: url });
  assert.match((await run('partitions list')).stdout, /^3 +\(recipes\) +- +- +a /m);
  assert.match((await run('status')).stdout, /^3 .* recipes/m);
  for (const line of ['explain', 'verify', 'upgrade status', 'partitions merge 1 2'])
    assert.equal((await run(line)).code, 0, line);
  for (const line of ['split 3', 'merge 1 3', 'remove 3'])
    assert.match((await run(`partitions ${line}`)).stderr, /PARTITION_REFUSED|NOT_OFFERED/, line);
  assert.match(await (await fetch(`${url}/metrics`)).text(), /partition="3"/);
});

test('a server that closes ends its waits, and a recovery keeps the recipes with higher tokens (slow)', async (t) => {
  const root = temporaryDirectory(t);
  const old = await open({ data: join(root, 'a'), wal: 'segment', partitions: 1 });
  t.after(() => old.close());
  const post = (path: string) => fetch(`http://${old.http}/v1/${path}`, { method: 'POST' });
  const waiting = post('queues/q/take?wait-ms=300000');
  await post('sequences/s/next');
  await old.close();
  assert.partialDeepStrictEqual(await (await waiting).json(), { code: 'SERVER_CLOSING' });

  const members = { x: `127.0.0.1:${(await freePorts(1))[0]}` };
  const file = join(root, 'plan.json');
  const planning = ['plan', join(root, 'a'), '--members', `x=${members.x}`, '--out', file];
  const plan = await runCommand(['recover', ...planning, '--output', 'json']);
  const { id } = JSON.parse(plan.stdout) as { id: string };
  const applying = ['apply', file, '--out', join(root, 'new'), '--confirm', id];
  assert.match((await runCommand(['recover', ...applying])).stdout, /--partitions 1 /);
  const changes = { data: join(root, 'new/x'), wal: undefined, partitions: 1 };
  const recovered = await openServer(serveOptions('x', members, changes), () => {});
  t.after(() => recovered.close());
  const client = newClient({ urls: [`http://${recovered.http}`] });
  assert.equal(await client.sequence('s').next(), 2);
  assert.ok(await client.lock('l').run(({ token }) => token > 2 ** 32));
  await recovered.close();
});

test('by HTTP a lock is acquired, awaited, renewed and released', async () => {
  const first = await call('POST locks/a/b/acquire?owner=one&lease-ms=30000');
  assert.ok(Number(first.heldMs) >= 20_000 && Number(first.heldMs) < 30_000);
  assert.deepEqual(await call('GET locks/a%2Fb/holder'), { token: first.token, owner: 'one' });
  assert.deepEqual(await call('POST locks/a/b/acquire'), busy);
  assert.deepEqual(await call('POST locks/a/b/acquire?wait-ms=20'), busy);
  assert.deepEqual(await call('POST locks/a/b/acquire?wait-ms=20', keyed('leaves')), busy);
  const waiting = call('POST locks/a/b/acquire?wait-ms=60000&owner=two');
  assert.deepEqual(await call(`POST locks/a/b/renew?token=${first.token}`), {});
  await call(`POST locks/a/b/release?token=${first.token}`);
  const second = await waiting;
  assert.ok(second.token > first.token);
  assert.deepEqual(await call(`POST locks/a/b/renew?token=${first.token}`), lost);
  await call(`POST locks/a/b/release?token=${second.token}`);
  assert.deepEqual(await call('GET locks/a/b/holder'), { token: 0, owner: null });
});

test('a caller that hangs up leaves the line', async () => {
  const { token } = await call('POST locks/line/acquire?lease-ms=600000');
  const caller = new AbortController();
  const { signal } = caller;
  const waiting = call('POST locks/line/acquire?wait-ms=300000&lease-ms=600000', { signal });
  const hasPlace = async () => !(await call(`POST locks/line/renew?token=${token + 1}`)).status;
  await until('it waits', hasPlace);
  caller.abort();
  await assert.rejects(waiting, { name: 'AbortError' });
  await until('it has left', async () => !(await hasPlace()));
  await call(`POST locks/line/release?token=${token}`);
  assert.ok((await call('POST locks/line/acquire')).token > token);
});

test('a repetition that no longer waits does not take its place in the line for the lock', async () => {
  const { token } = await call('POST locks/place/acquire');
  const waiting = call('POST locks/place/acquire?wait-ms=60000', keyed('place'));
  const renewal = `POST locks/place/renew?token=${token + 1}`;
  await until('it waits', async () => !(await call(renewal)).status);
  assert.equal((await call('POST locks/place/acquire', keyed('place'))).token, undefined);
  await call(`POST locks/place/release?token=${token}`);
  assert.equal((await waiting).token, token + 1);
});

test('a repetition with an idempotency key gets the same lock, job and number', async () => {
  await call('POST queues/once/push', { body: '1', ...keyed('push') });
  await call('POST queues/once/push', { body: '1', ...keyed('push') });
  for (const path of ['locks/once/acquire', 'queues/once/take', 'sequences/once/next']) {
    const { heldMs: _, ...first } = await call(`POST ${path}`, keyed(path));
    assert.equal(first.status, undefined);
    assert.partialDeepStrictEqual(await call(`POST ${path}`, keyed(path)), first);
  }
  assert.partialDeepStrictEqual(await call('GET queues/once/size'), { ready: 0, taken: 1 });
  const { token } = await call('GET locks/once/holder');
  await call(`POST locks/once/release?token=${token}`);
  assert.deepEqual(await call('POST locks/once/acquire', keyed('locks/once/acquire')), lost);
});

test('a token is of no use under another name (slow)', async () => {
  await call('POST queues/theirs/push', { body: '1' });
  const [lock, job] = [
    await call('POST locks/theirs/acquire'),
    await call('POST queues/theirs/take'),
  ];
  await call('POST queues/mine/push', { body: '1' });
  for (const { token } of [lock, job]) {
    for (const action of ['renew', 'done', 'fail'])
      assert.deepEqual(await call(`POST queues/mine/${action}?token=${token}`), lost);
    await call(`POST locks/mine/release?token=${token}`);
    for (const name of ['mine', undefined])
      for (const kind of servedOperations.keys()) {
        const body = JSON.stringify({ op: 'recipe', call: { kind, name, token, error: '' } });
        await call('POST recipes', { body });
      }
    assert.deepEqual(await call(`POST locks/theirs/renew?token=${token}`), {});
  }
});

test('what only nodes write, what no release knows and bad input are refused before the log', async () => {
  const lastIndex = (): unknown => server.node.status().partitions.at(-1)?.lastIndex;
  const earlier = lastIndex();
  const refused = { status: 400, code: 'INVALID_ARGUMENT' };
  const fields = { name: 'n', token: 1, renewalCount: 0, atMs: 0, key: 'k', value: 1 };
  for (const kind of ['lease.expire', 'queue.wake', 'map.set', 'lock.future', 'fire', undefined]) {
    const body = JSON.stringify({ op: 'recipe', call: { kind, ...fields } });
    assert.deepEqual(await call('POST recipes', { body }), refused, kind);
  }
  const paths = [
    ...['lease-ms=999', 'wait-ms=300001', 'owner=', 'wait=1'].map(
      (bad) => `locks/l/acquire?${bad}`,
    ),
    ...[`locks/${'n'.repeat(257)}/acquire`, 'locks/%ff/acquire', 'locks/l/renew'],
    ...['elections/e/campaign', 'sequences/s/next?count=0', 'queues/q/push'],
  ];
  for (const path of paths) assert.deepEqual(await call(`POST ${path}`), refused, path);
  const deep = `${'['.repeat(50_000)}${']'.repeat(50_000)}`;
  assert.deepEqual(await call('POST queues/q/push', { body: deep }), refused);
  const queue = newClient().queue('q');
  await assert.rejects(queue.push(new Map()), { code: 'INVALID_ARGUMENT' });
  assert.equal(lastIndex(), earlier);
});

test('by HTTP a job is awaited, fails permanently, is listed, tried again and done', async () => {
  const taking = call('POST queues/mail/take?wait-ms=60000');
  const { id } = await call('POST queues/mail/push?attempts=1&delay-ms=30', { body: '{"to":1}' });
  const job = await taking;
  assert.partialDeepStrictEqual(job, { id, attempt: 1, value: { to: 1 } });
  assert.deepEqual(await call('POST queues/mail/take?wait-ms=10'), busy);
  await call(`POST queues/mail/fail?token=${job.token}`, { body: 'no such user' });
  const jobs = [{ id, value: { to: 1 }, error: 'no such user' }];
  assert.partialDeepStrictEqual(await call('GET queues/mail/failed'), { jobs });
  assert.deepEqual(await call(`POST queues/mail/retry?id=${id}`), { found: true });
  assert.deepEqual(await call(`POST queues/mail/remove?id=${id}`), { found: false });
  const again = await call('POST queues/mail/take?wait-ms=60000');
  assert.deepEqual(await call(`POST queues/mail/done?token=${again.token}`), {});
  const none = { ready: 0, taken: 0, delayed: 0, failed: 0 };
  assert.deepEqual(await call('GET queues/mail/size'), none);
});

test('observers by HTTP and in the client see each leader of an election', async () => {
  const election = newClient().election('api');
  const seen = election.observe();
  assert.equal((await seen.next()).value, undefined);
  const polled = call('GET elections/api/leader?after=0');
  const first = await election.campaign('10.0.0.1:80');
  const leader = { token: first.token, value: '10.0.0.1:80' };
  assert.deepEqual([await polled, (await seen.next()).value], [leader, leader]);
  assert.deepEqual(await call(`GET elections/api/leader?after=${first.token}&wait-ms=10`), leader);
  const campaigning = call('POST elections/api/campaign?value=other&wait-ms=60000');
  await first.release();
  const { token } = await campaigning;
  assert.deepEqual((await seen.next()).value, { token, value: 'other' });
});

test('many waits and writes of one client each get their own answer (slow)', async () => {
  const client = newClient();
  const names = Array.from({ length: 50 }, (_, at) => `idle ${at}`);
  const jobs = names.map((name) => client.queue(name).take());
  await Promise.all(names.map((name) => client.queue(name).push(name)));
  for (const [at, job] of (await Promise.all(jobs)).entries()) {
    assert.equal(job.value, names[at]);
    await job.done();
  }
  const numbers = await Promise.all(names.map(() => client.sequence('ids').next()));
  assert.equal(new Set(numbers).size, 50);
});

test('workers and schedules run in a client, also with large jobs, and end when it is closed (slow)', async () => {
  const client = newClient();
  const queue = client.queue<string>('work');
  const large = 'x'.repeat(900_000);
  await Promise.all(Array.from({ length: 10 }, () => queue.push(large)));
  for (const job of await Promise.all(Array.from({ length: 10 }, () => queue.tryTake())))
    await job?.done();
  const attempts: number[] = [];
  queue.work(({ attempt }) => assert.ok(attempts.push(attempt) > 2), { backoffMs: 10 });
  await queue.push('job', { delayMs: 20, uniqueId: 'u' });
  const runs: unknown[] = [];
  client.schedule('tick', '* * * * * *', (run) => runs.push(run));
  await until('both have run', () => attempts.length === 3 && runs.length > 0);
  const waiting = assert.rejects(client.queue('none').take(), { code: 'NODE_CLOSED' });
  await client.close();
  await waiting;
  assert.deepEqual(attempts, [1, 2, 3]);
  assert.partialDeepStrictEqual(await call('GET queues/work/size'), { ready: 0, taken: 0 });
});

test('operators list, show and remove schedules, by command and by HTTP (slow)', async () => {
  const client = newClient();
  const run = (line: string) =>
    runCommand(['schedule', ...line.split(' ')], { KOMMANDER_URL: url });
  const names = Array.from({ length: 101 }, (_, at) => `many/${100 + at}`);
  await Promise.all(names.map((name) => client.schedule(name, '0 0 1 1 *', () => {}).status()));
  const odd = client.schedule('odd', '* * * * * *', () => assert.fail('no\u001bluck'), {
    onError() {},
  });
  await until('it has run', async () => (await odd.status())?.last !== undefined);
  await odd.stop();
  const listed = await client.listSchedules({ prefix: 'many/' });
  assert.deepEqual(
    listed.map(({ name }) => name),
    names,
  );
  assert.deepEqual(await client.listSchedules({ prefix: 'od' }), [
    await client.scheduleStatus('odd'),
  ]);
  await client.close();
  assert.match((await run('list')).stdout, /^odd +(\* ){6} *UTC +\S+Z failed +\S+Z +0$/m);
  assert.match((await run('show odd')).stdout, /^last error +.*no\\u001bluck/m);
  const codes = [];
  for (const line of ['remove odd', 'remove odd', 'show odd']) codes.push((await run(line)).code);
  assert.deepEqual(codes, [0, 1, 1]);

  assert.equal((await call('GET schedules?limit=2')).next, 'many/101');
  const shown = { schedule: { name: 'many/100', cron: '0 0 1 1 *' } };
  assert.partialDeepStrictEqual(await call('GET schedules/many/100'), shown);
  assert.deepEqual(await call('DELETE schedules/many/100'), { found: true });
  assert.deepEqual(await call('DELETE schedules/many/100'), { found: false });
  assert.deepEqual(await call('GET schedules/many/100'), { schedule: null });
});

test('refusals name what the caller has given', async () => {
  const client = newClient();
  const large = 'x'.repeat(2_000_000);
  await assert.rejects(client.put('k', { a: 1 } as never), /use JSON\.stringify/);
  await assert.rejects(client.put('k', large), /the value is larger than/);
  await assert.rejects(client.queue('q').push(large), /the job is larger than/);
  assert.throws(() => client.schedule('s', '* * * *', () => {}), /write five or six fields/);
  await client.close();
});

test('upgrade status gives no advice about the code of built-in machines', async () => {
  await call('POST queues/switching/push?delay-ms=1', { body: '1' });
  const { stdout } = await runCommand(['upgrade', 'status'], { KOMMANDER_URL: url });
  assert.match(stdout, /machine recipes: /);
  assert.doesNotMatch(stdout, / code /);
});

test('a restore counts only the partitions of the keys (slow)', async (t) => {
  const root = temporaryDirectory(t);
  await call('POST sequences/restored/next');
  await runCommand(['backup', '--out', join(root, 'backup')], { KOMMANDER_URL: url });
  const member = ['--node-id', 'x', '--members', 'x=127.0.0.1:1', '--data', join(root, 'x')];
  const restored = await runCommand(['restore', '--from', join(root, 'backup'), ...member]);
  const { length } = keyMapOf(server.node).partitions;
  assert.match(restored.stdout, new RegExp(`--partitions ${length} `));
});

test('a batch with many large results is encoded line by line (slow)', async (t) => {
  await call('POST queues/big/push?attempts=1', { body: JSON.stringify('x'.repeat(600_000)) });
  await call(`POST queues/big/fail?token=${(await call('POST queues/big/take')).token}`);
  const query = { op: 'recipe', call: { kind: 'queue.failed', name: 'big', offset: 0, limit: 1 } };
  const body = JSON.stringify(Array(8).fill(query));
  const { mock } = t.mock.method(JSON, 'stringify');
  const text = await (await fetch(`${url}/v1/kv`, { method: 'POST', body })).text();
  assert.equal(text.match(/"failedAtMs"/g)?.length, 8);
  assert.ok(mock.calls.every(({ result = '' }) => result.length < 1_048_576));
});

test('a token function that throws costs a client its lease, and not its process', async () => {
  let isBroken = false;
  const token = (): string => (isBroken ? assert.fail('the vault is down') : 'unused');
  const lease = await newClient({ token }).lock('vault', { leaseMs: 600 }).acquire();
  isBroken = true;
  await until('the lease is lost', () => lease.signal.aborted);
});

test('only so many requests wait, however many waits each has', async () => {
  const service = { waits: new Map() };
  const { promise, resolve } = Promise.withResolvers<void>();
  const wait = (signal: AbortSignal) => whileWaiting(service, { signal } as never, () => promise);
  const signals = Array.from({ length: waitingRequestsMax }, () => new AbortController().signal);
  const waits = [...signals, ...signals].map(wait);
  await assert.rejects(wait(new AbortController().signal), { code: 'QUEUE_FULL' });
  resolve();
  await Promise.all(waits);
  await wait(new AbortController().signal);
});
