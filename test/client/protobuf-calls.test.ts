// Real nodes with the key-value machine, and clients that have nothing but the published .proto
// files, or not even these: what they write and read, what is refused, and that no node is harmed
// by it.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { inspect, promisify } from 'node:util';
import { must } from '../../src/base/assert.ts';
import { staticDiscovery } from '../../src/discovery/static.ts';
import type { KommanderNode } from '../../src/node/shared/api/node.ts';
import type { StateMachine } from '../../src/ports/state-machine.ts';
import { commandEntryType, encodeCommand } from '../../src/server/keys/store/command.ts';
import { KeyValueMachine } from '../../src/server/keys/store/machine.ts';
import { grpcTransport } from '../../src/transport/grpc.ts';
import { memoryWal } from '../../src/wal/memory.ts';
import { openNode } from '../../src/whole-node/node.ts';
import {
  callFailure,
  callUntilTaken,
  type PlainClient,
  type PlainMessage,
  plainClient,
} from '../support/grpc-client.ts';
import { freeMembers } from '../support/ports.ts';
import { allReady } from '../support/ready.ts';
import { skipWithout } from '../support/registry-servers.ts';

const root = path.join(import.meta.dirname, '../..');

interface Cluster extends AsyncDisposable {
  readonly nodes: readonly KommanderNode[];
  readonly endpoints: readonly string[];
  /** A client of the service Node of one node. */
  client(at?: number): PlainClient;
}

async function openCluster(
  nodeIds: readonly string[],
  {
    running = nodeIds.length,
    machine = () => new KeyValueMachine(),
    proposalTimeoutMs = 5_000,
  }: {
    readonly running?: number;
    readonly machine?: () => StateMachine;
    readonly proposalTimeoutMs?: number;
  } = {},
): Promise<Cluster> {
  const members = await freeMembers(nodeIds);
  const endpoints = Object.values(members);
  const nodes = await Promise.all(
    nodeIds.slice(0, running).map((nodeId) =>
      openNode({
        ...{ nodeId, listen: members[nodeId] ?? '', wal: memoryWal() },
        ...{ transport: grpcTransport(), discovery: staticDiscovery(members) },
        ...{ stateMachine: machine, proposalTimeoutMs },
      }),
    ),
  );
  if (running === nodeIds.length) await allReady(nodes.map((node) => ({ node })));
  const clients: PlainClient[] = [];
  return {
    nodes,
    endpoints,
    client(at = 0) {
      const endpoint = must(endpoints[at], 'there is such a node');
      const client = plainClient(endpoint, 'kommander.v1.Node', 'kommander/v1/client.proto');
      clients.push(client);
      return client;
    },
    async [Symbol.asyncDispose]() {
      for (const client of clients) client[Symbol.dispose]();
      await Promise.all(nodes.map((node) => node.close()));
    },
  };
}

function put(key: string, value: string): Uint8Array {
  return encodeCommand({ operation: 'put', key, value: Buffer.from(value), ifIndex: undefined });
}

function plainJson(text: string): Record<string, unknown> {
  return JSON.parse(text) as Record<string, unknown>;
}

function queryFor(key: string): Buffer {
  return Buffer.from(`\u0001${key}`);
}

