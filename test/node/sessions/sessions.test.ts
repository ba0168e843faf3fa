// Writes with `retry` or an idempotency key take effect once, and get their first result.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { utf8Text } from '../../../src/base/bytes.ts';
import { clientKeyPrefix } from '../../../src/base/client-keys.ts';
import { isKommanderError } from '../../../src/base/errors.ts';
import type { CommitResult, WriteOptions } from '../../../src/node/shared/api/calls.ts';
import { commandsMax } from '../../../src/node/shared/formats/session-entries.ts';
import { backedUp, restored, textsOf } from '../../support/backups.ts';
import { counterCluster, keys } from '../../support/counter-cluster.ts';
import { type NodeCluster, text } from '../../support/node-cluster.ts';
import {
  codeOfFailure,
  compactAndRestart,
  ledCluster,
  machineKinds,
  ownStores,
} from '../../support/session-cluster.ts';

function put(
  cluster: NodeCluster,
  nodeId: string,
  options: WriteOptions,
  value = 'x',
): Promise<CommitResult> {
  return cluster.node(nodeId).replicate(1, 'put', text(value), options);
}

const keyed = { idempotencyKey: 'order-1' };
const retry = { retry: true };

test('a write whose answer is lost with its leader takes effect once, and gets the first result', async () => {
  await using cluster = await ledCluster();
  cluster.network.setLink('a', 'c', 'drop');
  const write = put(cluster, 'c', retry);
  await cluster.until(() => textsOf(cluster, 'b').length === 1, 'it is applied');
  await cluster.crash('a');
  const { index, result, repeated } = await cluster.drive(write);
  assert.deepEqual([result, repeated], [`${index}:x`, true]);
  assert.deepEqual(textsOf(cluster, 'c'), ['x']);
});

test('a new leader knows the repetition of a write that it has stored but not yet applied', async () => {
  await using cluster = await ledCluster();
  const others = ['b', 'c'];
  for (const nodeId of others) {
    cluster.network.setLink(nodeId, 'a', 'drop');
    cluster.seat(nodeId).disk.latencyMs = 5;
  }
  void Promise.allSettled([put(cluster, 'a', keyed)]);
  await cluster.run(20);
  await cluster.crash('a');
  await cluster.until(() => others.some((id) => cluster.node(id).isLeader(1)), 'another one leads');
  const leader = cluster.node('b').isLeader(1) ? 'b' : 'c';
  assert.deepEqual(textsOf(cluster, leader), []);
  assert.equal((await cluster.drive(put(cluster, leader, keyed))).repeated, true);
  assert.deepEqual(textsOf(cluster, leader), ['x']);
});

test('of calls with one key that are made at once on all nodes, one takes effect', async () => {
  await using cluster = await ledCluster();
  const commits = await cluster.drive(
    Promise.all(['a', 'a', 'b', 'c'].map((id) => put(cluster, id, keyed))),
  );
  assert.deepEqual(
    commits.map(({ repeated }) => repeated),
    [false, true, true, true],
  );
  for (const commit of commits) assert.deepEqual({ ...commit, repeated: false }, commits[0]);
  assert.deepEqual(textsOf(cluster, 'a'), ['x']);
});

test('the commands of a list have consecutive indexes and ascending timestamps among plain writes', async () => {
  await using cluster = await ledCluster();
  const stamps: number[] = [];
  cluster.node('b').on('entryReplicated', ({ entry }) => stamps.push(entry.timestamp));
  const list = ['p', 'q', 'r'].map((value) => ({ type: 'put', data: text(value) }));
  const [{ index }, batch, last] = await cluster.drive(
    Promise.all([
      put(cluster, 'b', {}),
      cluster.node('b').replicate(1, list, retry),
      put(cluster, 'b', {}),
    ]),
  );
  assert.deepEqual(batch.result, [`${index + 1}:p`, `${index + 2}:q`, `${index + 3}:r`]);
  assert.deepEqual([batch.index, last.result], [index + 3, `${index + 4}:x`]);
  assert.deepEqual(
    stamps.map((stamp, at) => stamp > (stamps[at - 1] ?? 0)),
    Array(5).fill(true),
  );
});

