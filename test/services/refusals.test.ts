// A refusal and a bug of a typed machine look the same on every way by which they reach a caller.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineMachine } from '../../src/index.ts';
import { nodeCluster } from '../support/node-cluster.ts';

const soldOut = () =>
  Object.assign(new Error('no seats'), { code: 'SOLD_OUT', rows: [{ free: 0 }] });
const seats = defineMachine({
  initial: () => ({}),
  apply(_state, command: string) {
    throw command === 'book' ? soldOut() : new TypeError('a slip');
  },
  check: (command) => ({ success: command !== '', error: 'it is empty' }),
});
const failures = {
  book: { code: 'COMMAND_FAILED', details: { reason: 'no seats' }, cause: soldOut() },
  slip: {
    code: 'COMMAND_FAILED',
    details: { reason: 'a slip', bug: 'apply' },
    cause: new TypeError('a slip'),
  },
};

test('a failure keeps its cause in a repetition, a ticket and a snapshot, and on a node without a replica (slow)', async () => {
  await using cluster = nodeCluster({ settings: { stateMachine: seats } });
  await cluster.openAll();
  await cluster.makeLeader('a');
  const failEverywhere = async (): Promise<void> => {
    for (const nodeId of cluster.nodeIds)
      for (const [command, failure] of Object.entries(failures)) {
        const handle = cluster.node(nodeId).route('key', seats);
        await assert.rejects(handle.replicate(command, { idempotencyKey: command }), failure);
        await assert.rejects(handle.replicate(command), failure);
        const { ticket } = await handle.replicate(command, { autoCommit: false });
        await assert.rejects(handle.commit(ticket), failure);
        await assert.rejects(handle.commit(ticket), failure);
      }
  };
  const scenario = async (): Promise<void> => {
    await assert.rejects(cluster.node('a').partition(1, seats).replicate(''), {
      code: 'INVALID_ARGUMENT',
      message: 'the command is not valid: it is empty',
    });
    await cluster.node('c').changeMembership(1, [{ kind: 'remove', nodeId: 'c' }]);
    await failEverywhere();
    await cluster.node('a').checkpoint(1);
    for (const nodeId of cluster.nodeIds) await cluster.node(nodeId).close();
    for (const nodeId of cluster.nodeIds) cluster.seat(nodeId).node = undefined;
    await Promise.all(cluster.nodeIds.map((nodeId) => cluster.begin(nodeId)));
    await failEverywhere();
  };
  await cluster.drive(scenario());
});