test('a client made from the .proto writes through one node and reads on all (slow)', async () => {
  await using cluster = await openCluster(['a', 'b', 'c']);
  const leader = await must(cluster.nodes[0], 'a runs').waitForLeader(1);
  const client = cluster.client();
  const status = await client.call('Status');
  assert.equal(plainJson(String(status.status_json)).nodeId, 'a');
  const led = await client.call('Leader', { partition_id: 1 });
  assert.deepEqual(led, { node_id: leader, endpoint: cluster.endpoints['abc'.indexOf(leader)] });
  const members = (await client.call('Members')).members as { node_id: string }[];
  assert.deepEqual(
    members.map(({ node_id }) => node_id),
    ['a', 'b', 'c'],
  );
  for (const [at, nodeId] of ['a', 'b', 'c'].entries()) {
    const data = put('köy', `of ${nodeId}`);
    const request = { partition_id: 1, type: commandEntryType, data };
    const written = await callUntilTaken(cluster.client(at), 'Propose', request);
    const { index } = written;
    assert.equal(written.result_json, JSON.stringify({ outcome: 'applied', index }));
    assert.ok(Number(index) > 0 && Number(written.term) > 0 && Number(written.timestamp) > 0);
    for (const reader of [0, 1, 2]) {
      const asked = { partition_id: 1, query: queryFor('köy') };
      const read = await callUntilTaken(cluster.client(reader), 'Read', asked);
      assert.deepEqual(
        read.answer,
        Buffer.from(`${String.fromCharCode(Number(index))}of ${nodeId}`),
      );
      assert.ok(Number(read.index) >= Number(index));
    }
  }
  const none = {
    partition_id: 1,
    query: queryFor('none'),
    consistency: 'READ_CONSISTENCY_LOCAL',
  };
  assert.deepEqual((await client.call('Read', none)).answer, Buffer.alloc(0));
  const lease = { ...none, consistency: 'READ_CONSISTENCY_LEASE' };
  const bounded = { ...none, consistency: 'READ_CONSISTENCY_BOUNDED' };
  for (const request of [lease, { ...bounded, max_staleness_ms: 0 }])
    assert.deepEqual((await client.call('Read', request)).answer, Buffer.alloc(0));
  await assert.rejects(client.call('Read', bounded), /a bounded read needs/);
  await assert.rejects(client.call('Read', { ...lease, max_staleness_ms: 5 }), /not lease/);
});

test('what is no command is refused before it reaches a log, and harms no replica (slow)', async () => {
  await using cluster = await openCluster(['a', 'b', 'c']);
  await must(cluster.nodes[0], 'a runs').waitForLeader(1);
  const client = cluster.client();
  const good = { partition_id: 1, type: commandEntryType, data: put('key', 'value') };
  const refusals = [
    [{ ...good, data: Buffer.from('garbage') }, 'REQUEST_REFUSED', 'INVALID_ARGUMENT'],
    [{ ...good, data: Buffer.alloc(0) }, 'REQUEST_REFUSED', 'INVALID_ARGUMENT'],
    [{ ...good, type: 'other' }, 'REQUEST_REFUSED', 'INVALID_ARGUMENT'],
    [{ ...good, type: '' }, 'REQUEST_REFUSED', 'INVALID_ARGUMENT'],
    [{ ...good, type: '_checkpoint' }, 'REQUEST_REFUSED', 'INVALID_ARGUMENT'],
    [{ ...good, partition_id: 0 }, 'NOT_OFFERED', 'UNIMPLEMENTED'],
    [{ ...good, partition_id: 9 }, 'UNKNOWN_PARTITION', 'NOT_FOUND'],
  ] as const;
  for (const [request, code, status] of refusals) {
    const failure = await callFailure(client.call('Propose', request));
    assert.equal(failure.status, status, code);
    assert.ok(failure.message.startsWith(`${code}: `), failure.message);
    assert.equal(failure.facts.code, code);
    assert.equal(failure.facts.retryable, 'false');
    assert.equal(failure.facts['may-have-committed'], 'false');
  }
  for (const query of ['', '\u0001', '\u0002key', '\u0001\ud800']) {
    const request = { partition_id: 1, query: Buffer.from(query) };
    const answered = client.call('Read', request);
    // A lone surrogate is sent as a replacement character, which is a key that nobody has.
    if (query.endsWith('\ud800')) await answered;
    else assert.equal((await callFailure(answered)).facts.code, 'REQUEST_REFUSED');
  }
  await callUntilTaken(client, 'Propose', good);
  for (const node of cluster.nodes) {
    await node.read(1);
    assert.equal(node.status().partitions[1]?.stopped, undefined);
  }
});