for (const [kind, options] of Object.entries(machineKinds)) {
  test(`with ${kind}, a key outlasts compaction, restarts and a snapshot from the leader (slow)`, async () => {
    await using cluster = await ledCluster({}, options());
    await cluster.crash('c');
    await cluster.drive(put(cluster, 'a', retry));
    const first = await cluster.drive(put(cluster, 'a', keyed));
    await compactAndRestart(cluster);
    assert.deepEqual(await cluster.drive(put(cluster, 'c', keyed)), { ...first, repeated: true });
    assert.equal(
      cluster.node('c').status().partitions[1]?.compactedIndex === 0,
      kind.includes('without'),
    );
  });
}

test('a machine with its own store does not apply a write again whose result a restart has lost', async () => {
  await using cluster = await ledCluster({}, { machine: ownStores() });
  const first = await cluster.drive(put(cluster, 'b', keyed));
  await cluster.restart('b');
  const error = await cluster.driveFailure(put(cluster, 'b', keyed));
  assert.ok(isKommanderError(error, 'RESULT_UNAVAILABLE'));
  assert.equal(error.details.index, first.index);
  assert.equal((await cluster.drive(put(cluster, 'c', keyed))).result, first.result);
});

test('a cluster that is restored from a backup knows its keys (slow)', async (t) => {
  await using cluster = await ledCluster();
  const first = await cluster.drive(put(cluster, 'a', keyed));
  await using copy = await restored((await backedUp(t, cluster, 'a')).directory, {});
  assert.deepEqual(await copy.drive(put(copy, 'b', keyed)), { ...first, repeated: true });
});

test('keys outlast a split and a merge (slow)', async () => {
  await using cluster = await counterCluster();
  const node = cluster.node('b');
  const countAll = async (sequence: number): Promise<void> => {
    const writes = keys.map((key) =>
      node.route(key).replicate('count', text(key), { idempotencyKey: key, sequence }),
    );
    for (const { result } of await cluster.drive(Promise.all(writes)))
      assert.equal(result, sequence);
  };
  await countAll(1);
  await cluster.drive(node.splitPartition(1));
  await countAll(1);
  await countAll(2);
  await cluster.drive(node.mergePartitions(1, 2));
  await countAll(2);
  await countAll(3);
});

test('a write without a key gets its result although its partition was split before the answer came (slow)', async () => {
  await using cluster = await counterCluster();
  for (const partitionId of [0, 1]) await cluster.makeLeader('a', partitionId);
  cluster.network.setLink('a', 'c', 'drop');
  const write = put(cluster, 'c', retry);
  await cluster.drive(cluster.node('a').splitPartition(1));
  await cluster.crash('a');
  const { result, repeated } = await cluster.drive(write);
  assert.deepEqual([result, repeated], [1, true]);
});

test('a key refuses other data and lower sequences', async () => {
  await using cluster = await ledCluster();
  await cluster.drive(put(cluster, 'a', keyed));
  assert.equal(
    await codeOfFailure(cluster, put(cluster, 'b', keyed, 'y')),
    'IDEMPOTENCY_KEY_REUSED',
  );
  assert.equal(
    await codeOfFailure(cluster, put(cluster, 'b', { ...keyed, autoCommit: false })),
    'IDEMPOTENCY_KEY_REUSED',
  );
  await cluster.drive(put(cluster, 'a', { ...keyed, sequence: 5 }, 'z'));
  assert.equal(await codeOfFailure(cluster, put(cluster, 'b', keyed)), 'SESSION_EXPIRED');
  assert.deepEqual(textsOf(cluster, 'b'), ['x', 'z']);
});

