// Mistakes of operators and applications that would cost data or a replica if nobody noticed them.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isKommanderError } from '../../../src/base/errors.ts';
import type { KommanderNode } from '../../../src/node/shared/api/node.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { memoryWal } from '../../../src/wal/memory.ts';
import { nodeCluster, text } from '../../support/node-cluster.ts';

test("a member's directory is not opened as another member's", async () => {
  await using cluster = nodeCluster();
  const wal = memoryWal();
  await cluster.open('a');
  await cluster.open('b', { wal });
  await cluster.open('c');
  await cluster.leader();
  await cluster.close('b');
  await cluster.close('c');
  const error = await cluster.driveFailure(cluster.open('c', { wal }));
  assert.ok(isKommanderError(error, 'INVALID_OPTION'));
  assert.equal(error.details.option, 'nodeId');
  assert.match(error.message, /"b"/);
  await cluster.open('b', { wal });
});

test('what snapshot() gives is a Uint8Array, or the replica stops before anything is stored', async () => {
  for (const given of [undefined, null, 'state', 5, Promise.resolve(undefined)]) {
    await using cluster = nodeCluster({
      nodes: 1,
      machine: () =>
        ({
          apply: () => undefined,
          snapshot: () => given,
          restore: () => {},
        }) as unknown as StateMachine,
    });
    await cluster.openAll();
    await cluster.leader();
    const node = cluster.node('a');
    await cluster.drive(node.replicate(1, 'put', text('x')));
    const error = await cluster.driveFailure(node.checkpoint(1));
    assert.equal(error.code, 'APPLY_FAILED', typeof given);
    assert.equal(node.status().partitions[1]?.compactedIndex, 0);
    assert.equal(node.status().state, 'running');
  }
});

test('a state machine is an object with apply(), not a promise of one', async () => {
  for (const made of [5, {}, Promise.resolve({ apply: () => {} }), { apply: 'me' }]) {
    await using cluster = nodeCluster({ nodes: 1 });
    const stateMachine = (): StateMachine => made as unknown as StateMachine;
    const error = await cluster.driveFailure(cluster.open('a', { stateMachine }));
    assert.ok(isKommanderError(error, 'INVALID_OPTION'), String(error));
    assert.equal(error.details.option, 'stateMachine');
  }
});

test('data is written as it was at the call, whatever becomes of it afterwards, and through any node', async () => {
  await using cluster = nodeCluster();
  await cluster.openAll();
  const leader = await cluster.leader();
  const [follower = ''] = cluster.followers(leader);
  for (const node of [cluster.node(leader), cluster.node(follower)]) {
    const [changed, transferred] = [text('one'), new Uint8Array(text('two'))];
    const writes = [node.replicate(1, 'put', changed), node.replicate(1, 'put', transferred)];
    changed.fill(0);
    transferred.buffer.transfer();
    await cluster.drive(Promise.all(writes));
    const gone = await cluster.driveFailure(node.replicate(1, 'put', transferred));
    assert.ok(isKommanderError(gone, 'INVALID_ARGUMENT'));
  }
  await cluster.converge();
  const written = cluster.journal(leader).entries.map((entry) => entry.text);
  assert.deepEqual(written, ['one', 'two', 'one', 'two']);
});

test('what JavaScript passes in place of arguments is taken as nothing, or refused by the name of the argument', async () => {
  await using cluster = nodeCluster({ nodes: 1 });
  await cluster.openAll();
  await cluster.leader();
  const node = cluster.node('a');
  const call = async (method: keyof KommanderNode, ...given: readonly unknown[]) =>
    (node[method] as (...all: readonly unknown[]) => unknown)(...given);
  const data = text('x');
  for (const [method, ...given] of [
    ['replicate', 1, 'put', data, null],
    ['replicate', 1, 'put', data, { signal: null }],
    ['read', 1, null],
    ['waitForLeader', 1, null],
    ['checkpoint', 1, null],
    ['transferLeadership', 1, 'a', null],
  ] as const) {
    await cluster.drive(call(method, ...given));
  }
  for (const [argument, method, ...given] of [
    ['entries', 'replicate', 1, [null]],
    ['entries', 'replicate', 1, ['put']],
    ['options', 'replicate', 1, 'put', data, 5_000],
    ['signal', 'replicate', 1, 'put', data, { signal: new AbortController() }],
    ['forward', 'read', 1, { forward: 'no' }],
    ['key', 'partitionOf', 7],
    ['name', 'on', 'leaderchanged', () => {}],
    ['listener', 'on', 'leaderChanged', undefined],
  ] as const) {
    const error = await cluster.driveFailure(call(method, ...given));
    assert.ok(isKommanderError(error, 'INVALID_ARGUMENT'), `${argument}: ${String(error)}`);
    assert.equal(error.details.argument, argument);
  }
});

test('data that cannot be read fails its own write, and is not counted any more (slow)', async () => {
  await using cluster = nodeCluster({ settings: { appendBytesMax: 1_024 } });
  await cluster.openAll();
  await cluster.makeLeader('a');
  for (const nodeId of ['a', 'b']) {
    const node = cluster.node(nodeId);
    const writes = [
      node.replicate(1, 'put', new Uint8Array(1_000)),
      node.replicate(1, 'put', text('in one run with it')),
      cluster.driveFailure(node.replicate(1, 'put', unreadable())),
      node.replicate(1, 'put', text('behind')),
    ] as const;
    const [, before, error, behind] = await cluster.drive(Promise.all(writes));
    assert.ok(isKommanderError(error, 'INVALID_ARGUMENT'), String(error));
    assert.equal(behind.index, before.index + 1);
    assert.equal(node.status().partitions[1]?.queuedProposals, 0);
  }
});

/** Bytes of somebody's own making, which throw when they are copied. */
function unreadable(): Uint8Array {
  return new Proxy(new Uint8Array(8), {
    get(bytes, key) {
      if (key === '0') throw new Error('these bytes cannot be read');
      return Reflect.get(bytes, key, bytes) as unknown;
    },
  });
}

test('a refusal of a leader that has just lost its place is no refusal of the caller', async () => {
  await using cluster = nodeCluster();
  await cluster.openAll();
  await cluster.makeLeader('a');
  // b still believes in a when its write arrives there.
  cluster.network.dropWhen(({ from, to }) => from === 'c' && to === 'b');
  await cluster.drive(cluster.node('a').transferLeadership(1, 'c'));
  const b = cluster.node('b');
  assert.equal(b.leaderOf(1), 'a', 'b has not heard of it');
  const error = await cluster.driveFailure(b.replicate(1, 'put', text('x')));
  assert.ok(isKommanderError(error, 'PROPOSAL_DROPPED'));
  assert.equal(error.retryable, true);
  assert.equal(error.mayHaveCommitted, false);
  cluster.network.heal();
  cluster.network.dropWhen(undefined);
  await cluster.until(() => b.leaderOf(1) === 'c', 'b has heard of the new leader');
  await cluster.drive(b.replicate(1, 'put', text('x')));
});