test('a client may ask any node for a change of members (slow)', async () => {
  await using cluster = await openCluster(['a', 'b', 'c']);
  const leader = await must(cluster.nodes[0], 'a runs').waitForLeader(1);
  const [follower, other] = ['a', 'b', 'c'].filter((nodeId) => nodeId !== leader);
  const client = cluster.client('abc'.indexOf(must(follower, 'two follow')));
  const changed = await client.call('ChangeMembership', {
    partition_id: 1,
    changes: [{ node_id: other, role: 'REPLICA_ROLE_LEARNER' }],
  });
  assert.deepEqual(changed.learners, [other]);
  const vague = { partition_id: 1, changes: [{ node_id: other }] };
  const refused = await callFailure(client.call('ChangeMembership', vague));
  assert.equal(refused.facts.code, 'INVALID_ARGUMENT');
});

test('a machine without accepts and query takes no calls of clients (slow)', async () => {
  await using cluster = await openCluster(['a'], { machine: () => ({ apply: () => {} }) });
  const client = cluster.client();
  const propose = client.call('Propose', { partition_id: 1, type: 'any' });
  const read = client.call('Read', { partition_id: 1 });
  for (const call of [propose, read]) {
    const { status, facts } = await callFailure(call);
    assert.deepEqual([status, facts.code], ['UNIMPLEMENTED', 'NOT_OFFERED']);
  }
});

test('what a machine makes of a call is told as it is (slow)', async () => {
  const results: unknown[] = [10n, new Uint8Array(3), { sum: 3 }, undefined];
  await using cluster = await openCluster(['a'], {
    machine: () => ({
      apply: (entries) => entries.map(() => results.shift()),
      // Whoever forgets to answer accepts nothing.
      accepts: (type) => (type === 'any' ? true : (undefined as unknown as boolean)),
      query: (request) => (request.byteLength === 0 ? ('text' as unknown as Uint8Array) : request),
    }),
  });
  const client = cluster.client();
  const json: unknown[] = [];
  for (let round = 0; round < 4; round++) {
    json.push((await client.call('Propose', { partition_id: 1, type: 'any' })).result_json);
  }
  assert.deepEqual(json, [undefined, undefined, '{"sum":3}', undefined]);
  const other = client.call('Propose', { partition_id: 1, type: 'other' });
  assert.equal((await callFailure(other)).facts.code, 'REQUEST_REFUSED');
  const { status, facts } = await callFailure(client.call('Read', { partition_id: 1 }));
  assert.deepEqual([status, facts.code], ['INTERNAL', 'INTERNAL_ERROR']);
  assert.equal(facts['may-have-committed'], 'false');
});

test('a client whose write is under way when the node closes hears that it may stand (slow)', async () => {
  const begun = Promise.withResolvers<void>();
  await using cluster = await openCluster(['a'], {
    proposalTimeoutMs: 60_000,
    machine: () => ({
      accepts: () => true,
      apply() {
        begun.resolve();
        return new Promise(() => {});
      },
    }),
  });
  const written = callFailure(cluster.client().call('Propose', { partition_id: 1, type: 'any' }));
  await begun.promise;
  await must(cluster.nodes[0], 'a runs').close();
  const { status, facts } = await written;
  // Libraries repeat by themselves what ended with UNAVAILABLE.
  assert.deepEqual([status, facts.code], ['UNKNOWN', 'NODE_CLOSED']);
  assert.equal(facts['may-have-committed'], 'true');
});

test('the health service says whether the node takes part (slow)', async () => {
  await using alone = await openCluster(['a', 'b'], { running: 1 });
  await using whole = await openCluster(['a']);
  await must(whole.nodes[0], 'a runs').waitForLeader(1);
  const expected = [
    [alone, 'NOT_SERVING'],
    [whole, 'SERVING'],
  ] as const;
  for (const [cluster, status] of expected) {
    using health = plainClient(
      must(cluster.endpoints[0], 'a listens'),
      'grpc.health.v1.Health',
      'grpc/health/v1/health.proto',
    );
    for (const service of ['', 'kommander.v1.Node', 'kommander.v1.Raft']) {
      assert.deepEqual(await health.call('Check', { service }), { status });
    }
    assert.equal((await callFailure(health.call('Check', { service: 'x' }))).status, 'NOT_FOUND');
    const { statuses } = await health.call('List');
    assert.deepEqual(Object.keys(statuses as object), [
      '',
      'kommander.v1.Node',
      'kommander.v1.Raft',
    ]);
    const watched = health.watch('Watch');
    watched.on('error', () => {}); // we end it ourselves
    const [first] = (await watched.take(1).toArray()) as unknown[];
    assert.deepEqual(first, { status });
    watched.cancel();
  }
});