test('a full table refuses new keys until old ones have had their time, and still takes retries (slow)', async () => {
  await using cluster = await ledCluster({ sessionsMax: 1, sessionMs: 1_000, queuedEntriesMax: 2 });
  const other = { idempotencyKey: 'order-2' };
  await cluster.drive(put(cluster, 'a', keyed));
  assert.equal(await codeOfFailure(cluster, put(cluster, 'b', other)), 'TOO_MANY_SESSIONS');
  for (const nodeId of ['a', 'a', 'a', 'b', 'b', 'c'])
    await cluster.drive(put(cluster, nodeId, retry));
  await cluster.run(900);
  assert.equal((await cluster.drive(put(cluster, 'c', keyed))).repeated, true);
  await cluster.run(800);
  assert.equal((await cluster.drive(put(cluster, 'b', other))).repeated, false);
});

test('clients get half of the keys, and bursts of a node take neither keys nor new sessions', async () => {
  await using cluster = await ledCluster({ sessionsMax: 4, queuedEntriesMax: 4 });
  const codesOf = (writes: Promise<unknown>[]): Promise<unknown[]> =>
    cluster.drive(
      Promise.all(
        writes.map((write) =>
          write.then(
            () => 'ok',
            (error: unknown) => isKommanderError(error) && error.code,
          ),
        ),
      ),
    );
  const withKeys = (...names: string[]): Promise<unknown[]> =>
    codesOf(names.map((idempotencyKey) => put(cluster, 'a', { idempotencyKey })));
  const full = 'TOO_MANY_SESSIONS';
  for (let round = 0; round < 5; round++) {
    const codes = await codesOf(Array.from({ length: 12 }, () => put(cluster, 'a', retry)));
    assert.deepEqual(new Set(codes), new Set(['ok', 'QUEUE_FULL']));
  }
  assert.deepEqual(await withKeys(...['1', '2', '3'].map((id) => clientKeyPrefix + id)), [
    'ok',
    'ok',
    full,
  ]);
  assert.deepEqual(await withKeys('1', '2', '3'), ['ok', 'ok', full]);
  // The table is full, and each start of a node needs new sessions.
  const codes = [];
  for (let start = 0; start < 3; start++) {
    await cluster.crash('b');
    await cluster.drive(cluster.begin('b'));
    await cluster.run(100);
    codes.push(...(await codesOf([put(cluster, 'b', retry), put(cluster, 'b', retry)])));
  }
  assert.deepEqual(codes, ['ok', 'ok', 'ok', 'ok', full, full]);
});

test('JSON in another order repeats a write', async () => {
  const [first, reordered] = ['{"a":1,"b":[2]}', '{"b":[2],"a":1}'];
  await using cluster = await ledCluster();
  await cluster.drive(put(cluster, 'a', keyed, first));
  assert.equal((await cluster.drive(put(cluster, 'b', keyed, reordered))).repeated, true);
  assert.deepEqual(textsOf(cluster, 'b'), [first]);
});

test('a write that is retried after its session has expired is not applied again (slow)', async () => {
  await using cluster = await ledCluster({ sessionMs: 100 });
  cluster.network.setLink('a', 'c', 'drop');
  const write = put(cluster, 'c', retry);
  await cluster.run(600);
  await cluster.crash('a');
  assert.equal(await codeOfFailure(cluster, write), 'SESSION_EXPIRED');
  assert.deepEqual(textsOf(cluster, 'b'), ['x']);
});

test('the last error says whether any attempt may have committed', async () => {
  await using cluster = await ledCluster();
  cluster.isolate(['a']);
  for (const mayHaveCommitted of [true, false]) {
    const error = await cluster.driveFailure(put(cluster, 'a', { ...retry, timeoutMs: 900 }));
    assert.ok(isKommanderError(error, 'NO_LEADER'));
    assert.equal(error.mayHaveCommitted, mayHaveCommitted);
  }
});

