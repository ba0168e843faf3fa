// Checks the directories that servers of the releases have left. `expected.json` says what they
// hold. The servers come back at new addresses.

import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import type { Server } from '../../../src/server/serve/serve.ts';
import { expectedIn } from './openings.ts';
import { answerOf, clientOf, digestOf, stage } from './staging.ts';

interface Request {
  readonly method: 'PUT' | 'DELETE';
  readonly key: string;
  readonly query?: string;
  readonly body?: string;
  readonly headers?: Record<string, string>;
}

interface Expected {
  readonly clusterId: string;
  readonly keys: Record<string, { readonly digest: string; readonly index: number }>;
  readonly ranges: unknown;
  /** Writes with an idempotency key, and their first answers. */
  readonly sessions: readonly (Request & { readonly status: number; readonly index?: number })[];
  /** The revision of a watch, and the keys that were written after it. */
  readonly revision: string;
  readonly watched: readonly string[];
}

/** Release 0.1.0: the keys of a cluster of `a`, `b` and `c`. Opens it twice, and adds keys. */
export async function assertFixedServersWhole(t: TestContext, directory: string): Promise<void> {
  /** Of each value, by its key. */
  const digests = expectedIn(directory) as Record<string, string>;
  assert.ok(Object.keys(digests).length > 0);
  const { members, open } = await stage(t, directory, ['a', 'b', 'c']);
  for (const round of [1, 2]) {
    const servers = await Promise.all(Object.keys(members).map((id) => open(id, { members })));
    const server = must(servers[round], 'there are three');
    const client = clientOf(server);
    await Promise.all(
      Object.entries(digests).map(async ([key, digest]) => {
        const found = await client.get(key);
        assert.equal(found && digestOf(found.value), digest, key);
      }),
    );
    const written = await send(server, { method: 'PUT', key: `new-${round}`, body: 'new' });
    assert.equal(written.status, 200);
    digests[`new-${round}`] = digestOf('new');
    await Promise.all(servers.map((each) => each.close()));
  }
}

/**
 * Release 0.2.0: a cluster that has had splits, a merge, the join of `d` and the removal of `b`,
 * and its backup. Part of its state is in snapshots, and the rest only in the logs.
 */
export async function assertServersWhole(t: TestContext, directory: string): Promise<void> {
  const expected = expectedIn(directory) as Expected;
  const { members, open, restore } = await stage(t, directory, ['a', 'c', 'd', 'b', 'x']);
  const joining = {
    members: undefined,
    partitions: undefined,
    join: Object.values(members).slice(0, 3),
  };
  const servers = await Promise.all([open('a', joining), open('c', joining), open('d', joining)]);
  const { clusterId, roster } = servers[0].node.status();
  assert.deepEqual(
    [clusterId, ...roster.map(({ nodeId }) => nodeId)],
    [expected.clusterId, 'a', 'c', 'd'],
  );
  const watched: string[] = [];
  const watch = { prefix: 'watched/', from: expected.revision, signal: t.signal };
  for await (const event of clientOf(servers[0]).watch(watch))
    if (event.type === 'put' && watched.push(event.key) === expected.watched.length) break;
  assert.deepEqual(watched.sort(), expected.watched, 'the changes after a revision');
  await assertWhole(servers, expected);
  await Promise.all(servers.map((server) => server.close()));
  await assert.rejects(open('b', joining), { code: 'NODE_REMOVED' });

  const restored = await restore('x');
  await assertWhole([restored], expected);
  await restored.close();
}

async function assertWhole(servers: readonly Server[], expected: Expected): Promise<void> {
  const server = must(servers.at(-1), 'a cluster has a node');
  const ranges = server.node
    .partitionMap()
    .partitions.flatMap(({ partitionId, range }) =>
      range ? [[partitionId, range.fromHash, range.endHash]] : [],
    );
  assert.deepEqual(ranges, expected.ranges, 'the partitions');
  for (const session of expected.sessions) {
    const wanted = { status: session.status, index: session.index, isReplayed: true };
    assert.deepEqual(await send(server, session), wanted, session.headers?.['idempotency-key']);
  }
  for (const client of servers.map(clientOf)) {
    const listed: string[] = [];
    for await (const { key } of client.list({ consistency: 'linearizable' })) listed.push(key);
    assert.deepEqual(listed, Object.keys(expected.keys).sort(), 'the keys');
    await Promise.all(
      Object.entries(expected.keys).map(async ([key, wanted]) => {
        const found = await client.get(key, { consistency: 'local' });
        assert.deepEqual(
          found && { digest: digestOf(found.value), index: found.index },
          wanted,
          key,
        );
      }),
    );
  }
  for (const key of ['first/5', 'merged/5', 'last/5']) {
    const ifIndex = must(expected.keys[key], 'the release wrote it').index;
    assert.ok((await clientOf(server).put(key, 'new', { ifIndex })).index > ifIndex, key);
  }
}

async function send(server: Server, { key, query = '', ...init }: Request) {
  const answer = await answerOf(server, `kv/?key=${encodeURIComponent(key)}${query}`, init);
  const { index } = (await answer.json()) as { readonly index?: number };
  const { status, headers } = answer;
  return { status, index, isReplayed: headers.get('idempotent-replayed') === 'true' };
}