test('reflection answers every kind of question, under both of its names', async () => {
  await using cluster = await openCluster(['a']);
  const endpoint = must(cluster.endpoints[0], 'a listens');
  const file = 'kommander/v1/client.proto';
  const unknown = 'there is no such definition';
  const extension = { containing_type: 'kommander.v1.Member', extension_number: 1 };
  const questions: readonly (readonly [PlainMessage, string])[] = [
    [{ list_services: '' }, 'kommander.v1.Node'],
    [{ file_by_filename: file }, file],
    [{ file_containing_symbol: 'kommander.v1.Node' }, file],
    [{ file_containing_symbol: 'kommander.v1.Node.Propose' }, file],
    [{ file_containing_symbol: 'kommander.v1.Member' }, file],
    [{ file_containing_symbol: 'kommander.v1.ReplicaRole' }, file],
    [{ all_extension_numbers_of_type: 'kommander.v1.Member' }, 'kommander.v1.Member'],
    [{ file_by_filename: 'none.proto' }, unknown],
    [{ file_containing_symbol: 'kommander.v1.Node.None' }, unknown],
    [{ all_extension_numbers_of_type: 'None' }, unknown],
    [{ file_containing_extension: extension }, unknown],
    [{ host: 'a' }, 'the request asks for nothing that is known here'],
  ];
  for (const version of ['v1', 'v1alpha']) {
    using reflection = plainClient(
      endpoint,
      `grpc.reflection.${version}.ServerReflection`,
      `grpc/reflection/${version}/reflection.proto`,
    );
    const requests = questions.map(([question]) => question);
    const answers = await reflection.converse('ServerReflectionInfo', requests);
    assert.equal(answers.length, questions.length);
    for (const [at, [question, expected]] of questions.entries()) {
      const { original_request: _echo, ...answer } = answers[at] ?? {};
      // Descriptors are bytes, in which names stand as they are.
      const shown = inspect(answer, { depth: 5 }) + textOfFiles(answer);
      assert.ok(shown.includes(expected), `${JSON.stringify(question)}: ${shown.slice(0, 300)}`);
    }
  }
});

function textOfFiles(answer: PlainMessage): string {
  const found = answer.file_descriptor_response as
    | { readonly file_descriptor_proto: readonly Buffer[] }
    | undefined;
  return (found?.file_descriptor_proto ?? []).map((bytes) => bytes.toString('latin1')).join('');
}

/** Commands of the page with what they print, as in a terminal. */
function examplesOf(page: string): { readonly command: string; readonly output: string }[] {
  const text = readFileSync(path.join(root, page), 'utf8');
  return [...text.matchAll(/^\$ ((?:.*\\\n)*.*)\n([\s\S]*?)(?=^\$ |^```|^$)/gm)].map(
    ([, command = '', output = '']) => ({ command, output }),
  );
}

test('the examples of the gRPC page run as they stand, with reflection and without (slow)', {
  skip: skipWithout('bash', 'curl'),
}, async () => {
  await using cluster = await openCluster(['a']);
  await must(cluster.nodes[0], 'a runs').waitForLeader(1);
  const examples = examplesOf('docs/reference/grpc-api.md');
  assert.ok(examples.length >= 3, 'the page has examples');
  const documented = '127.0.0.1:8101';
  const endpoint = must(cluster.endpoints[0], 'a listens');
  const env = { ...process.env, PATH: `${root}/node_modules/.bin:${process.env.PATH}` };
  for (const { command, output } of examples) {
    const own = command.replaceAll(documented, endpoint);
    const { stdout } = await promisify(execFile)('bash', ['-c', own], { cwd: root, env });
    const printed = withoutTimes(stdout.replaceAll(endpoint, documented));
    assert.equal(printed.trimEnd(), withoutTimes(output).trimEnd(), command);
  }
});

/** Timestamps differ from run to run. */
function withoutTimes(text: string): string {
  return text.replace(/("timestamp": ?"?)\d+/g, '$1…');
}