test('a signal, a full queue and forward: false end the attempts', async () => {
  await using cluster = await ledCluster({ queuedEntriesMax: 1 });
  assert.equal(
    await codeOfFailure(cluster, put(cluster, 'b', { ...retry, forward: false })),
    'NOT_LEADER',
  );
  cluster.isolate(['a']);
  const abort = new AbortController();
  const write = put(cluster, 'a', { ...retry, signal: abort.signal });
  assert.equal(await codeOfFailure(cluster, put(cluster, 'a', retry)), 'QUEUE_FULL');
  abort.abort();
  assert.equal(await codeOfFailure(cluster, write), 'ABORTED');
});

test('results reach a node without a replica by the codec of the state machine', async () => {
  const resultCodec = {
    encode: (value: bigint) => text(String(value)),
    decode: (bytes: Uint8Array) => BigInt(utf8Text(bytes)),
  };
  await using cluster = await ledCluster(
    {},
    {
      machine: () => ({
        resultCodec,
        apply: (entries) => entries.map(({ index }) => BigInt(index)),
      }),
    },
  );
  await cluster.drive(cluster.node('a').setMembers({ c: 'none' }, { partitions: [1] }));
  await cluster.run(100);
  for (const options of [{}, keyed, keyed]) {
    const { index, result } = await cluster.drive(
      cluster.node('c').route('k').replicate('put', text('x'), options),
    );
    assert.equal(result, BigInt(index));
  }
});

test('options that contradict each other or are out of range are refused', async () => {
  await using cluster = await ledCluster();
  const cases: readonly [string, object][] = [
    ['retry', { retry: 1 }],
    ['retry', { ...keyed, retry: false }],
    ['autoCommit', { autoCommit: 'no' }],
    ['idempotencyKey', { idempotencyKey: '' }],
    ['idempotencyKey', { idempotencyKey: 'é'.repeat(128) }],
    ['idempotencyKey', { idempotencyKey: '\ud800' }],
    ['sequence', { sequence: 1 }],
    ['sequence', { ...keyed, sequence: -1 }],
    ['ifRangeVersion', { ...retry, ifRangeVersion: 0 }],
    ['ifRangeVersion', { ...keyed, ifRangeVersion: 0 }],
    ['ifRangeVersion', { ...keyed, key: 'k', ifRangeVersion: 0, autoCommit: false }],
    ['ticketMs', { ticketMs: 5 }],
    ['ticketMs', { autoCommit: false, ticketMs: 604_800_001 }],
  ];
  for (const [argument, options] of cases)
    await assert.rejects(put(cluster, 'a', options), {
      code: 'INVALID_ARGUMENT',
      details: { argument },
    });
  const list = Array.from({ length: commandsMax + 1 }, () => ({ type: 'put', data: text('') }));
  await assert.rejects(cluster.node('a').replicate(1, list, retry), {
    details: { argument: 'entries' },
  });
});

test('a repetition that begins within sessionMs has no second effect, however late it arrives', async () => {
  await using cluster = await ledCluster({ sessionMs: 500 });
  await cluster.drive(put(cluster, 'a', keyed));
  cluster.isolate(['b']);
  await cluster.run(450);
  const repetition = put(cluster, 'b', keyed);
  await cluster.run(600);
  cluster.network.heal();
  assert.equal(await codeOfFailure(cluster, repetition), 'SESSION_EXPIRED');
  assert.deepEqual(textsOf(cluster, 'b'), ['x']);
});

test('a large ledger beside an own store is not stored for every few bytes of log', async () => {
  await using cluster = await ledCluster(
    { checkpointEntries: 2 },
    { nodes: 1, machine: ownStores() },
  );
  await cluster.drive(put(cluster, 'a', { autoCommit: false }, 'x'.repeat(10_000)));
  for (let count = 0; count < 10; count++) {
    await cluster.run(30);
    await cluster.drive(put(cluster, 'a', retry));
  }
  const made = cluster
    .seat('a')
    .observed.filter(({ name, fields }) => name === 'checkpoint-made' && fields.partitionId === 1);
  assert.equal(made.length, 1);
});
